package scheduler

// keptHeap is the open groups of a part whose first jobs have kept a turn in one line, by that turn.
type keptHeap = heap[waitingGroup, byKept]

type byKept struct {
	board *Board
	kind  heapKind
}

func (o byKept) before(a, b waitingGroup) bool {
	return a.turn < b.turn || a.turn == b.turn && o.board.group(a.number).best.older(&o.board.group(b.number).best)
}

func (o byKept) placed(item waitingGroup, at int32) {
	o.board.rankOf(item.number).keptAt[o.kind] = at + 1
}

// byKeptTop orders the parts of one shape by their oldest kept turns in the line "*".
type byKeptTop struct{}

func (byKeptTop) before(a, b *part) bool {
	return a.kept[starHeap].order.before(a.kept[starHeap].top(), b.kept[starHeap].top())
}
func (byKeptTop) placed(item *part, at int32) { item.keptAt = at }

// indexKept updates the kept heaps for a group that is in the lines or not. The caller then settles the part.
func (p *part) indexKept(number uint32, inLines bool) {
	b := p.board
	g := b.group(number)
	for kind, line := range [...]string{ownHeap: p.queue.name, starHeap: Any} {
		if int(number) < len(b.ranks) && b.ranks[number].keptAt[kind] > 0 {
			p.kept[kind].remove(b.ranks[number].keptAt[kind] - 1)
		}
		if !inLines {
			continue
		}
		if turn, kept := keptBy(b.kept[lineUser{line, b.roll.users.get(g.user).name}], &g.best); kept {
			p.kept[kind].push(waitingGroup{turn: turn, number: number})
		}
	}
}

// settleKept is settle for the part's kept turns.
func (p *part) settleKept() {
	if p.keptAt != gone {
		p.line.kept.remove(p.keptAt)
	}
	if !p.queue.closed && len(p.kept[starHeap].items) > 0 {
		p.line.kept.push(p)
	}
}
