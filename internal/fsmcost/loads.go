package main

import (
	"cmp"
	"fmt"
	"log"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	users, workers = 8, 4
	// Between two entries, this many jobs wait, run and are kept after they have finished. The default
	// retention is larger, and would take too long to fill under valgrind.
	waitingJobs, runningJobs, retainedJobs = 1000, 100, 12_000
	// warmupJobs fill the retention and the record of decisions.
	warmupJobs   = 17_000
	measuredJobs = 4096

	streams, measuredAppends = 1000, 10_000
)

var payload, token = make([]byte, 256), []byte("token")

func runLoads() {
	jobs := newLoad(runningJobs, 1)
	for _, b := range jobs.cycles(warmupJobs, 256) {
		jobs.lead(b)
	}
	for _, size := range []int{1, 16, 256} {
		jobs.measureRoles(fmt.Sprintf("job, %d per entry", size), measuredJobs, func() []*logv1.Batch { return jobs.cycles(measuredJobs, size) })
	}
	jobs.checkJobs()

	output := newLoad(streams, 100)
	for i := range streams { // streams of all lengths, as in a cluster whose jobs started at different times
		output.lead(output.batch(output.appendTo(1, make([]byte, 1+i*8))))
	}
	for _, parts := range []int{1, 100} {
		output.measureRoles(fmt.Sprintf("token, %d per entry", parts), measuredAppends, func() []*logv1.Batch { return output.tokens(parts) })
	}
	output.checkOutput()
}

// load generates the commands of one client and several workers. It predicts the fences, so that
// all entries can be built before a measurement starts.
type load struct {
	*node
	calls                       [1 + workers + 1]uint64 // by session: the workers, then the client
	enqueued, claimed, finished uint64
	fenceBase                   uint64
	claimsInRow                 uint64 // that go to the same worker
	appends                     uint64
	offsets                     [streams]uint64
}

func newLoad(running int, claimsInRow uint64) *load {
	l := &load{node: newNode(), claimsInRow: claimsInRow}
	l.fenceBase = uint64(l.machine.LastFence())
	settings := &logv1.Settings{RetentionJobs: new(int64(retainedJobs))}
	if reserve := settings.ProtoReflect().Descriptor().Fields().ByName("reserve_percent"); reserve != nil {
		settings.ProtoReflect().Set(reserve, protoreflect.ValueOfInt32(5)) // as in a new cluster
	}
	commands := []*logv1.Command{{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: settings}}}}
	for i := range workers {
		commands = append(commands, &logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{
			Name: fmt.Sprint("worker-", i), Nonce: 1, Kinds: []string{"work"}, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: streams}},
		}}})
	}
	commands = append(commands, &logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Nonce: 1}}})
	l.lead(l.batch(commands...))
	for i := range waitingJobs + running {
		entry := []*logv1.Command{l.enqueue()}
		if i < running {
			entry = append(entry, l.claim())
		}
		acknowledge(entry)
		l.lead(l.batch(entry...))
	}
	return l
}

// numbered makes a command the next call of a session.
func (l *load) numbered(session uint64, c *logv1.Command) *logv1.Command {
	l.calls[session]++
	c.Repeat = &logv1.Repeat{Session: session, Number: l.calls[session]}
	return c
}

// acknowledge lets the calls of one entry acknowledge all but the last four calls before it.
func acknowledge(entry []*logv1.Command) {
	first := map[uint64]uint64{}
	for _, c := range entry {
		r := c.GetRepeat()
		first[r.Session] = cmp.Or(first[r.Session], r.Number)
		r.Lowest = max(first[r.Session], 4) - 4
	}
}

// claimOf returns the session and the fence of a claim, counted from 0.
func (l *load) claimOf(i uint64) (session, fence uint64) {
	return 1 + i/l.claimsInRow%workers, l.fenceBase + 1 + i
}

func (l *load) enqueue() *logv1.Command {
	l.enqueued++
	job := &logv1.NewJob{Kind: "work", Queue: "default", User: fmt.Sprint("user-", l.enqueued%users), Payload: payload}
	return l.numbered(workers+1, &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}})
}

func (l *load) claim() *logv1.Command {
	session, _ := l.claimOf(l.claimed)
	l.claimed++
	return l.numbered(session, &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}})
}

func (l *load) finish() *logv1.Command {
	session, fence := l.claimOf(l.finished)
	l.finished++
	success := &logv1.Finish_Success{Success: &logv1.Success{}}
	return l.numbered(session, &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: session, Fence: fence, Outcome: success}}})
}

// cycles returns the entries that enqueue, claim and finish a number of jobs, one per millisecond.
func (l *load) cycles(jobs, commandsPerEntry int) (batches []*logv1.Batch) {
	var commands []*logv1.Command
	for range jobs {
		commands = append(commands, l.enqueue(), l.claim(), l.finish())
	}
	start, done := l.elapsedMillis, 0
	for entry := range slices.Chunk(commands, commandsPerEntry) {
		acknowledge(entry)
		done += len(entry)
		l.elapsedMillis = start + int64(done/3)
		batches = append(batches, l.batch(entry...))
	}
	return batches
}

func (l *load) checkJobs() {
	_, firstIsKept := l.machine.Output(1, 0, 0, 0)
	if totals := l.machine.Totals(); firstIsKept || totals.Claimed != l.claimed || totals.Finished != l.finished {
		log.Fatalf("%d jobs should have finished, and the first should be deleted: %+v", l.finished, totals)
	}
}

// appendTo returns a command that appends data to the next running jobs, which have one worker.
func (l *load) appendTo(jobs int, data []byte) *logv1.Command {
	out := &logv1.Output{}
	for range jobs {
		i := l.appends % streams
		session, fence := l.claimOf(i)
		out.Session, out.Parts = session, append(out.Parts, &logv1.OutputPart{Fence: fence, Offset: l.offsets[i], Data: data})
		l.offsets[i] += uint64(len(data))
		l.appends++
	}
	return &logv1.Command{Op: &logv1.Command_Output{Output: out}}
}

// tokens returns entries of one command each, in which every running job gets 50 tokens a second.
func (l *load) tokens(partsPerCommand int) (batches []*logv1.Batch) {
	for range measuredAppends / partsPerCommand {
		l.elapsedMillis = int64(l.appends * 20 / streams)
		batches = append(batches, l.batch(l.appendTo(partsPerCommand, token)))
	}
	return batches
}

func (l *load) checkOutput() {
	var want, got uint64
	for _, end := range l.offsets {
		want += end
	}
	for id := range l.enqueued {
		piece, _ := l.machine.Output(fsm.JobID(id+1), 0, 0, 0)
		got += piece.End
	}
	if got != want {
		log.Fatalf("the jobs have %d bytes of output instead of %d", got, want)
	}
}
