package fsm

import (
	"slices"
	"sort"
)

// pulse is the part of a session that changes with nearly every call. Change it only through
// machine.ownPulse, because snapshots share it.
type pulse struct {
	heard   int64    // lease clock at the last request
	lowest  uint64   // lowest number still unanswered; it only rises
	answers []answer // by number
}

// answer is the stored result of one numbered call.
type answer struct {
	number uint64
	*reply
}

// ownPulse returns the pulse of a live session for a change.
func (m *machine) ownPulse(live *sessionLive) *pulse {
	if live.ownedUntil <= m.snapshots {
		own := *live.pulse
		own.answers = slices.Clone(own.answers)
		live.pulse, live.ownedUntil = &own, m.snapshots+1
		m.pulses.Set(live.session.id, &own)
	}
	return live.pulse
}

// search returns the position of the first answer whose number is not lower.
func (p *pulse) search(number uint64) (at int, found bool) {
	if n := len(p.answers); n == 0 || p.answers[n-1].number < number {
		return n, false
	}
	at = sort.Search(len(p.answers), func(i int) bool { return p.answers[i].number >= number })
	return at, p.answers[at].number == number
}

// answerTo returns nil if no answer to the number is stored.
func (p *pulse) answerTo(number uint64) *reply {
	if at, found := p.search(number); found {
		return p.answers[at].reply
	}
	return nil
}

func (p *pulse) store(a answer) {
	switch at, found := p.search(a.number); {
	case found:
		p.answers[at] = a
	case at == len(p.answers):
		p.answers = append(p.answers, a)
	default:
		p.answers = slices.Insert(p.answers, at, a)
	}
}

// dropAnswers forgets the answers of a session to numbers below lowest.
func (m *machine) dropAnswers(live *sessionLive, lowest uint64) {
	p, gone := m.ownPulse(live), 0
	for ; gone < len(p.answers) && p.answers[gone].number < lowest; gone++ {
		r := p.answers[gone].reply
		m.countAnswer(live, -r.bytes)
		if r.open { // its claim part must not count it again
			r.bytes = 0
		}
	}
	p.answers = slices.Delete(p.answers, 0, gone)
	if cap(p.answers) > 128 && len(p.answers) < cap(p.answers)/8 { // a burst of calls is over
		p.answers = append([]answer(nil), p.answers...)
	}
}

// dropPulse forgets the answers and the pulse of a session that ends. In every format version, an
// answer to the highest possible number outlives its session, so that pulse stays.
func (m *machine) dropPulse(live *sessionLive) {
	m.dropAnswers(live, ^uint64(0))
	if len(live.pulse.answers) == 0 {
		m.pulses.Delete(live.session.id)
	}
}

// loadAnswer adds an answer that is read from a snapshot.
func (f *facts) loadAnswer(session uint64, a answer) {
	p, known := f.pulses.Get(session)
	if !known {
		p = &pulse{}
		f.pulses.Set(session, p)
	}
	p.store(a)
}

// answers yields the stored answers by session and number.
func (f *facts) answers(yield func(session uint64, a answer) bool) {
	f.pulses.Scan(func(session uint64, p *pulse) bool {
		return !slices.ContainsFunc(p.answers, func(a answer) bool { return !yield(session, a) })
	})
}
