package fsm_test

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// addLinks reads unique= until=ended debounce= max_debounce= after=JOB,JOB when=ended batch=JOB and open.
func (w words) addLinks(l *logv1.Limits) {
	l.DebounceMs, l.MaxDebounceMs = w.optMillis("debounce"), w.optMillis("max_debounce")
	if key, ok := w.pair["unique"]; ok {
		l.Unique = &key
	}
	if w.pair["until"] == "ended" {
		l.UniqueUntil = logv1.UniqueUntil_UNIQUE_UNTIL_ENDED.Enum()
	}
	for _, id := range strings.FieldsFunc(w.pair["after"], func(r rune) bool { return r == ',' }) {
		l.After = append(l.After, mustUint(id))
	}
	if w.pair["when"] == "ended" {
		l.When = logv1.When_WHEN_ENDED.Enum()
	}
	if id, ok := w.pair["batch"]; ok {
		l.Batch = proto.Uint64(mustUint(id))
	}
	if w.has("open") {
		l.Open = proto.Bool(true)
	}
}

// dependencyQuery prints links JOB... and payload JOB; false: the verb is neither.
func (r *scriptRun) dependencyQuery(verb string, w words) bool {
	if verb != "links" && verb != "payload" {
		return false
	}
	for _, word := range w.bare {
		j, _ := r.m.Job(fsm.JobID(mustUint(word)))
		line := fmt.Sprintf("job %s %s", word, stateText(j.GetState()))
		if verb == "payload" {
			r.printf("%s due=%d payload=%s", line, j.GetDueMs(), dataText([][]byte{j.GetPayload()}))
			continue
		}
		var stored []uint64
		missing := r.m.Prerequisites(fsm.JobID(j.GetId()), 0, func(one *logv1.Job) bool { stored = append(stored, one.GetId()); return true })
		p := j.GetPrerequisites()
		r.printf("%s unfinished=%d succeeded=%d failed=%d timed_out=%d cancelled=%d open=%v cause=%d stored=%v missing=%d", line, p.GetUnfinished(),
			p.GetSucceeded(), p.GetFailed(), p.GetTimedOut(), p.GetCancelled(), p.GetOpen(), p.GetCause(), stored, missing)
	}
	return true
}
