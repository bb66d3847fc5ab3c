package fsm

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A saved error is replayed until it is forgotten, and its step then runs again. An error is settled
// if the handler continued from it to a saved step or a wait. Forgetting such an error can change the
// handler's path, so its record stays, without an order, for checkPath.

// stepOf returns the name of the step of an error, or what a wait waits for.
func stepOf(c *checkpoint) string {
	if !c.isReplay() {
		return c.Name
	}
	_, name, _ := strings.Cut(c.Name, ":")
	return name
}

func isSettledOutcome(j *logv1.Job, c *checkpoint) bool {
	return c.Forgotten != 0 || c.Order != 0 && c.Order <= j.Resume.GetReplay().GetSettled()
}

// forgetOutcome is for a copy of an error or a wait.
func forgetOutcome(j *logv1.Job, c *checkpoint) {
	if c.Order != 0 && isSettledOutcome(j, c) {
		c.Forgotten, c.ForgottenAt = cmp.Or(c.Forgotten, c.Order), j.Resume.GetReplay().GetLast()
	}
	c.Order, c.Value, c.Output, c.Failed, c.TimedOut = 0, jobstore.Value{}, jobstore.Value{}, false, false
}

// savedErrors returns those that are not forgotten, the latest first.
func (f *facts) savedErrors(j *logv1.Job) []*checkpoint {
	list := slices.DeleteFunc(slices.Collect(f.checkpointsOf(j, errorCheckpoint)), func(c *checkpoint) bool { return c.Order == 0 })
	slices.SortStableFunc(list, func(a, b *checkpoint) int { return cmp.Compare(b.Order, a.Order) })
	return list
}

// forgetErrors forgets the selected errors of an edit, and reports whether there were any.
func (m *machine) forgetErrors(j *logv1.Job, selects func(*checkpoint) bool) (found bool) {
	for _, c := range m.savedErrors(j) {
		if !selects(c) {
			continue
		}
		// A step that succeeded in a later call has the same value either way.
		if found = true; c.Forgotten != 0 || isSettledOutcome(j, c) && m.checkpointOf(j, stepCheckpoint, stepOf(c)) == nil {
			m.changeCheckpoint(j, c, func(c *checkpoint) { forgetOutcome(j, c) })
		} else {
			m.removeCheckpoint(j, c)
		}
	}
	return found
}

func numberSet(numbers []uint64) map[uint64]bool {
	set := make(map[uint64]bool, len(numbers))
	for _, n := range numbers {
		set[n] = true
	}
	return set
}

// forgetAfterFailure is for a handler that has raised an error, which is or wraps the raised ones.
func (m *machine) forgetAfterFailure(j *logv1.Job, fence uint64, raised []uint64) {
	if r := j.Resume.GetReplay(); r.GetRecords() == 0 || r.GetForgotFence() == fence {
		return
	}
	editReplay(j).ForgotFence = fence
	numbers := numberSet(raised)
	causes := slices.DeleteFunc(m.savedErrors(j), func(c *checkpoint) bool { return !numbers[c.Number] })
	noteRaised(j, causes)
	if len(causes) > 0 && !slices.ContainsFunc(causes, func(c *checkpoint) bool { return isSettledOutcome(j, c) }) {
		editReplay(j).Spared = false
		m.forgetUnsettled(j, causes)
		return
	}
	// The handler may have collected errors to raise them now, or may have failed for another reason.
	// If a signal depends on the answer, one more attempt on the same path finds out.
	var keep uint64
	if len(causes) == 0 && !j.Resume.Replay.Spared && j.Charged+2 < m.limitsOf(j).maxAttempts() {
		for w := range m.checkpointsOf(j, waitCheckpoint) {
			if strings.HasPrefix(w.Name, signalWait) && !w.Failed {
				keep = max(keep, w.Number, w.Order)
			}
		}
	}
	editReplay(j).Spared = keep != 0
	m.forgetErrors(j, func(c *checkpoint) bool { return c.Order > keep })
}

// forgetUnsettled keeps the handler's fallbacks. A step that failed with an error of its own may have
// collected those of the steps in it, which are therefore forgotten with it.
func (m *machine) forgetUnsettled(j *logv1.Job, causes []*checkpoint) {
	passedOn, collectors := map[string]bool{}, map[string]bool{}
	for _, c := range causes {
		passedOn[c.Parent] = true
	}
	m.forgetErrors(j, func(c *checkpoint) bool {
		forgets := !isSettledOutcome(j, c) || collectors[c.Parent]
		collectors[c.Name] = forgets && !passedOn[c.Name]
		return forgets
	})
}

// paths has a job's steps and waits by their parent, each list in the order of the calls.
type paths map[string][]*checkpoint

func (f *facts) pathsOf(j *logv1.Job, selects func(*checkpoint) bool) paths {
	all := slices.AppendSeq(slices.Collect(f.checkpointsOf(j, stepCheckpoint)), f.checkpointsOf(j, waitCheckpoint))
	slices.SortStableFunc(all, func(a, b *checkpoint) int {
		return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(a.Number, b.Number))
	})
	p := paths{}
	for _, c := range all {
		if selects(c) {
			p[c.Parent] = append(p[c.Parent], c)
		}
	}
	return p
}

func anyCheckpoint(*checkpoint) bool { return true }

// next returns the first call after an outcome, or nil.
func (p paths) next(parent string, order uint64) *checkpoint {
	list := p[parent]
	if i := sort.Search(len(list), func(i int) bool { return list[i].After >= order }); i < len(list) {
		return list[i]
	}
	return nil
}

// checkPath refuses a signal that was asked for on a path whose steps the handler now skips. If only
// an outcome has changed since, it returns the name of that step or wait.
func (m *machine) checkPath(j *logv1.Job, check *logv1.CheckPath) (retried string, _ *logv1.Refusal) {
	wait, skipped := m.checkpointOf(j, waitCheckpoint, signalWait+check.Signal), numberSet(check.Skipped)
	if wait == nil {
		return "", nil
	}
	isWork := func(c *checkpoint) bool { return c.Type == stepCheckpoint || len(c.Children) > 0 }
	taken := m.pathsOf(j, anyCheckpoint)
	left := m.pathsOf(j, func(c *checkpoint) bool { return skipped[c.Number] && isWork(c) && c.Number < wait.Order })
	for _, c := range slices.AppendSeq(slices.Collect(m.checkpointsOf(j, errorCheckpoint)), m.checkpointsOf(j, waitCheckpoint)) {
		if c == wait || c.Forgotten == 0 || c.Forgotten > wait.Order || skipped[c.Number] {
			continue
		}
		succeeded := c.Type == errorCheckpoint && c.Order == 0 || c.Type == waitCheckpoint && !c.Failed
		askedBefore := wait.Number <= c.ForgottenAt || c.Forgotten < check.Last && check.Last <= c.ForgottenAt
		// After a repeated failure, only a skipped fallback shows that the error was of another kind.
		gap := left.next(c.Parent, c.Forgotten)
		if askedBefore && gap != nil && gap.Number <= c.ForgottenAt && (succeeded || gap == taken.next(c.Parent, c.Forgotten)) {
			return "", refuse(logv1.Reason_REASON_PATH_CHANGED, "job", number(j.Id), "signal", check.Signal, "retried", labelOf(c), "skipped", labelOf(gap))
		}
		if succeeded {
			retried = labelOf(c)
		}
	}
	return retried, nil
}

func labelOf(c *checkpoint) string {
	if len(c.Children) > 0 {
		return "children"
	}
	return stepOf(c)
}

// forgetPolled is for a handler that suspends, and reports whether it should run again instead. One
// that takes its wait's name from a cursor calls its step once in each attempt, and would get the
// first error forever. It shows that by skipping the wait after the error, or all that it last waited for.
func (m *machine) forgetPolled(j *logv1.Job, skippedNumbers []uint64) bool {
	if len(skippedNumbers) == 0 {
		return false
	}
	skipped, taken := numberSet(skippedNumbers), m.pathsOf(j, anyCheckpoint)
	var abandoned uint64 // the latest wait of the previous attempt, if none of them was called
	for w := range m.checkpointsOf(j, waitCheckpoint) {
		if w.Job != j.Id || w.Attempt == 0 || w.Attempt != j.Attempt-1 {
			continue
		}
		if abandoned = max(abandoned, w.Number); !skipped[w.Number] {
			abandoned = 0
			break
		}
	}
	return m.forgetErrors(j, func(c *checkpoint) bool {
		next, replayed := taken.next(c.Parent, c.Order), !skipped[c.Number] && (c.Job != j.Id || c.Attempt != j.Attempt)
		return replayed && (c.Order < abandoned || next != nil && next.Type == waitCheckpoint && skipped[next.Number])
	})
}
