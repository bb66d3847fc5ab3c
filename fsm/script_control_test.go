package fsm_test

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (w words) update() *logv1.JobUpdate {
	u := &logv1.JobUpdate{}
	if priority := w.optInt("prio"); priority != nil {
		u.Priority = proto.Int32(int32(*priority))
	}
	if entry, ok := w.pair["add_limit"]; ok {
		u.AddLimit = &entry
	}
	if delay := w.optMillis("delay"); delay != nil {
		u.Start = &logv1.JobUpdate_DelayMs{DelayMs: *delay}
	}
	if at := w.optMillis("at"); at != nil {
		u.Start = &logv1.JobUpdate_RunAtMs{RunAtMs: *at}
	}
	return u
}

func (w words) newPayload() *logv1.Payload {
	if size := w.optInt("payload_bytes"); size != nil {
		return &logv1.Payload{Data: []byte(letters(*size))}
	}
	return nil
}

func describeUpdate(u *logv1.UpdateResult) string {
	return fmt.Sprintf("update changed=%v state=%s prio=%d due=%d", u.GetChanged(), stateText(u.GetState()), u.GetPriority(), u.GetDueMs())
}

func attemptText(a fsm.Attempt) string {
	out := fmt.Sprintf("attempt %d %s worker=%s %d..%d", a.Number, a.Outcome, a.Worker, a.StartedMs, a.EndedMs)
	if a.Error != "" {
		out += " error=" + dataText([][]byte{[]byte(a.Error)})
	}
	if a.ErrorTruncated {
		out += " truncated"
	}
	return out
}
