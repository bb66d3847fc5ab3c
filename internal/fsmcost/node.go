package main

import (
	"log"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const startMillis = 1_700_000_000_000

// attachHistory returns what a node calls after each entry. history.go replaces it.
var attachHistory = func(*fsm.Machine) (applied func(wallMillis int64)) { return func(int64) {} }

// node applies log entries as package cluster does.
type node struct {
	machine       *fsm.Machine
	reader        fsm.BatchReader
	applied       func(wallMillis int64)
	index         uint64
	elapsedMillis int64
}

func newNode() *node {
	m := fsm.New()
	return &node{machine: m, applied: attachHistory(m)}
}

func (n *node) batch(commands ...*logv1.Command) *logv1.Batch {
	return &logv1.Batch{Rules: fsm.Rules, NowMs: startMillis + n.elapsedMillis, MonotonicMs: n.elapsedMillis, Leadership: 1, Commands: commands}
}

// lead applies an entry that this node proposed.
func (n *node) lead(b *logv1.Batch) {
	n.index++
	outcome := n.machine.Apply(n.index, b)
	n.settle(&outcome)
}

// follow decodes and applies an entry of another node.
func (n *node) follow(entry []byte) {
	b, err := n.reader.Read(entry)
	if err != nil {
		log.Fatal(err)
	}
	n.index++
	outcome := n.machine.Follow(n.index, b)
	n.settle(&outcome)
}

func (n *node) settle(outcome *fsm.Outcome) {
	n.applied(outcome.WallMs)
	n.machine.Reuse(outcome)
	for _, result := range outcome.Results {
		if result.GetRefusal() != nil {
			log.Fatalf("a command was refused: %v", result)
		}
	}
}

// measureRoles measures one set of entries as the leader, and the next as a follower.
func (n *node) measureRoles(name string, operations int, next func() []*logv1.Batch) {
	batches := next()
	measure(name+", leader", operations, func() {
		for _, b := range batches {
			n.lead(b)
		}
	})
	var entries [][]byte
	for _, b := range next() {
		entry, err := proto.Marshal(b)
		if err != nil {
			log.Fatal(err)
		}
		entries = append(entries, entry)
	}
	measure(name+", follower", operations, func() {
		for _, entry := range entries {
			n.follow(entry)
		}
	})
}
