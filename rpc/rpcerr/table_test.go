package rpcerr

import (
	"bytes"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"connectrpc.com/connect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var rewrite = flag.Bool("rewrite", false, "write docs/errors.md from the table")

const errorsPage = "../../docs/errors.md"

// TestTableIsInTheDocs fails when docs/errors.md is not what the table says; run with -rewrite and read the difference.
func TestTableIsInTheDocs(t *testing.T) {
	want := renderTable()
	if *rewrite {
		if err := os.WriteFile(errorsPage, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(errorsPage)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Fatalf("%s differs from the table: go test ./rpc/rpcerr -run TestTableIsInTheDocs -rewrite", errorsPage)
	}
}

func renderTable() []byte {
	var out bytes.Buffer
	out.WriteString(`# Errors

Every API error has a stable reason (such as ` + "`LOST_CLAIM`" + `), a stable code (such as ` + "`FL1201`" + `) and a message that
gives the cause and the remedy. Match on the reason or the code: the wording of messages can change between releases.

| Where the reason appears | When |
|---|---|
| Response headers ` + "`Fairlane-Reason`, `Fairlane-Code`" + ` | On every response with status 400 or higher, except from ` + "`/readyz`" + `. If they are missing, the response came from a proxy or another intermediary. |
| Trailing metadata with the same names | In gRPC, and at the end of every stream (the ` + "`metadata`" + ` field in Connect's JSON). |
| ` + "`google.rpc.ErrorInfo`" + ` in the error details | On every error. Its domain is ` + "`fairlane`" + `, and its metadata holds ` + "`code`" + ` and the values in the message. |
| ` + "`ErrorBody`" + ` inside a response | When only part of a request fails, such as one job of an EnqueueMany or one part of a Finish. |

A *retryable* error carries ` + "`google.rpc.RetryInfo`" + `: the same request may succeed later, and the failed request had no effect.
The one exception is UNKNOWN_OUTCOME. That request may have been applied, so retry it only with the same session and
number, or the same idempotency key.

In the messages below, {name} stands for a value, and a part in [ ] is omitted when its value is unknown.
[Limits](limits.md) lists the sizes and rates behind these errors. This page is generated from rpc/rpcerr/table.go.

| Code | Reason | Connect code | HTTP status | Retryable | Message |
|---|---|---|---|---|---|
`)
	for _, e := range Table {
		retry := ""
		if e.Retry {
			retry = "yes"
		}
		fmt.Fprintf(&out, "| %s | %s | %s | %d | %s | %s |\n", e.Code, e.Reason, e.Connect, httpStatus(e.Connect), retry, e.Template)
	}
	fmt.Fprintf(&out, "\nWhen the cause of BUSY is disk space, its metadata has the key `disk` and the message is:\n\n> %s\n", diskTemplate)
	fmt.Fprintf(&out, "\nWhile a cluster [waits for a restore](howto/lost-cluster.md), NO_LEADER has the metadata key `awaiting` and the message is:\n\n> %s\n", awaitTemplate)
	fmt.Fprintf(&out, "\nFor a restore, the message of UNKNOWN_OUTCOME is:\n\n> %s\n", restoreTemplate)
	return out.Bytes()
}

// httpStatus asks Connect itself how it maps a code.
func httpStatus(code connect.Code) int {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r.Header.Set("Content-Type", "application/json")
	_ = connect.NewErrorWriter().Write(w, r, connect.NewError(code, nil))
	return w.Code
}

func TestTableIsWhole(t *testing.T) {
	codes := make(map[string]bool)
	last := ""
	for _, e := range Table {
		if codes[e.Code] || e.Code <= last {
			t.Errorf("%s: code %s is there twice or out of order", e.Reason, e.Code)
		}
		codes[e.Code], last = true, e.Code
		if !regexp.MustCompile(`^FL1\d{3}$`).MatchString(e.Code) || e.Template == "" || e.Connect == 0 {
			t.Errorf("%s is incomplete: %+v", e.Reason, e)
		}
		if strings.Count(e.Template, "[") != strings.Count(e.Template, "]") || strings.Count(e.Template, "{") != strings.Count(e.Template, "}") {
			t.Errorf("%s: brackets do not pair: %s", e.Reason, e.Template)
		}
	}
	if len(entryOf) != len(Table) {
		t.Errorf("%d reasons in %d entries", len(entryOf), len(Table))
	}
	for number, name := range logv1.Reason_name {
		if number != 0 && entryOf[reasonOf(logv1.Reason(number))] == nil {
			t.Errorf("the machine's %s has no entry", name)
		}
	}
}

// TestClientHasTheseReasons: what package client calls a reason of the cluster stands in the table, spelt like this, and where
// it makes such an error itself the code is that of the table.
func TestClientHasTheseReasons(t *testing.T) {
	files, err := filepath.Glob("../../client/*.go")
	if err != nil {
		t.Fatal(err)
	}
	reasons, made := make(map[string]Reason), make(map[string]string)
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GenDecl:
				if !strings.HasPrefix(n.Doc.Text(), "Reasons returned by the cluster") {
					break
				}
				for _, constant := range n.Specs {
					value := constant.(*ast.ValueSpec)
					reasons[value.Names[0].Name] = Reason(text(value.Values[0]))
				}
			case *ast.CompositeLit:
				fields := make(map[string]ast.Expr)
				for _, element := range n.Elts {
					if pair, ok := element.(*ast.KeyValueExpr); ok {
						fields[fmt.Sprint(pair.Key)] = pair.Value
					}
				}
				if code := text(fields["Code"]); code != "" {
					made[fmt.Sprint(fields["Reason"])] = code
				}
			}
			return true
		})
	}
	if len(reasons) == 0 || len(made) == 0 {
		t.Fatalf("package client names %d reasons of the cluster and makes %d such errors", len(reasons), len(made))
	}
	for name, reason := range reasons {
		if entryOf[reason] == nil {
			t.Errorf("package client has %s, %q, which no call gives", name, reason)
		}
	}
	for name, code := range made {
		if entry := entryOf[reasons[name]]; entry == nil || entry.Code != code {
			t.Errorf("package client makes an error of %s with code %s", name, code)
		}
	}
}

// text of a string literal; empty for anything else.
func text(e ast.Expr) string {
	literal, _ := e.(*ast.BasicLit)
	if literal == nil || literal.Kind != token.STRING {
		return ""
	}
	out, _ := strconv.Unquote(literal.Value)
	return out
}

// outsideKey returns the first sentence of an OUTSIDE_KEY refusal.
func outsideKey(field, value, want string) string {
	return firstSentence(Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_OUTSIDE_KEY, Params: []*logv1.Param{
		{Key: "key", Value: "k"}, {Key: "field", Value: field}, {Key: "value", Value: value}, {Key: "want", Value: want},
	}}).Message())
}

func firstSentence(message string) string {
	first, _, _ := strings.Cut(message, ". ")
	return first
}

func TestSentences(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{
			New(TooOld, "number", "3", "session", "9").Message(),
			"request number 3 of session 9 is below the lowest outstanding number that the session has reported. Its response is no longer stored, and the request was not run again. Use a new number.",
		},
		{
			New(InvalidArgument, "field", "job.kind", "value", "a\x00b\xff", "want", "w").Message(),
			"job.kind is a\uFFFDb\uFFFD; w. Nothing was changed.",
		},
		{
			Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_UNKNOWN_QUEUE, Params: []*logv1.Param{{Key: "queue", Value: "q"}}}, "queue", "not this").Message(),
			"queue q does not exist. Nothing was changed. See fairlane queue list, or create the queue with fairlane queue set q. Enqueueing a job also creates its queue, unless the create_queues setting is false.",
		},
		{
			Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_QUEUE_NOT_EMPTY, Params: []*logv1.Param{{Key: "queue", Value: "q"}, {Key: "jobs", Value: "2"}}}).Message(),
			"queue q is in use: it has unfinished jobs (2). Nothing was deleted. Wait for the jobs (2) to finish, or cancel them: fairlane job cancel --all-matching --queue q.",
		},
		{
			Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_WRONG_STATE, Params: []*logv1.Param{{Key: "job", Value: "7"}, {Key: "state", Value: "retried_as_9"}}}).Message(),
			"job 7 was already retried as job 9. Nothing was changed. See fairlane job get 7.",
		},
		{
			outsideKey("slots", "8", "at most 4 of all its workers together"),
			"slots is 8, but API key k is limited to 4 across all its workers",
		},
		{
			firstSentence(New(NotPermitted, "method", "M", "role", "client, admin", "roles", "worker").Message()),
			"M requires one of the roles client, admin; this caller has worker",
		},
		{firstSentence(New(NotPermitted, "method", "M", "role", "admin").Message()), "M requires the role admin"},
		{outsideKey("user", "every one", "none"), "user is unrestricted, but API key k is limited to none"},
		{
			New(InvalidArgument, "field", "x", "value", "y", "want", "give "+strings.Repeat("words ", 60)+"whole").Message(),
			"x is y; give " + strings.Repeat("words ", 60) + "whole. Nothing was changed.",
		},
	} {
		if c.got != c.want {
			t.Errorf("got  %s\nwant %s", c.got, c.want)
		}
	}
	reason, metadata, ok := ReasonOf(fmt.Errorf("wrapped: %w", New(TooLarge, "field", "x", "value", strings.Repeat("y", 1000), "most", "1")))
	if !ok || reason != TooLarge || metadata["code"] != "FL1502" || len(metadata["value"]) > maxValueBytes+3 {
		t.Errorf("got %s %v %v", reason, metadata, ok)
	}
}

// TestFullSaysWhatHelps: each limit of the state has advice of its own, with the number that is there and the one that is allowed.
func TestFullSaysWhatHelps(t *testing.T) {
	limits := (&v1.Settings{}).ProtoReflect().Descriptor().Fields()
	for i := range limits.Len() {
		limit := string(limits.Get(i).Name())
		if !strings.HasPrefix(limit, "max_") || strings.HasSuffix(limit, "_per_user") || limit == "max_output_bytes" { // those are never STATE_FULL
			continue
		}
		message := Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_STATE_FULL, Params: []*logv1.Param{
			{Key: "limit", Value: limit}, {Key: "value", Value: "500"}, {Key: "most", Value: "501"}}}).Message()
		for _, want := range []string{"it has 500 of at most 501 ", " (" + limit + ")", "fairlane cluster settings set " + limit + "=1002."} {
			if !strings.Contains(message, want) || strings.Contains(message, "Retry later") || strings.Contains(message, "?") {
				t.Errorf("%s: no %q, or no advice, in %s", limit, want, message)
			}
		}
		lowered := Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_STATE_FULL, Params: []*logv1.Param{
			{Key: "limit", Value: limit}, {Key: "value", Value: "500"}, {Key: "most", Value: "10"}}}).Message()
		if want := " set " + limit + "=1000."; !strings.Contains(lowered, want) {
			t.Errorf("%s: no %q in %s", limit, want, lowered)
		}
	}
}

// TestErrorsAreEqualBytes: the metadata is a map, whose order must not show.
func TestErrorsAreEqualBytes(t *testing.T) {
	first := New(StateFull, "limit", "max_jobs", "value", "1", "most", "2", "queue", "q", "user", "u")
	for range 50 {
		again := New(StateFull, "limit", "max_jobs", "value", "1", "most", "2", "queue", "q", "user", "u")
		for i, detail := range again.Details() {
			if !bytes.Equal(detail.Bytes(), first.Details()[i].Bytes()) {
				t.Fatal("equal errors have different bytes")
			}
		}
	}
}
