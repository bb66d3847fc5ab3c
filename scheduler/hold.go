package scheduler

import (
	"iter"
	"slices"
)

// Hold keeps a limit of one user for that user's jobs that also have a wider limit. Their other jobs
// under the held limit are out of the lines, as if it were closed for them.
type Hold struct {
	// Limit is a limit per user or, with Key, per key. Without one, the hold is on the number of the
	// user's running jobs: in Queue, or in all queues if that is empty too.
	Limit, Queue, User, Key string
	// For is the wider limit.
	For string
}

// holder says whose jobs a list of holds concerns: a user's groups, or the backlogs of a key.
type holder struct{ user, key string }

func (h *Hold) covers(queue string, f *Flow) bool {
	return (h.Queue == "" || h.Queue == queue) && (h.Limit == "" || f.has(h.Limit))
}

// Covers reports whether a job counts toward the held limit.
func (h *Hold) Covers(j *Job) bool {
	return h.User == j.User && (h.Key == "" || h.Key == j.Key) && h.covers(j.Queue, j.Uses().Flow)
}

// Stops reports whether the hold keeps a job from starting.
func (h *Hold) Stops(j *Job) bool { return h.Covers(j) && !j.Uses().Flow.has(h.For) }

func (f *Flow) has(limit string) bool { return f != nil && slices.Contains(f.Limits[:], limit) }

// SetHold begins or ends a hold. The work is that of SetGate for the held limit.
func (b *Board) SetHold(h Hold, on bool) {
	of := holder{h.User, h.Key}
	list := slices.DeleteFunc(b.holds[of], func(other Hold) bool { return other == h })
	if on {
		list = append(list, h)
	}
	if b.holds[of] = list; len(list) == 0 {
		delete(b.holds, of)
	}
	if h.Key == "" {
		b.refreshEverywhere(h.User)
	} else if k := b.keys[Gate{Limit: h.Limit, User: h.User, Key: h.Key}]; k != nil {
		b.refreshKey(k)
	}
}

// isHeld reports whether a hold stops the jobs of a user or key that have this queue and flow.
func (b *Board) isHeld(of holder, queue string, f *Flow) bool {
	return len(b.holds) > 0 && slices.ContainsFunc(b.holds[of], func(h Hold) bool { return h.covers(queue, f) && !f.has(h.For) })
}

// IsHeld reports whether any hold stops a job.
func (b *Board) IsHeld(j *Job) bool {
	f := j.Uses().Flow
	return b.isHeld(holder{j.User, ""}, j.Queue, f) || j.Key != "" && b.isHeld(holder{j.User, j.Key}, j.Queue, f)
}

// Firsts yields the jobs that are next in line for a hold's limit, in no particular order: the first
// of each group or, for a key, of each backlog. It includes those that something has closed. The hold
// need not be set, and its For is ignored.
func (b *Board) Firsts(h Hold) iter.Seq[Job] {
	return func(yield func(Job) bool) {
		if h.Key != "" {
			for _, k := range b.backlogsOf(&Lift{Gates: []Gate{{Limit: h.Limit, User: h.User, Key: h.Key}}}) {
				if !yield(k.firstJob()) {
					return
				}
			}
			return
		}
		user, known := b.users[h.User]
		if !known {
			return
		}
		for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
			g := b.group(number)
			if p := b.part(g); h.covers(p.queue.name, p.uses.Flow) && !yield(b.jobOf(&g.best)) {
				return
			}
		}
	}
}

// Ahead reports whether a job goes before another of the same user.
func (j *Job) Ahead(other *Job) bool {
	own := standing{place: j.Place, id: j.ID, priority: j.Priority}
	return own.ahead(&standing{place: other.Place, id: other.ID, priority: other.Priority})
}
