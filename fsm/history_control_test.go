package fsm_test

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// addControl adds updates, deletes and retries with a payload to a batch, and varies its errors.
func (h *history) addControl(b *logv1.Batch) {
	if !h.controls || h.now < 8 {
		return
	}
	for _, c := range b.Commands {
		if f := c.GetFinish().GetFailure(); f != nil && c.GetRepeat() == nil && h.one(2) {
			f.Error = letters(pick[int64](&h.dice, 0, 7, 1024, 3000))
		}
	}
	for range h.below(5) {
		c := h.numbered(h.session(), h.control())
		h.sign(c)
		b.Commands = append(b.Commands, c)
	}
}

func (h *history) control() *logv1.Command {
	switch h.below(10) {
	case 0:
		return &logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: h.job()}}}
	case 1:
		return &logv1.Command{Op: &logv1.Command_DeleteMany{DeleteMany: &logv1.DeleteMany{Jobs: h.many()}}}
	case 2:
		payload := &logv1.Payload{Data: []byte(letters(pick[int64](&h.dice, 0, 5, 900)))}
		return &logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: h.job(), Payload: payload}}}
	case 3, 4, 5:
		return &logv1.Command{Op: &logv1.Command_UpdateMany{UpdateMany: &logv1.UpdateMany{Jobs: h.many(), Update: h.update()}}}
	}
	return &logv1.Command{Op: &logv1.Command_UpdateJob{UpdateJob: &logv1.UpdateJob{Job: h.job(), Update: h.update()}}}
}

func (h *history) update() *logv1.JobUpdate {
	u := &logv1.JobUpdate{}
	if h.now >= 9 && h.flavored != nil && !h.one(3) {
		u.AddLimit = proto.String(pick(&h.dice, "api", "api", "qpool", "each", "each", "site:a", "site:b", "rare:a", "site", "nobody", "api\neach", ""))
		if !h.one(4) {
			return u
		}
	}
	if !h.one(3) {
		u.Priority = proto.Int32(int32(h.below(7) - 3))
	}
	switch h.below(5) {
	case 0, 1:
		u.Start = &logv1.JobUpdate_DelayMs{DelayMs: pick[int64](&h.dice, 0, 0, 0, 500, 3_000, 60_000, -1)}
	case 2:
		u.Start = &logv1.JobUpdate_RunAtMs{RunAtMs: h.clock + int64(h.below(8)-4)*1_000}
	}
	return u
}

var wantedOfControl = []string{
	"update_job done", "update_job refused wrong_state", "update_job refused invalid", "update_job refused not_yours",
	"delete_job done", "delete_job refused wrong_state", "delete_job refused not_yours", "retry with a payload done",
	"limit added to a scheduled job", "limit added to a pending job", "limit added to a running job",
}

func countControl(seen map[string]int, b *logv1.Batch, out fsm.Outcome) {
	for i, c := range b.Commands {
		done := "done"
		if r := out.Results[i].GetRefusal(); r != nil {
			done = "refused " + strings.ToLower(strings.TrimPrefix(r.GetReason().String(), "REASON_"))
		}
		for _, o := range out.Results[i].GetMany().GetOutcomes() {
			if c.GetUpdateMany().GetUpdate().GetAddLimit() != "" && o.GetChanged() {
				seen["limit added to a "+stateText(o.GetState())+" job"]++
			}
		}
		switch {
		case c.GetUpdateJob() != nil:
			seen["update_job "+done]++
		case c.GetDeleteJob() != nil:
			seen["delete_job "+done]++
		case c.GetRetry().GetPayload() != nil:
			seen["retry with a payload "+done]++
		}
	}
}
