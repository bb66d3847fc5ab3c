package explain

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// logNames maps the sessions and fences of one log entry to workers and jobs. Whatever the state no
// longer knows keeps its number. The zero value knows nothing.
type logNames struct {
	// view reads the state. Each lookup takes its own view, so a large entry does not delay writes.
	view func(func(*fsm.Machine))
	// claimed holds the jobs that the entry gave to each lane and that no line has named yet.
	claimed map[fsm.LaneRef][]uint64
}

func namesAt(index uint64, view func(func(*fsm.Machine))) logNames {
	n := logNames{view: view, claimed: map[fsm.LaneRef][]uint64{}}
	var decisions []*logv1.DecisionRecord
	n.read(func(m *fsm.Machine) { decisions, _, _ = m.Decisions(index) })
	for _, d := range decisions {
		lane := fsm.LaneRef{Session: fsm.SessionID(d.GetSession()), Lane: d.GetLane()}
		n.claimed[lane] = append(n.claimed[lane], d.GetJob())
	}
	return n
}

func (n logNames) read(f func(*fsm.Machine)) {
	if n.view != nil {
		n.view(f)
	}
}

func (n logNames) session(id uint64) string {
	known, worker := "", false
	n.read(func(m *fsm.Machine) { known, worker = m.SessionName(fsm.SessionID(id)) })
	switch {
	case known == "":
		return fmt.Sprintf("session %d", id)
	case worker:
		return "worker " + name(known)
	}
	return "client " + name(known)
}

func (n logNames) claim(fence uint64) string {
	var job fsm.JobID
	n.read(func(m *fsm.Machine) { job = m.ClaimedJob(fsm.Fence(fence)) })
	if job == 0 {
		return fmt.Sprintf("claim %d", fence)
	}
	return fmt.Sprintf("job %d", job)
}

func (n logNames) claims(fences []uint64) string {
	if len(fences) == 0 {
		return "no jobs"
	}
	return list(texts(fences, n.claim))
}

// nextClaim describes a lane's next request for a job. Call it in the order of the commands.
func (n logNames) nextClaim(session uint64, lane uint32) string {
	ref := fsm.LaneRef{Session: fsm.SessionID(session), Lane: lane}
	jobs := n.claimed[ref]
	if len(jobs) == 0 {
		return fmt.Sprintf("asks for a job for lane %d", lane)
	}
	n.claimed[ref] = jobs[1:]
	return fmt.Sprintf("claims job %d for lane %d", jobs[0], lane)
}
