package fsm

import (
	"strconv"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// takeRefusal pauses the limit that a handler reports as exceeded. It returns when that pause ends,
// or 0 without a pause.
func (m *machine) takeRefusal(s *logv1.Snooze, j *logv1.Job) (pausedUntil int64) {
	reported, _, _ := strings.Cut(s.GetLimit(), ":")
	for per, id := range namedIn(j).gates(j.User) {
		if id.Limit != reported || id.Whole != (per == scheduler.PerCluster) {
			continue
		}
		if pause := min(snoozeDelay(s), m.settingsOfLimit(id.Limit).GetMaxPauseMs()); pause > 0 {
			m.updateGate(id, func(g *gate) {
				if pausedUntil = later(m.wall, pause); pausedUntil > g.paused {
					m.pauseGate(g, pausedUntil, j.Id)
				}
			})
		}
	}
	return pausedUntil
}

func snoozeDelay(s *logv1.Snooze) int64 {
	if s.GetLimit() != "" && s.GetDelayMs() == 0 {
		return defaultPauseMs
	}
	return s.GetDelayMs()
}

// foreignLimitError is the error of a job whose handler reported a limit that it does not have; else empty.
func foreignLimitError(s *logv1.Snooze, j *logv1.Job) string {
	name, _, _ := strings.Cut(s.GetLimit(), ":")
	if s.GetLimit() == "" || namesLimit(j.Limits, name) {
		return ""
	}
	return "the handler reported the rate limit " + strconv.QuoteToASCII(name) + ", which is not in the job's limited_by; only this job was delayed"
}
