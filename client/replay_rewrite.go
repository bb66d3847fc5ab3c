package fairlane

import (
	"bytes"
	"slices"
	"sync"
)

// The limits of a preface. A job without checkpoints has nothing to rewrite, and may never run a step.
const (
	maxFirstPrefaceBytes = 4 << 10
	maxPrefaceBytes      = 4 << 20
)

// preface is what a handler wrote before its first step. It is safe for concurrent use.
type preface struct {
	mu        sync.Mutex
	text      []byte // from the end of the previous match
	truncated bool
}

func (p *preface) add(text []byte, limit int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.truncated = p.truncated || len(p.text)+len(text) > limit; !p.truncated {
		p.text = append(p.text, text...)
	}
}

// match reports whether the preface has a step's text, and whether a part of it was not searched.
func (p *preface) match(text []byte) (found, truncated bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, rest, found := bytes.Cut(p.text, text)
	if found {
		p.text = rest
	}
	return found, p.truncated
}

// stepText is the output of a step that has been delivered.
type stepText struct {
	name   string
	text   []byte
	echoed bool
}

// rewrites finds consecutive writes outside steps that spell out the text of steps.
type rewrites struct {
	unmatched []stepText
	matches   []textMatch // in progress
	held      []byte
	echoed    []string // steps to report
}

// textMatch says that the writes equal the unmatched texts from first up to offset in next.
type textMatch struct{ first, next, offset int }

// advance matches one write. If that completes a text, rest is the write's trailing whitespace.
func (m *textMatch) advance(texts []stepText, p []byte) (rest []byte, ok bool) {
	for m.next < len(texts) {
		want := texts[m.next].text[m.offset:]
		if len(p) < len(want) {
			m.offset += len(p)
			return nil, bytes.HasPrefix(want, p)
		}
		if p, ok = bytes.CutPrefix(p, want); !ok {
			break
		}
		m.next, m.offset = m.next+1, 0
		continues := m.next < len(texts) && bytes.HasPrefix(p, texts[m.next].text)
		if !continues && len(bytes.TrimSpace(p)) == 0 {
			return p, true
		}
	}
	return nil, false
}

// filter returns what to show for a write. While the handler is replaying, a match is a rewrite and
// is dropped. Afterwards it means that the handler always writes that text twice.
func (w *rewrites) filter(p []byte, replaying bool) []byte {
	if len(w.unmatched) == 0 || len(p) == 0 {
		return p
	}
	candidates, begun := w.matches, len(w.matches) > 0
	if latest := len(w.unmatched) - 1; !begun {
		candidates = []textMatch{{}, {first: latest, next: latest}}
	}
	w.matches = nil
	for _, m := range candidates {
		rest, ok := m.advance(w.unmatched, p)
		switch {
		case !ok:
		case m.offset > 0:
			w.matches = append(w.matches, m)
		case w.complete(m, replaying):
			w.release()
			return rest
		default:
			return append(w.release(), p...)
		}
	}
	switch {
	case len(w.matches) == 0 && begun:
		return append(w.release(), w.filter(p, replaying)...)
	case len(w.matches) > 0 && (replaying || len(w.held) > 0):
		w.held = append(w.held, p...)
		return nil
	}
	return p
}

// complete removes the texts of a match, and reports whether its writes are to be dropped.
func (w *rewrites) complete(m textMatch, replaying bool) bool {
	texts := w.unmatched[m.first:m.next]
	drop := replaying && !slices.ContainsFunc(texts, func(t stepText) bool { return t.echoed })
	for _, t := range texts {
		if !drop && !t.echoed {
			w.echoed = append(w.echoed, t.name)
		}
	}
	if m.first == 0 {
		w.unmatched = w.unmatched[m.next:]
	} else {
		w.unmatched = slices.Delete(w.unmatched, m.first, m.next)
	}
	return drop
}

// release ends the matches in progress, and returns the writes that they held.
func (w *rewrites) release() []byte {
	held := w.held
	w.held, w.matches = nil, nil
	return held
}
