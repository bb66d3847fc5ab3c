package fsm

import (
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// EventKind says what happened.
type EventKind uint8

// The kinds of events.
const (
	JobEnqueued EventKind = iota + 1
	JobReady
	JobClaimed
	JobFinished
	JobRetry
	JobReleased
	JobCancelled
	LeaseEnded
	RunLimit
	SessionOpened
	SessionReplaced
	SessionEnded
	WorkerDraining
	QueueChanged
	SettingsChanged
	NodeChanged
	ScheduleChanged
	ScheduleFired
	ScheduleMissed
	ScheduleSkipped
	ScheduleCoalesced
	JobUpdated
	JobDeleted
	JobSuspended
)

var eventNames = [...]string{"", "JobEnqueued", "JobReady", "JobClaimed", "JobFinished", "JobRetry", "JobReleased", "JobCancelled", "LeaseEnded",
	"RunLimit", "SessionOpened", "SessionReplaced", "SessionEnded", "WorkerDraining", "QueueChanged", "SettingsChanged", "NodeChanged",
	"ScheduleChanged", "ScheduleFired", "ScheduleMissed", "ScheduleSkipped", "ScheduleCoalesced", "JobUpdated", "JobDeleted",
	"JobSuspended"}

// String is the kind's name.
func (k EventKind) String() string {
	if int(k) < len(eventNames) {
		return eventNames[k]
	}
	return "Unknown"
}

// Word is the kind as the API has it: JobEnqueued is job_enqueued.
func (k EventKind) Word() string {
	var out strings.Builder
	for i, c := range k.String() {
		if c >= 'A' && c <= 'Z' {
			if i > 0 {
				out.WriteByte('_')
			}
			c += 'a' - 'A'
		}
		out.WriteRune(c)
	}
	return out.String()
}

// Event is something that a batch did. Place counts the events of the batch from 0.
type Event struct {
	Kind    EventKind
	Place   uint32
	Job     JobID
	Queue   string
	User    string
	State   logv1.State
	Fence   Fence
	Session SessionID
	Worker  string
	Lane    uint32
	// Schedule that the event is about, or that made the job. User is then that of its template.
	Schedule string
	// By whom, as Command.by; empty: the cluster itself, or a caller without a key.
	By string
	// Tick is set in ScheduleFired, -Missed, -Skipped and -Coalesced. It must not be changed.
	Tick *logv1.TickRecord
}

// Ready counts jobs that became claimable in a batch and still are.
type Ready struct {
	Queue, User string
	Size        scheduler.Size
	// Kind of the jobs; empty as long as no worker has a scope.
	Kind  string
	Count int
	// Affinity of the jobs: a worker that is warm for it should get them.
	Affinity string
	// Any user, size and kind of the queue: claims ended where a limit counts them, so Count more jobs may go.
	Any bool
	// MemoryBytes and Needs are what each job takes of its worker.
	MemoryBytes uint64
	Needs       string
}

// LaneRef names a lane in which a slot or memory became free.
type LaneRef struct {
	Session SessionID
	Lane    uint32
}

// Outcome is all that a batch brought about.
type Outcome struct {
	Index   uint64
	Epoch   uint32
	Results []*logv1.Result // by position of the commands
	Events  []Event
	Ready   []Ready
	Freed   []LaneRef
	// Reoffer lists workers in which any lane may be able to take more: shared memory or resources became free, a hold began or
	// ended, or a back-off may have changed. A session may stand there more than once.
	Reoffer []SessionID
	// News lists the sessions of workers whose next heartbeat would say something that no call of theirs brought about: a job was
	// cancelled, a claim was lost, the session ended, an operator drains the worker. A session may stand there more than once.
	News []SessionID
	// WallMs is the machine's wall clock during the batch: the time of all its events.
	WallMs int64
	// Outputs lists the jobs whose output, progress, checkpoints or counts of prerequisites or children changed, once each, rising.
	Outputs []JobID
	// KeysChanged: an API key, one of its secrets or the setting auth changed, or a key or secret expired.
	KeysChanged bool
	// ChangedKeys names those keys, perhaps more than once.
	ChangedKeys []string
	// Rescan: something that Ready does not describe made jobs claimable; look at all parked claims again.
	Rescan bool
	// More: due timers are left; apply another batch at once.
	More bool

	dropped map[jobPlace][]string // see ResultForCaller
}

// current is what Apply gathers while a batch runs.
type current struct {
	commands   []*logv1.Command
	out        Outcome
	rules      uint32
	place      uint32
	handsOut   bool          // the caller wakes claims by Outcome.Ready
	by         string        // of the command that runs; empty before rules 7, and while timers run
	key        *logv1.ApiKey // whose limits hold for it; nil: it has none
	review     bool          // something changed on which back-offs depend
	ready      []readyJob
	counted    []Ready  // where gatherReady builds Outcome.Ready
	reshaped   bool     // a job in ready may have another size or affinity by now
	room       []string // queues with a limit in which a claim ended, once for each
	opened     []gateID
	unserved   []*gateLive // gates with waiting steps that have changed
	permits    int         // handed out for steps
	renumbered int         // stale gates that were updated
	grown      []uint64    // jobs whose output or progress grew
	extended   []uint64    // jobs whose extras grew
	rounded    []uint64    // jobs with rounded memory that became pending
	// pump names schedules whose waiting ticks may start; pumped counts those that did, or were dropped.
	pump   []uint64
	pumped int
	// followed counts the dependents and members that follow-ups have visited.
	followed int
	// deferred is what an enqueue does to other jobs after it has added all of its own. Any earlier, it
	// could change how full the state counts, and refuse a job that the plan has admitted.
	deferred []func()
	// freedQuotas has the quotas of each job that settled while parents waited for one.
	freedQuotas []generation
}

// mostKept is how many entries of a list that a batch fills are kept as room for the next batch.
const mostKept = 4096

// reset empties the batch, and keeps the capacity of the lists that most batches fill.
func (b *current) reset() {
	ready, counted, grown, extended := emptied(b.ready), emptied(b.counted), emptied(b.grown), emptied(b.extended)
	*b = current{}
	b.ready, b.counted, b.grown, b.extended = ready, counted, grown, extended
}

func emptied[T any](list []T) []T {
	if len(list) == 0 {
		return list
	}
	if cap(list) > mostKept {
		return nil
	}
	clear(list)
	return list[:0]
}

// usualEvents is about how many events a command brings about.
func usualEvents(c *logv1.Command) int {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Enqueue:
		return 2 * len(op.Enqueue.GetJobs())
	case *logv1.Command_Finish:
		if op.Finish.GetNext() != nil {
			return 2
		}
		return 1
	case *logv1.Command_Claim, *logv1.Command_Cancel:
		return 1
	}
	return 0
}

func (m *machine) Reuse(o *Outcome) {
	if n := cap(o.Events); 0 < n && n <= mostKept {
		m.events = o.Events[:0]
	}
}

// newEvent is an empty one at the end of the batch's events.
func (m *machine) newEvent() *Event {
	list := m.batch.out.Events
	if list == nil {
		usual := 0
		for _, c := range m.batch.commands {
			usual += usualEvents(c)
		}
		if list, m.events = m.events, nil; cap(list) < usual || list == nil {
			list = make([]Event, 0, max(usual, 1))
		}
	}
	list = append(list, Event{Place: uint32(len(list)), By: m.batch.by})
	m.batch.out.Events = list
	return &list[len(list)-1]
}

func (m *machine) event(e Event) {
	at := m.newEvent()
	e.Place, e.By = at.Place, at.By
	*at = e
}

func (m *machine) jobEvent(kind EventKind, j *logv1.Job) {
	e := m.newEvent()
	e.Kind, e.Job, e.Queue, e.User, e.State, e.Fence = kind, JobID(j.Id), j.Queue, j.User, j.State, Fence(j.Fence)
	e.Worker, e.Lane, e.Schedule = j.Worker, j.Lane, j.Schedule
}

func (m *machine) news(session uint64) {
	m.batch.out.News = append(m.batch.out.News, SessionID(session))
}

func (m *machine) freed(session uint64, lane uint32) {
	ref := LaneRef{SessionID(session), lane}
	list := m.batch.out.Freed
	for i := len(list) - 1; i >= 0 && i >= len(list)-64; i-- {
		if list[i] == ref {
			return
		}
	}
	m.batch.out.Freed = append(list, ref)
}

func (m *machine) reoffer(session uint64) {
	list := m.batch.out.Reoffer
	if m.batch.handsOut && (len(list) == 0 || list[len(list)-1] != SessionID(session)) {
		m.batch.out.Reoffer = append(m.batch.out.Reoffer, SessionID(session))
	}
}

// readyJob became pending, or stands as the head of its coordinator.
type readyJob struct {
	id    uint64
	known bool // kind is set
	kind  readyKind
}

// noteReady is told of the job if the caller has it.
func (m *machine) noteReady(id uint64, j *logv1.Job) {
	if !m.batch.handsOut {
		return
	}
	r := readyJob{id: id}
	if j != nil {
		r.known, r.kind = true, readyKindOf(j)
	}
	m.batch.ready = append(m.batch.ready, r)
}

// gatherReady turns the jobs that became pending and still may be claimed into counts, in the order in which each kind first appeared.
func (m *machine) gatherReady() {
	if !m.batch.handsOut || len(m.batch.ready) == 0 && len(m.batch.room) == 0 {
		return
	}
	var kinds kindFinder
	var seen idFilter
	byKind := m.KindsMatter()
	for i, r := range m.batch.ready {
		if !m.board.Admits(JobID(r.id)) || seen.again(m.batch.ready, i) { // what stands is pending
			continue
		}
		if !r.known || m.batch.reshaped {
			rec, _ := m.jobs.FindActive(r.id)
			r.kind = readyKindOf(rec.Job)
		}
		k := r.kind
		if !byKind {
			k.kind = ""
		}
		at, known := kinds.find(m.batch.counted, k)
		if !known {
			if m.gated(k.queue, k.user) {
				continue
			}
			kinds.add(k, len(m.batch.counted), len(m.batch.ready)-i)
			m.batch.counted = append(m.batch.counted, k.ready(0))
		}
		m.batch.counted[at].Count++
	}
	m.batch.out.Ready = append(m.batch.out.Ready, m.batch.counted...)
	m.gatherRoom()
}

// readyKind is what the jobs that one entry of Ready counts have in common.
type readyKind struct {
	queue, user string
	memory      uint64
	needs       string
	kind        string
	affinity    string
}

func readyKindOf(j *logv1.Job) readyKind {
	return readyKind{queue: j.Queue, user: j.User, memory: ReservedBytes(j), needs: j.Limits.GetNeeds(), kind: j.Kind, affinity: affinityIn(j)}
}

func (k readyKind) ready(count int) Ready {
	return Ready{Queue: k.queue, User: k.user, Size: scheduler.SizeOf(k.memory), Kind: k.kind, Affinity: k.affinity,
		MemoryBytes: k.memory, Needs: k.needs, Count: count}
}

// fewKinds are searched one by one: for them a map costs more.
const fewKinds = 16

// kindFinder finds the entry of a kind: most jobs are of the kind of the one before them.
type kindFinder struct {
	last int
	more map[readyKind]int // those beyond fewKinds
}

// find returns where the entry of a kind stands, or will stand.
func (f *kindFinder) find(list []Ready, k readyKind) (at int, known bool) {
	is := func(i int) bool {
		r := &list[i]
		return r.User == k.user && r.Queue == k.queue && r.Kind == k.kind && r.Affinity == k.affinity && r.MemoryBytes == k.memory && r.Needs == k.needs
	}
	if f.last < len(list) && is(f.last) {
		return f.last, true
	}
	for at = range min(len(list), fewKinds) {
		if is(at) {
			f.last = at
			return at, true
		}
	}
	if at, known = f.more[k]; known {
		f.last = at
		return at, true
	}
	return len(list), false
}

// add a kind that stands there. left is how many more can come.
func (f *kindFinder) add(k readyKind, at, left int) {
	if f.last = at; at < fewKinds {
		return
	}
	if f.more == nil {
		f.more = make(map[readyKind]int, left)
	}
	f.more[k] = at
}

// idFilter tells jobs that come again. Most lists rise, and then it remembers nothing but the last.
type idFilter struct {
	highest uint64
	seen    map[uint64]bool // nil as long as they rise
}

// again reports whether the job at a position of the list stands before it too. It is asked in order, perhaps not for all.
func (f *idFilter) again(list []readyJob, at int) bool {
	id := list[at].id
	if f.seen == nil {
		if id > f.highest {
			f.highest = id
			return false
		}
		f.seen = make(map[uint64]bool, len(list))
		for _, r := range list[:at] {
			f.seen[r.id] = true
		}
	}
	if f.seen[id] {
		return true
	}
	f.seen[id] = true
	return false
}

// gatherRoom adds, for each queue with a limit, how many claims of it ended, if jobs wait there and it is open.
func (m *machine) gatherRoom() {
	at := map[string]int{}
	for _, queue := range m.batch.room {
		if q := m.queueLive[queue]; q == nil || q.closed || m.board.WaitingIn(queue) == 0 {
			continue
		}
		i, known := at[queue]
		if !known {
			i = len(m.batch.out.Ready)
			at[queue] = i
			m.batch.out.Ready = append(m.batch.out.Ready, Ready{Queue: queue, Any: true})
		}
		m.batch.out.Ready[i].Count++
	}
}

func (m *machine) KindsMatter() bool { return m.board.Scopes() > 0 }

func (m *machine) ScopesFor(queue, user, kind string) []*scheduler.Scope {
	return m.board.ScopesFor(queue, user, kind)
}

func (m *machine) Finders(r Ready) []*scheduler.Scope {
	return m.board.FindersOf(r.Queue, r.User, r.Size, r.Kind, r.Any)
}
