package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// debounced is a job with more fields, each of which ends in a comma.
func debounced(key, fields, options string) string {
	return fmt.Sprintf(`{"kind":"k","queue":"q",%s"options":{%s"unique":%q,"debounceMs":3600000}}`, fields, options, key)
}

// dropped enqueues a job, and returns the options that the response warns of.
func (w *controlWorld) dropped(job, more string) string {
	w.t.Helper()
	warning := ask[v1.EnqueueResponse](w.t, w.world, w.ana, "JobService/Enqueue", `{"job":`+job+more+`}`).GetWarning()
	_, names, _ := strings.Cut(warning, ": ")
	names, _, _ = strings.Cut(names, ".")
	return names
}

func TestDuplicateIsWarnedOfEveryDroppedOption(t *testing.T) {
	w := newControlWorld(t)
	for _, name := range []string{"l1", "l2"} {
		w.must(t, w.admin, "LimitService/SetLimit", `{"name":"`+name+`","settings":{"numbers":{"maxRunning":1}}}`)
	}
	limit := func(name string) [2]string { return [2]string{`"limits":{"` + name + `":%d0000},`} }
	cases := map[string][2]string{ // %d is 1 or 2
		"priority": {`"priority":%d,`}, "memory": {`"memoryBytes":%d,`}, "labels": {`"labels":{"l%d":"v"},`},
		"max_attempts": {`"limits":{"maxAttempts":%d},`}, "backoff_factor_percent": {`"limits":{"backoffFactorPercent":%d00},`},
		"on_timeout": {`"limits":{"onTimeout":%d},`}, "lease": limit("leaseMs"), "heartbeat": limit("heartbeatMs"),
		"max_run": limit("maxRunMs"), "backoff": limit("backoffFirstMs"), "max_backoff": limit("backoffMostMs"),
		"exclusion_window": limit("exclusionWindowMs"), "needs": {1: `"needs":{"gpu":%d},`}, "start_within": {1: `"startWithinMs":%d0000,`},
		"limited_by": {1: `"limitedBy":["l%d"],`}, "cost": {1: `"cost":%d,`}, "affinity": {1: `"affinity":"a%d",`},
	}
	// These identify the job, stay as they are, or cannot be combined with debouncing. insert_front is a priority.
	kept := strings.Fields("coordinator queue user delay run_at idempotency_key insert_front unique unique_until debounce max_debounce after when batch open")
	for _, option := range options.In(options.Job) {
		c, ok := cases[option.Name]
		if !ok {
			if !slices.Contains(kept, option.Name) {
				t.Errorf("add the option %s to cases or to kept", option.Name)
			}
			continue
		}
		var got []string
		for _, n := range []string{"1", "1", "2"} {
			got = append(got, w.dropped(debounced(option.Name, strings.ReplaceAll(c[0], "%d", n), strings.ReplaceAll(c[1], "%d", n)), ""))
		}
		got = append(got, w.dropped(debounced(option.Name, "", ""), ""), w.dropped(debounced(option.Name, "", ""), ""))
		if want := []string{"", "", "", option.Name, ""}; !slices.Equal(got, want) {
			t.Errorf("set, repeated, changed, omitted and omitted again: got %q, want %q", got, want)
		}
	}

	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"q","settings":{"options":{"limitedBy":["l1"]}}}`)
	w.dropped(debounced("kept", `"coordinator":"c","priority":3,`, `"maxDebounceMs":7200000,"limitedBy":["l1"],`), "")
	if got := w.dropped(debounced("kept", `"insertFront":true,`, ""), ""); got != "" {
		t.Errorf("warned of %s, which the job did not lose by omission", got)
	}
}

func TestWarningOfADuplicateIsNotStored(t *testing.T) {
	w := newControlWorld(t)
	session := ask[v1.OpenSessionResponse](t, w.world, w.ana, "JobService/OpenSession", `{"nonce":77}`).GetSession()
	request := fmt.Sprintf(`{"jobs":[%s,%s],"repeat":{"session":%d,"number":1,"lowest":1}}`,
		debounced("k", `"priority":1,`, `"cost":2,`), debounced("k", "", ""), session)
	first := ask[v1.EnqueueManyResponse](t, w.world, w.ana, "JobService/EnqueueMany", request).GetResults()
	if first[0].GetWarning() != "" || !strings.Contains(first[1].GetWarning(), ": priority, cost.") {
		t.Errorf("got %v", first)
	}
	// A stored warning would make the state differ from that of an older node.
	if again := ask[v1.EnqueueManyResponse](t, w.world, w.ana, "JobService/EnqueueMany", request).GetResults(); again[1].GetWarning() != "" {
		t.Errorf("the stored response has the warning: %v", again)
	}
}
