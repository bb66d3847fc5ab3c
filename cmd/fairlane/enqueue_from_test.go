package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func numberedRows(count int) (table, ids string) {
	var t, i strings.Builder
	for n := 1; n <= count; n++ {
		fmt.Fprintf(&t, "%05d,ana\n", n)
		fmt.Fprintln(&i, n)
	}
	return "id,owner\n" + t.String(), i.String()
}

func TestEnqueueFromValidatesFirst(t *testing.T) {
	t.Parallel()
	good, _ := numberedRows(1500)
	node := &fakeNode{}
	api := node.start(t)
	for _, c := range []struct{ last, flags, want string }{
		{"1,2,3", "", "line 1502: the row has 3 cells"},
		{"00007,ana", "--idempotency-key-field id", "line 1502: the row has the same user and idempotency key as the one on line 8"},
		{",ana", "--idempotency-key-field id", `line 1502: the field "id" is empty`},
		{"x,ana ", "--user-field owner", "remove the white space"},
		{"x," + strings.Repeat("a", 129), "--user-field owner", "the limit is 128"},
		{"x," + strings.Repeat("a", 1<<20), "", "the limit is 1 MiB"},
		{"", "--user-field Owner", `no column "Owner" among ["id" "owner"]`},
		{"", "--resume 1-A-00", "the token is mistyped"},
		{"", "--resume=", "--resume is empty"},
		{"", "--skip 1501", "only 1500 rows"},
		{"", "--key k", "use --idempotency-key-field"},
		{"", "--wait", "cannot be used together"},
	} {
		code, out, errs := cli{in: good + c.last}.run(t, strings.Fields("enqueue k --from - -e "+api+" "+c.flags)...)
		if code != exitUsage || out != "" || !strings.Contains(errs, c.want) {
			t.Errorf("exit status %d, %q; want %q", code, errs, c.want)
		}
	}
	if code, _, errs := (cli{}).run(t, "enqueue", "k", "--dry-run", "-e", api); code != exitUsage {
		t.Errorf("--dry-run without --from: exit status %d, %q", code, errs)
	}
	_, out, errs := cli{in: good}.run(t, "enqueue", "k", "--from", "-", "--dry-run", "--skip", "1499", "--user-field", "owner", "-e", api)
	if out != `{"line":1501,"kind":"k","queue":"default","user":"ana","payload":{"id":"01500","owner":"ana"}}`+"\n" || len(node.asked) > 0 {
		t.Errorf("%d requests; the dry run printed %s%s", len(node.asked), out, errs)
	}
}

// batchProxy forwards to a node, and lets intercept handle each EnqueueMany.
func batchProxy(t *testing.T, api string, intercept func(http.ResponseWriter, *http.Request, http.Handler)) string {
	t.Helper()
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(api, "http://")})
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/EnqueueMany") {
			intercept(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// TestEnqueueFromResumes stops one load in several ways, with batches of different sizes.
func TestEnqueueFromResumes(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--idempotency-key-field id"} {
		t.Run(flags, func(t *testing.T) {
			t.Parallel()
			testResume(t, "enqueue k --from - --user-field owner --timeout 1m "+flags)
		})
	}
}

func testResume(t *testing.T, command string) {
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	table, ids := numberedRows(4500)
	run := func(ctx context.Context, args, endpoint string, ok bool, want string) (out, errs string) {
		t.Helper()
		code, out, errs := cli{in: table}.runIn(ctx, strings.Fields(args+" -e "+endpoint)...)
		if (code == exitOK) != ok || !regexp.MustCompile(want).MatchString(errs) {
			t.Errorf("%s: exit status %d, want %s in %s", args, code, want, errs)
		}
		return out, errs
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	_, errs := run(ctx, command, batchProxy(t, api, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		interrupt()
		node.ServeHTTP(w, r)
	}), false, `The first 1000 of 4500 rows are enqueued\.\n`)
	if resume := regexp.MustCompile(` --resume \S+`).FindString(errs); resume != "" {
		command += resume
		run(t.Context(), command+" --priority 1", api, false, "differ from the first run")
		run(t.Context(), command+" --skip 1", api, false, "differ from the first run")
	}

	ctx = t.Context()
	run(ctx, "user set ana --max-jobs 1777", api, true, "")
	run(ctx, command, api, false, `(?s)line 1779: .*The first 1777 of 4500.*QUOTA_EXCEEDED`)
	run(ctx, "user set ana --max-jobs 0", api, true, "")

	var rejected atomic.Bool
	limited := batchProxy(t, api, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.ContentLength <= 8000 {
			node.ServeHTTP(w, r)
			return
		}
		rejected.Store(true)
		_, _ = io.Copy(io.Discard, r.Body)
		http.Error(w, "too large", http.StatusRequestEntityTooLarge)
	})
	var racing sync.WaitGroup
	for _, endpoint := range []string{limited, api, api} {
		racing.Go(func() {
			if out, _ := run(ctx, command, endpoint, true, "already existed"); out != ids {
				t.Errorf("the resumed load printed %d IDs that are not 1 to 4500", strings.Count(out, "\n"))
			}
		})
	}
	racing.Wait()
	out, _ := run(ctx, "job list --export jsonl", api, true, "")
	if count := strings.Count(out, "\n"); count != 4500 || !rejected.Load() {
		t.Fatalf("%d jobs; the proxy rejected a batch: %t", count, rejected.Load())
	}
	for i, line := range strings.Split(strings.TrimSpace(out), "\n") {
		var job struct {
			User    string
			Payload struct{ ID string }
		}
		if err := json.Unmarshal([]byte(line), &job); err != nil || job.User != "ana" || job.Payload.ID != fmt.Sprintf("%05d", 4500-i) {
			t.Fatalf("job %d: %s, %v", 4500-i, line, err)
		}
	}
}

// TestEnqueueFromLostResponse kills the command after a batch was committed and before it is told.
func TestEnqueueFromLostResponse(t *testing.T) {
	t.Parallel()
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	table, ids := numberedRows(1500)
	path := filepath.Join(t.TempDir(), "rows.csv")
	if err := os.WriteFile(path, []byte(table), 0o600); err != nil {
		t.Fatal(err)
	}
	committed, commit := context.WithTimeout(t.Context(), time.Minute)
	defer commit()
	p := start(t, "enqueue", "k", "--from", path, "--timeout", "1m", "-e", batchProxy(t, api, func(_ http.ResponseWriter, r *http.Request, node http.Handler) {
		node.ServeHTTP(httptest.NewRecorder(), r)
		commit()
		<-r.Context().Done()
	}))
	<-committed.Done()
	_ = p.Process.Kill()
	_ = p.Wait()
	_, token, _ := strings.Cut(strings.TrimSpace(p.err.String()), "--resume ")
	_, out, errs := cli{}.run(t, "enqueue", "k", "--from", path, "--resume", token, "-e", api)
	if out != ids || !strings.Contains(errs, "500 jobs enqueued, 1000 already existed") {
		t.Errorf("%d IDs, %s", strings.Count(out, "\n"), errs)
	}
}
