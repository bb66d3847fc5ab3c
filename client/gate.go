package fairlane

// followGate withdraws the waiting claims when the gate closes, and wakes the lanes when it opens.
func (l *workerSession) followGate() {
	for {
		open, changed := l.gate.State()
		if !open {
			l.book.settleBelow(l.book.horizon())
		}
		for _, n := range l.list {
			poke(n.freed)
		}
		select {
		case <-changed:
		case <-l.ctx.Done():
			return
		}
	}
}
