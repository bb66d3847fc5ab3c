package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// documentedLimit is a row of docs/limits.md, in bytes, milliseconds or as a count.
type documentedLimit struct {
	value  int
	reason string
}

func documentedLimits(t *testing.T) map[string]documentedLimit {
	t.Helper()
	page, err := os.ReadFile("../docs/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	units := map[string]int{"": 1, " bytes": 1, " KiB": 1 << 10, " MiB": 1 << 20, " GiB": 1 << 30, " s": 1000}
	limits := make(map[string]documentedLimit)
	for _, row := range regexp.MustCompile("(?m)^\\| ([^|]+) \\| ([\\d,]+)( \\w+)? \\| (?:`(\\w+)`)?").FindAllStringSubmatch(string(page), -1) {
		n, err := strconv.Atoi(strings.ReplaceAll(row[2], ",", ""))
		if err != nil {
			t.Fatal(err)
		}
		limits[row[1]] = documentedLimit{n * units[row[3]], row[4]}
	}
	return limits
}

// TestLimitsPage checks docs/limits.md against a node: a request at the documented value is accepted,
// one just above it fails with the documented reason, and the settings have the documented defaults.
func TestLimitsPage(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	limits, node := documentedLimits(t), harness.Start(t, harness.Options{Nodes: 1}).Nodes[0]
	post := func(method, body string) (reason string, response []byte) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, node.URL()+"/fairlane.v1."+method, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Close = true
		request.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + harness.Secret(harness.RoleOperator)}}
		res, err := http.DefaultClient.Do(request)
		if err == nil {
			defer res.Body.Close()
			response, err = io.ReadAll(res.Body)
		}
		if err != nil {
			t.Fatal(err)
		}
		return res.Header.Get("Fairlane-Reason"), response
	}
	call := func(method string, request object) string {
		body, err := json.Marshal(request)
		if err != nil {
			t.Fatal(err)
		}
		reason, _ := post(method, string(body))
		return reason
	}
	text := func(n int) string { return strings.Repeat("x", n) }
	names := func(n int, suffix string) (list []string) {
		for i := range n {
			list = append(list, fmt.Sprint("n", i, suffix))
		}
		return list
	}
	padded := func(method, body string, n int) string {
		reason, _ := post(method, body+strings.Repeat(" ", n-len(body)))
		return reason
	}
	enqueue := func(field string, value any) string {
		return call("JobService/Enqueue", object{"job": object{"kind": "k", field: value}})
	}
	nonce := 0
	register := func(lanes string, kinds []string) string {
		nonce++
		return call("WorkerService/Register", object{"name": fmt.Sprint("w", nonce), "nonce": nonce, "lanes": lanes, "kinds": kinds})
	}
	schedule := func(name, spec string) string {
		return call("ScheduleService/PutSchedule", object{"schedule": object{"name": name, "spec": spec, "job": object{"kind": "k"}}})
	}
	many := func(jobs ...object) string { return call("JobService/EnqueueMany", object{"jobs": jobs}) }
	waiting := func(n int) object { return object{"kind": "k", "options": object{"after": slices.Repeat([]int{1}, n)}} }

	enqueue("queue", "first") // job 1, for the probes that name a job
	for name, probe := range map[string]func(n int) string{
		"Payload or result":                    func(n int) string { return enqueue("data", make([]byte, n)) },
		"Kind, user, worker name or label key": func(n int) string { return enqueue("user", text(n)) },
		"Label value":                          func(n int) string { return enqueue("labels", object{"a": text(n)}) },
		"Queue name":                           func(n int) string { return enqueue("queue", text(n)) },
		"Idempotency key":                      func(n int) string { return enqueue("idempotencyKey", text(n)) },
		"Unique key":                           func(n int) string { return enqueue("options", object{"unique": text(n)}) },
		"Jobs that it waits for with `after`":  func(n int) string { return many(waiting(n)) },
		"Job IDs in one `WaitResults`": func(n int) string {
			return call("ResultService/WaitResults", object{"ids": slices.Repeat([]int{1}, n)})
		},
		"All entries in the `after` and `after_positions` options of one `EnqueueMany`": func(n int) string {
			return many(append(slices.Repeat([]object{waiting(100)}, n/100), waiting(n%100))...)
		},
		"Lanes":                               func(n int) string { return register(strings.Join(names(n, ":1"), " "), nil) },
		"Queues in a lane":                    func(n int) string { return register(strings.Join(names(n, ""), ">")+":1", nil) },
		"Declared kinds":                      func(n int) string { return register("*:1", names(n, "")) },
		"Schedule, group or coordinator name": func(n int) string { return schedule(text(n), "@daily") },
		"Spec":                                func(n int) string { return schedule("s", fmt.Sprintf("%-*s", n, "@daily")) },
		"Items in one page of a list":         func(n int) string { return call("JobService/List", object{"limit": n}) },
		"Jobs in one `EnqueueMany`":           func(n int) string { return many(slices.Repeat([]object{{"kind": "k"}}, n)...) },
		"All payloads of one `EnqueueMany`": func(n int) string {
			return many(object{"kind": "k", "data": make([]byte, n/2)}, object{"kind": "k", "data": make([]byte, n-n/2)})
		},
		"Name of a checkpoint": func(n int) string {
			return call("ResumeService/SignalJob", object{"id": 1, "name": text(n)})
		},
		"Value of a checkpoint": func(n int) string {
			return call("ResumeService/SignalJob", object{"id": 1, "name": fmt.Sprint(n), "data": make([]byte, n)})
		},
		"Body of any other method": func(n int) string { return padded("JobService/List", "{}", n) },
		"Body of `Enqueue`, `EnqueueMany`, `RetryWithPayload`, `Register`, `Finish`, `AppendOutput`, `SaveCheckpoints`, `EnqueueChildren`, `SignalJob`, `PutSchedule` or `PreviewSchedule`": func(n int) string {
			return padded("JobService/Enqueue", `{"job": {"kind": "k"}}`, n)
		},
	} {
		limit := limits[name]
		if limit.value == 0 || limit.reason == "" {
			t.Errorf("the page has no row %q with a value and a reason", name)
		} else if at, above := probe(limit.value), probe(limit.value+1); at != "" || above != limit.reason {
			t.Errorf("%s: got %q at %d and %q above it, want success and %s", name, at, limit.value, above, limit.reason)
		}
	}

	_, settings := post("ClusterService/GetSettings", "{}")
	settings, checked := bytes.ToLower(bytes.ReplaceAll(settings, []byte(" "), nil)), 0
	for name, limit := range limits {
		if setting := regexp.MustCompile("\\(`(max_\\w+)`\\)").FindStringSubmatch(name); setting != nil {
			checked++
			if want := fmt.Sprintf(`"%s":"%d"`, strings.ReplaceAll(setting[1], "_", ""), limit.value); !bytes.Contains(settings, []byte(want)) {
				t.Errorf("%s: %s is not in %s", name, want, settings)
			}
		}
	}
	if checked == 0 {
		t.Error("the page names no setting")
	}
}
