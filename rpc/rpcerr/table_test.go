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

Every error has a reason and a code, which are stable, and a sentence: what happened, why, what to do.

| where | |
|---|---|
| headers ` + "`Fairlane-Reason`, `Fairlane-Code`" + ` | of each answer with a status from 400 on, except that of ` + "`/readyz`" + `. Without them, something in between has answered |
| trailing metadata of the same names | of gRPC, and of the end of each stream (in Connect's JSON: ` + "`metadata`" + `) |
| ` + "`google.rpc.ErrorInfo`" + ` in the details | the reason, and as metadata ` + "`code`" + ` and the values in the sentence; domain ` + "`fairlane`" + ` |
| ` + "`ErrorBody`" + ` inside an answer | of one job of an EnqueueMany, of one part of a Finish |

*Retry* means that the error carries ` + "`google.rpc.RetryInfo`" + `: the same request may succeed later. Such an attempt did nothing, with one
exception: after UNKNOWN_OUTCOME only a repetition with the same session and number (or idempotency key) tells what happened. A part
in [ ] is left out when its value is not known. This page is written from the table in rpc/rpcerr/table.go.

| code | reason | Connect code | HTTP | retry | sentence |
|---|---|---|---|---|---|
`)
	for _, e := range Table {
		retry := ""
		if e.Retry {
			retry = "yes"
		}
		fmt.Fprintf(&out, "| %s | %s | %s | %d | %s | %s |\n", e.Code, e.Reason, e.Connect, httpStatus(e.Connect), retry, e.Template)
	}
	fmt.Fprintf(&out, "\nWhen the cause of BUSY is disk space, its metadata has the key `disk` and the sentence is:\n\n> %s\n", diskTemplate)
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
				if !strings.HasPrefix(n.Doc.Text(), "Reasons given by the cluster") {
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

func TestSentences(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{
			New(TooOld, "number", "3", "session", "9").Message(),
			"number 3 of session 9 is below the lowest unanswered number that the session itself has named: its answer is forgotten and it is not run. Use a new number.",
		},
		{
			New(InvalidArgument, "field", "job.kind", "value", "a\x00b\xff", "want", "w").Message(),
			"job.kind is a\uFFFDb\uFFFD; w. Nothing was done.",
		},
		{
			Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_UNKNOWN_QUEUE, Params: []*logv1.Param{{Key: "queue", Value: "q"}}}, "queue", "not this").Message(),
			"there is no queue q. Nothing was done. See fairlane queue list. Make it: fairlane queue set q. An enqueue makes it too, unless the setting create_queues is false.",
		},
		{
			Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_QUEUE_NOT_EMPTY, Params: []*logv1.Param{{Key: "queue", Value: "q"}, {Key: "jobs", Value: "2"}}}).Message(),
			"queue q is in use: 2 of its jobs wait or run. Nothing was deleted. Wait until the 2 have ended, or cancel them: fairlane job cancel --all-matching --queue q.",
		},
		{
			Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_WRONG_STATE, Params: []*logv1.Param{{Key: "job", Value: "7"}, {Key: "state", Value: "retried_as_9"}}}).Message(),
			"job 7 was run again before, as job 9. Nothing was changed. See fairlane job get 7.",
		},
		{
			New(InvalidArgument, "field", "x", "value", "y", "want", "give "+strings.Repeat("words ", 60)+"whole").Message(),
			"x is y; give " + strings.Repeat("words ", 60) + "whole. Nothing was done.",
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
		if !strings.HasPrefix(limit, "max_") || limit == "max_running_per_user" || limit == "max_output_bytes" { // those refuse nothing
			continue
		}
		message := Refused(&logv1.Refusal{Reason: logv1.Reason_REASON_STATE_FULL, Params: []*logv1.Param{
			{Key: "limit", Value: limit}, {Key: "value", Value: "500"}, {Key: "most", Value: "501"}}}).Message()
		for _, want := range []string{"it has 500 of 501 ", " that are allowed (" + limit + ")", "fairlane cluster settings set " + limit + "=1002."} {
			if !strings.Contains(message, want) || strings.Contains(message, "Wait and try again") || strings.Contains(message, "?") {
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
