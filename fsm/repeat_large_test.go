package fsm_test

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestResentLargeEnqueue: a resend gets its job and any other request is refused, also across an upgrade.
func TestResentLargeEnqueue(t *testing.T) {
	const size = 100 << 10
	for _, formats := range [][2]uint32{{8, 8}, {8, fsm.Rules}, {fsm.Rules, fsm.Rules}} {
		m := fsm.New()
		apply := func(format uint32, c *logv1.Command) *logv1.Result {
			return m.Apply(m.AppliedIndex()+1, &logv1.Batch{Rules: format, NowMs: 1, Leadership: 1, Commands: []*logv1.Command{c}}).Results[0]
		}
		session := apply(formats[0], &logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{}}}).GetSession().GetSession()
		request := func(edit func(*logv1.NewJob)) *logv1.Command {
			job := &logv1.NewJob{Kind: "k", Payload: make([]byte, size)}
			edit(job)
			return &logv1.Command{Repeat: &logv1.Repeat{Session: session, Number: 1, Lowest: 1},
				Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}
		}
		for _, format := range formats {
			result := apply(format, request(func(*logv1.NewJob) {}))
			if outcomes := result.GetEnqueue().GetOutcomes(); len(outcomes) != 1 || outcomes[0].GetJob() != 1 {
				t.Fatalf("formats %v: %v", formats, result)
			}
		}
		for name, edit := range map[string]func(*logv1.NewJob){
			"one bit":      func(n *logv1.NewJob) { n.Payload[size/2] = 1 },
			"the length":   func(n *logv1.NewJob) { n.Payload = n.Payload[1:] },
			"another user": func(n *logv1.NewJob) { n.User = "u" },
		} {
			if reason := apply(formats[1], request(edit)).GetRefusal().GetReason(); reason != logv1.Reason_REASON_NUMBER_REUSED {
				t.Errorf("formats %v, %s: %v", formats, name, reason)
			}
		}
	}
}
