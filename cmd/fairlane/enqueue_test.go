package main

import (
	"os"
	"strings"
	"testing"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestEnqueuePayload: what is typed, named or piped arrives as it was meant, or nothing is enqueued and the error has its place.
func TestEnqueuePayload(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"bom.json": "\uFEFF{\"a\":1}\r\n", "comma.json": "{\n  \"a\": 1,\n}\n", "utf16.json": "\xff\xfe{\x00\"\x00a\x00\"\x00:\x001\x00}\x00",
		"text.json": "hello", "text.txt": "hello", "image.png": "\x89PNG\r\n\x1a\n\x00", "sealed.bin": "{\x00\x01\xff",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		in         string
		args       []string
		json, data string // the payload that the cluster gets
		errs       string // what is said, in place of the payload or beside it
	}{
		{args: []string{`{"a":1}`}, json: `{"a":1}`},
		{args: []string{"@bom.json"}, json: `{"a":1}`},
		{args: []string{"@utf16.json"}, json: `{"a":1}`},
		{args: []string{"-"}, in: "\uFEFF[1]", json: `[1]`},
		{args: []string{"@-"}, in: "[1]", json: `[1]`},
		{args: []string{"@comma.json"}, errs: "line 3, column 1: remove the comma before '}'"},
		{args: []string{"-"}, in: `{"a":1,}`, errs: "line 1, column 8: remove the comma before '}'"},
		{args: []string{`{"a":1,}`}, errs: "line 1, column 8: remove the comma before '}'. Correct it, or pass --raw"},
		{args: []string{`{"a":1,}`, "--raw"}, data: `{"a":1,}`},
		{args: []string{"@comma.json", "--raw"}, data: "{\n  \"a\": 1,\n}\n"},
		{args: []string{`{"a":1}`, "--raw"}, data: `{"a":1}`},
		{args: []string{"@text.json"}, errs: "line 1, column 1: "},
		{args: []string{"@text.txt"}, data: "hello"},
		{args: []string{"hello"}, data: "hello"},
		{args: []string{"@image.png"}, data: "\x89PNG\r\n\x1a\n\x00"},
		{args: []string{"@sealed.bin"}, data: "{\x00\x01\xff"},
		{args: []string{"bom.json"}, data: "bom.json", errs: "use @bom.json"},
		{args: []string{"bom.json", "--raw"}, data: "bom.json"},
		{args: []string{"@missing.json"}, errs: "@ names a file"},
		{args: []string{"@~/missing.json"}, errs: "The shell does not expand ~"},
	} {
		f := &fakeNode{}
		code, _, errs := cli{in: c.in}.run(t, append([]string{"enqueue", "k", "-e", f.start(t)}, c.args...)...)
		if c.json == "" && c.data == "" {
			if code != exitUsage || len(f.asked) > 0 || !strings.Contains(errs, c.errs) {
				t.Errorf("%q: exit code %d, %d calls, %q; want %q", c.args, code, len(f.asked), errs, c.errs)
			}
			continue
		}
		if code != exitOK || len(f.asked) != 1 || !strings.Contains(errs, c.errs) || c.errs == "" && errs != "" {
			t.Errorf("%q: exit code %d, %d calls, %q; want %q", c.args, code, len(f.asked), errs, c.errs)
			continue
		}
		job := f.asked[0].(*fairlanev1.EnqueueRequest).GetJob()
		if job.GetJson() != c.json || string(job.GetData()) != c.data {
			t.Errorf("%q: JSON %q, bytes %q; want %q, %q", c.args, job.GetJson(), job.GetData(), c.json, c.data)
		}
	}
}

func TestEnqueueRefusesAPayloadAsTheKind(t *testing.T) {
	for kind, refused := range map[string]bool{
		`{"a":1}`: true, ` [1, 2]`: true, `{a:1}`: true, `{"a":1,`: true, `{}`: true, "-": true, "@enqueue_test.go": true,
		"mail": false, "@acme/mail": false, "[eu]mail": false, "{tenant}": false, "7": false,
	} {
		f := &fakeNode{}
		code, _, errs := cli{}.run(t, "enqueue", kind, "-e", f.start(t))
		if refused != (code == exitUsage && len(f.asked) == 0 && strings.Contains(errs, "Put the job's kind first")) || !refused && code != exitOK {
			t.Errorf("%s: exit status %d, %d calls, %q", kind, code, len(f.asked), errs)
		}
	}
}

// A new option must be given a group.
func TestEnqueueHelpGroupsEveryFlag(t *testing.T) {
	out, _ := expect(t, exitOK, "enqueue", "--help")
	_, others, _ := strings.Cut(out, otherFlags+":\n")
	others, _, _ = strings.Cut(others, "\n\nGlobal Flags:")
	if !strings.Contains(out, "Retries and timeouts:\n      --backoff ") || !strings.HasSuffix(others, "help for enqueue") || strings.Contains(others, "\n") {
		t.Errorf("add each flag to groupFlags in enqueue.go:\n%s", out)
	}
}
