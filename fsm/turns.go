package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// turn is the fact that the user was last served in the line by this claim.
type turn struct {
	user, line string
	fence      uint64
	kept       *[]scheduler.Kept // earlier turns that the user's jobs have kept; immutable, and nil for most users
}

func turnLess(a, b turn) bool { return a.user < b.user || a.user == b.user && a.line < b.line }

func (t *turn) keptTurns() []scheduler.Kept {
	if t.kept == nil {
		return nil
	}
	return *t.kept
}

func (t *turn) keep(list []scheduler.Kept) {
	if len(list) > 0 {
		stored := list
		t.kept = &stored
	}
}

func (t *turn) record() *logv1.TurnRecord {
	r := &logv1.TurnRecord{User: t.user, Line: t.line, Fence: t.fence}
	for _, k := range t.keptTurns() {
		r.Kept = append(r.Kept, &logv1.KeptTurn{Job: uint64(k.Job), Place: uint64(k.Place), Fence: uint64(k.Turn)})
	}
	return r
}

func turnOf(r *logv1.TurnRecord) turn {
	var list []scheduler.Kept
	for _, k := range r.GetKept() {
		list = append(list, scheduler.Kept{Job: JobID(k.GetJob()), Place: scheduler.Place(k.GetPlace()), Turn: Fence(k.GetFence())})
	}
	t := turn{user: r.GetUser(), line: r.GetLine(), fence: r.GetFence()}
	t.keep(list)
	return t
}

type turnsOf struct{ m *machine }

func (t turnsOf) Turn(line, user string) Fence {
	found, _ := t.m.turns.Get(turn{user: user, line: line})
	return Fence(found.fence)
}

func (f *facts) keptTurns(line, user string) []scheduler.Kept {
	t, _ := f.turns.Get(turn{user: user, line: line})
	return t.keptTurns()
}

// keepsTurns reports whether jobs keep turns, queues' modes hold in "*", and shares count displaced slots.
func (m *machine) keepsTurns() bool { return m.rules >= formatTurns && !m.formerTurns }

// orderOf returns the line whose mode chooses among the jobs of a pick's queue: that queue if it has
// its own mode, and else the line of the pick.
func (m *machine) orderOf(p *scheduler.Pick) string {
	if p.Line == scheduler.Any && m.queueRecord(p.Job.Queue).GetSettings().GetMode() != logv1.Mode_MODE_UNSPECIFIED &&
		m.settings.GetMultiUser() && m.keepsTurns() {
		return p.Job.Queue
	}
	return p.Line
}

// spendTurns records that a claim of an offer serves its pick, and returns the previous turn of the
// job's user in order, which is orderOf the pick. The job must still be on the board.
func (m *machine) spendTurns(o *scheduler.Offer, pick *choice, order string, fence uint64) uint64 {
	if o.OnlyUser {
		return uint64(turnsOf{m}.Turn(order, pick.Job.User))
	}
	if order != pick.Line {
		m.spendTurn(o, pick, turn{user: pick.TurnOf(), line: pick.Line, fence: fence})
	}
	return m.spendTurn(o, pick, turn{user: pick.Job.User, line: order, fence: fence})
}

func (m *machine) spendTurn(o *scheduler.Offer, pick *choice, t turn) uint64 {
	if m.keepsTurns() {
		if list := m.board.KeptAfter(o, t.line, t.user, &pick.Job); list != nil && m.modeOf(t.line) != logv1.Mode_MODE_FIFO {
			t.keep(list)
		}
	}
	before, _ := m.turns.Set(t)
	if !slices.Equal(before.keptTurns(), t.keptTurns()) {
		m.board.SetKept(t.line, t.user, t.keptTurns())
	}
	m.board.ServedBy(t.line, t.user, Fence(t.fence))
	return before.fence
}

// rebuildTurns tells a new board of the kept turns.
func (m *machine) rebuildTurns() {
	m.turns.Scan(func(t turn) bool {
		if t.kept != nil {
			m.board.SetKept(t.line, t.user, *t.kept)
		}
		return true
	})
}
