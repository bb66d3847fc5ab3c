package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// with adds the fields of a line's with="max_jobs:3 prefix:'a_'" to a message.
func with[M proto.Message](w words, m M) M {
	more := m.ProtoReflect().New().Interface()
	if err := prototext.Unmarshal([]byte(w.pair["with"]), more); err != nil {
		bad("with: %v", err)
	}
	proto.Merge(m, more)
	return m
}

func userText(s *logv1.UserSettings) string {
	value := func(n *int64) string {
		if n == nil {
			return "inherited"
		}
		return fmt.Sprint(*n)
	}
	return "jobs:" + value(s.MaxJobs) + " bytes:" + value(s.MaxBytes)
}

// isolationQuery prints why JOB, effective JOB, backoffs, passed, reserved JOB... and usage LIMIT; false: the verb is none of them.
func (r *scriptRun) isolationQuery(verb string, w words) bool {
	switch verb {
	case "why":
		a, _ := r.m.Insight().Why(fsm.JobID(mustUint(w.bare[0])))
		for _, c := range a.Constraints {
			line := strings.ToLower(strings.TrimPrefix(v1.ConstraintKind(c.Kind).String(), "CONSTRAINT_KIND_"))
			if c.Lane != nil {
				line += fmt.Sprintf(" %s/%d", c.Lane.Worker, c.Lane.Lane)
			}
			r.printf("why: %s %s value=%d most=%d job=%d", line, c.Resource, c.Value, c.Most, c.Head)
		}
	case "effective":
		l, adjusted := r.m.Effective(fsm.JobID(mustUint(w.bare[0])))
		r.printf("effective lease=%d beat=%d first=%d most=%d %v", l.GetLeaseMs(), l.GetHeartbeatMs(), l.GetBackoffFirstMs(), l.GetBackoffMostMs(), adjusted)
	case "backoffs":
		r.printf("%d workers are backed off", len(r.m.BackedOff()))
		for _, worker := range r.m.BackedOff() {
			for _, b := range worker.Backoffs {
				r.printf("%s: queue=%s kind=%s user=%q all=%v failures=%d probe in %d", worker.Name, b.Queue, b.Kind, b.User, b.AllUsers, b.Failures, b.ProbeMs-r.wall)
			}
		}
	case "passed":
		r.printf("%d jobs were passed", len(r.m.Passed(100)))
		for _, p := range r.m.Passed(100) {
			r.printf("job %d, %d ms ago, held by %q", p.Job.GetId(), p.PassedMs, p.Holder)
		}
	case "reserved":
		for _, id := range w.bare {
			j, _ := r.m.Job(fsm.JobID(mustUint(id)))
			r.printf("job %s asks for %d and reserves %d", id, j.GetMemoryBytes(), fsm.ReservedBytes(j))
		}
	case "usage":
		for _, u := range r.m.Insight().Usage(2) {
			if u.Limit == w.bare[0] {
				r.printf("%s %d of %d, reserve %d, users %v, keys %v", u.Limit, u.Used, u.Most, u.Reserve, u.Users, u.Keys)
			}
		}
	default:
		return false
	}
	return true
}

// A key whose workers have many different scopes cannot take the last ones.
func TestScopesHaveAReserve(t *testing.T) {
	lines := []string{`settings with="reserve_percent:5"`, "key a roles=worker users=* queues=a", "key b roles=worker users=* queues=b"}
	for i := range 244 {
		lines = append(lines, fmt.Sprintf("register w%d lanes=*:1 kinds=k%d nonce=1 by=a", i, i))
	}
	r := newScriptRun(t, fsm.Rules)
	if got := r.block(block{input: lines}); strings.Contains(got, "refused") {
		t.Fatal(got)
	}
	got := r.block(block{input: []string{"register x lanes=*:1 kinds=x nonce=1 by=a", "register y lanes=*:1 kinds=y nonce=1 by=b"}})
	if want := "refused state_full limit=worker_scopes value=244 most=256 reserve=12 of=key name=a held=244 little=2\nsession 245\n"; got != want {
		t.Errorf("got %swant %s", got, want)
	}
}

// A snapshot with correct checksums and impossible holds, tracks or quotas is refused.
func TestRestoreChecksIsolation(t *testing.T) {
	const frameBypass, frameTrack, frameUser = 21, 22, 23
	r := newScriptRun(t, fsm.Rules)
	r.block(block{input: []string{`user A with="max_jobs:9"`, "register w lanes=default:9@4GiB nonce=1", "enqueue jobs=A1 mem=1GiB", "enqueue jobs=B1 mem=4GiB",
		"enqueue jobs=A2,A3 mem=1GiB", "claim w 0 x2", "apply", "finish w job:1 ok"}})
	whole := snapshotBytes(t, r.m)
	frames := framesOf(whole)
	bypass := func(change func(*logv1.BypassRecord)) [][]byte {
		return changed(t, frames, frameBypass, &logv1.BypassRecord{}, change)
	}
	track := func(change func(*logv1.TrackRecord)) [][]byte {
		return changed(t, frames, frameTrack, &logv1.TrackRecord{}, change)
	}
	user := func(change func(*logv1.UserSettingsRecord)) [][]byte {
		return changed(t, frames, frameUser, &logv1.UserSettingsRecord{}, change)
	}
	if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bypass(func(b *logv1.BypassRecord) { b.Session = 1 })))); err != nil {
		t.Fatal("a possible hold: ", err)
	}
	for name, bad := range map[string][][]byte{
		"a passed job that runs":        bypass(func(b *logv1.BypassRecord) { b.Job = 3 }),
		"a job passed in the future":    bypass(func(b *logv1.BypassRecord) { b.PassedMs = 1 << 40 }),
		"a hold of an unknown worker":   bypass(func(b *logv1.BypassRecord) { b.Session = 9 }),
		"a hold of an unknown lane":     bypass(func(b *logv1.BypassRecord) { b.Session, b.Lane = 1, 1 }),
		"a track of an unknown worker":  track(func(r *logv1.TrackRecord) { r.Session = 9 }),
		"a track without an outcome":    track(func(r *logv1.TrackRecord) { r.Succeeded = false }),
		"a back-off without failures":   track(func(r *logv1.TrackRecord) { r.PauseMs = 1000 }),
		"a user without settings":       user(func(r *logv1.UserSettingsRecord) { r.Settings = nil }),
		"a negative quota":              user(func(r *logv1.UserSettingsRecord) { r.Settings.MaxJobs = proto.Int64(-1) }),
		"an unknown rounding of memory": changed(t, frames, frameJob, &logv1.JobRecord{}, func(r *logv1.JobRecord) { r.Job.Rounding = 7 }),
	} {
		var damaged *fsm.DamagedError
		if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad))); !errors.As(err, &damaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
