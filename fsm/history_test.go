package fsm_test

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// dice is a generator of numbers that is the same on every architecture and Go version (splitmix64).
type dice struct{ state uint64 }

func (d *dice) next() uint64 {
	d.state += 0x9e3779b97f4a7c15
	z := d.state
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// below returns a number in [0, n); n must be positive.
func (d *dice) below(n int) int { return int(d.next() % uint64(n)) }

// one is true once in n.
func (d *dice) one(n int) bool { return d.below(n) == 0 }

func pick[T any](d *dice, list ...T) T { return list[d.below(len(list))] }

// history draws the batches of one random run. Which commands it draws, and how often, differs from run to run (swarm testing): a
// run without heartbeats sees leases end, a run without finishes sees full lanes. It learns session ids and fences from the answers.
type history struct {
	dice
	index      uint64
	wall, mono int64
	lead       uint64
	weights    []int
	total      int
	sessions   []*drawnSession
	jobs       int // ids up to this one are drawn
	nonce      uint64
	extremes   bool // draws values that the machine must refuse, too
	rules      uint32
	old        uint64 // batches up to this index are of former rules
	now        uint32 // rules of the batch that is being drawn
	draws      []func(*history) *logv1.Command
	ends       map[uint64]uint64 // of output, by fence, as the answers said
	clock      int64             // of the machine in the batch that is being drawn
	schedules  map[string]*drawnSchedule
	fired      *logv1.Command // the last fire
	leaps      bool           // the wall clock leaps by minutes
	signs      bool           // keys send commands
	keyDraws   bool           // drawsOfKeys are among the draws
	theme      theme
	themed     []func(*history) *logv1.Command
	opened     bool                    // the theme has had its first commands
	flavored   map[*logv1.Command]bool // commands that addFlow has seen; nil: no flow control
	hasLimits  bool
	controls   bool        // jobs are updated and deleted
	links      *drawnLinks // nil: no unique jobs, dependencies or batches
	noRepairs  bool        // a history with links has no retries, positions or callbacks
	resumes    bool        // jobs have checkpoints and children
}

type drawnSession struct {
	id     uint64
	name   string
	nonce  uint64
	lanes  []*logv1.Lane
	user   string
	fences []uint64
	number uint64
	lowest uint64
	sent   []*logv1.Command // numbered ones, for repeats
	by     string
	done   int // fences that work has finished
}

const historyLeaseMillis = 5_000

var (
	drawnQueues = []string{"default", "q", "r", "s"}
	drawnUsers  = []string{"A", "B", "C", "D"}
	drawnNames  = []string{"w", "v", "u"}
)

// newHistory is of the newest rules; some histories begin under former rules.
func newHistory(seed uint64) *history { return newHistoryOf(seed, fsm.Rules) }

// newHistoryOf rules draws what it drew before there were later ones: the lists of digests in testdata rest on that.
func newHistoryOf(seed uint64, rules uint32) *history {
	h := &history{dice: dice{seed}, wall: 1_700_000_000_000, mono: 1_000_000, lead: 1, rules: rules, draws: draws, ends: map[uint64]uint64{},
		schedules: map[string]*drawnSchedule{}}
	if h.one(3) {
		h.old = uint64(1 + h.below(60))
	}
	if rules >= 5 {
		h.draws = slices.Concat(draws, drawsOfSchedules, drawsOfIdentity)
		h.leaps = h.one(3)
	}
	if h.signs = rules >= 7 && h.one(2); h.signs {
		h.draws, h.keyDraws = append(h.draws, drawsOfKeys...), true
	}
	for i := range len(h.draws) {
		w := 0
		if i < alwaysDrawn || !h.one(3) {
			w = 1 + h.below(8)
		}
		h.weights = append(h.weights, w)
		h.total += w
	}
	h.addTheme(seed)
	h.controls, h.resumes = seed%5 < 2, seed%4 == 1
	if rules >= 8 && seed%3 == 0 {
		h.flavored = map[*logv1.Command]bool{}
	}
	if rules >= 8 && seed%7 < 2 {
		h.links = &drawnLinks{commands: map[*logv1.Command]bool{}}
	}
	return h
}

// alwaysDrawn kinds at the head of draws have a weight in every run.
const alwaysDrawn = 3

// draws are the kinds of commands. A draw may return nil: there is nothing sensible to do.
var draws = []func(*history) *logv1.Command{
	(*history).register, (*history).enqueue, (*history).claim,
	(*history).claim, (*history).finish, (*history).finish, (*history).finish, (*history).heartbeat, (*history).release,
	(*history).cancel, (*history).retry, (*history).setQueue, (*history).pauseQueue, (*history).deleteQueue, (*history).settings,
	(*history).drain, (*history).deregister, (*history).openSession, (*history).repeated, (*history).enqueue,
	(*history).output, (*history).output, (*history).output, (*history).cancelMany, (*history).retryMany, (*history).outputSettings,
}

// batch draws the next batch.
func (h *history) batch() *logv1.Batch {
	h.index += 1 + uint64(h.below(3))
	step := int64(pick(&h.dice, 0, 1, 10, 300, 500, 1000, 1700))
	h.mono += step
	h.wall += step
	switch h.below(60) {
	case 0:
		h.wall += int64(h.below(40_000))
	case 1:
		h.wall -= int64(h.below(5_000))
	case 2:
		h.lead, h.mono = h.next(), int64(h.below(1_000_000_000))
	}
	if h.leaps && h.one(15) {
		h.wall += int64(h.below(200_000))
	}
	switch h.now = h.rules; {
	case h.index <= h.old/2:
		h.now = 2
	case h.index <= h.old:
		h.now = min(5, h.rules)
	}
	h.clock = max(h.clock, h.wall)
	b := &logv1.Batch{Rules: h.now, NowMs: h.wall, MonotonicMs: h.mono, Leadership: h.lead}
	if h.index <= 3 {
		b.Commands = append(b.Commands, settingsCommand(&logv1.Settings{Limits: &logv1.Limits{
			LeaseMs: proto.Int64(historyLeaseMillis), HeartbeatMs: proto.Int64(1_000)}}))
	}
	usual := h.below(9)
	if h.is(ofRoom) || h.is(ofFailures) { // most of the usual commands undo what these need
		usual /= 4
	}
	for range usual {
		b.Commands = append(b.Commands, h.command())
	}
	b.Commands = slices.DeleteFunc(append(b.Commands, h.themedCommands()...), func(c *logv1.Command) bool { return c == nil })
	h.addFlow(b)
	h.addDependencies(b)
	h.addResume(b)
	if h.addControl(b); h.links != nil && h.noRepairs {
		b.Commands = slices.DeleteFunc(b.Commands, func(c *logv1.Command) bool { return c.GetRetry() != nil || c.GetRetryMany() != nil })
	}
	return b
}

func settingsCommand(s *logv1.Settings) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: s}}}
}

func (h *history) command() *logv1.Command {
	at := h.below(h.total)
	for i, w := range h.weights {
		if at -= w; at < 0 {
			if h.now < 5 && i >= len(draws) || h.now < 7 && h.keyDraws && i >= len(h.draws)-len(drawsOfKeys) { // it does not know them
				return nil
			}
			c := h.draws[i](h)
			h.sign(c)
			return c
		}
	}
	return nil
}

// observe learns from the answers, and from the events of jobs that schedules made.
func (h *history) observe(b *logv1.Batch, out fsm.Outcome) {
	for _, e := range out.Events {
		if e.Kind == fsm.JobEnqueued && h.rules >= 5 {
			h.jobs = max(h.jobs, int(e.Job))
		}
	}
	for i, res := range out.Results {
		h.observeSchedules(b.Commands[i], res)
		if c := b.Commands[i].GetSetClock(); c != nil && res.GetRefusal() == nil {
			h.clock = c.GetNowMs()
		}
		switch v := res.GetValue().(type) {
		case *logv1.Result_Session:
			h.observeSession(b.Commands[i], v.Session)
		case *logv1.Result_Enqueue:
			h.observeLinks(b.Commands[i], v.Enqueue)
			for _, o := range v.Enqueue.GetOutcomes() {
				h.jobs = max(h.jobs, int(o.GetJob()))
			}
		case *logv1.Result_Retry:
			h.jobs = max(h.jobs, int(v.Retry.GetJob()))
		case *logv1.Result_Many:
			for _, o := range v.Many.GetOutcomes() {
				h.jobs = max(h.jobs, int(o.GetNewJob()))
			}
		case *logv1.Result_Output:
			for k, s := range v.Output.GetStatuses() {
				h.ends[b.Commands[i].GetOutput().GetParts()[k].GetFence()] = s.GetEnd()
			}
		case *logv1.Result_Claim:
			h.observeClaim(b.Commands[i].GetClaim().GetSession(), v.Claim)
		case *logv1.Result_Finish:
			h.observeClaim(b.Commands[i].GetFinish().GetSession(), v.Finish.GetNext())
		}
	}
}

func (h *history) observeSession(c *logv1.Command, s *logv1.SessionResult) {
	for _, known := range h.sessions {
		if known.id == s.GetSession() {
			return
		}
	}
	d := &drawnSession{id: s.GetSession(), lowest: 1, by: c.GetBy()}
	if reg := c.GetRegister(); reg != nil {
		d.name, d.nonce, d.lanes, d.user = reg.GetName(), reg.GetNonce(), reg.GetLanes(), reg.GetUser()
	} else {
		d.name, d.nonce = c.GetOpenSession().GetName(), c.GetOpenSession().GetNonce()
	}
	h.sessions = append(h.sessions, d)
}

func (h *history) observeClaim(session uint64, c *logv1.ClaimResult) {
	if c.GetFence() == 0 {
		return
	}
	for _, s := range h.sessions {
		if s.id == session {
			s.fences = append(s.fences, c.GetFence())
		}
	}
}

// session draws one of the sessions, most often a young one.
func (h *history) session() *drawnSession {
	if len(h.sessions) == 0 {
		return nil
	}
	if n := len(h.sessions); n > 4 && !h.one(10) {
		return h.sessions[n-1-h.below(4)]
	}
	return pick(&h.dice, h.sessions...)
}

// fence draws one of the session's numbers, most often a young one, seldom somebody else's.
func (h *history) fence(s *drawnSession) uint64 {
	if h.one(30) || len(s.fences) == 0 {
		return 1<<40 + uint64(h.below(50))
	}
	if n := len(s.fences); n > 5 && !h.one(8) {
		return s.fences[n-1-h.below(5)]
	}
	return pick(&h.dice, s.fences...)
}

// numbered gives the command a number of the session, in two of three cases.
func (h *history) numbered(s *drawnSession, c *logv1.Command) *logv1.Command {
	if s == nil || h.one(3) {
		return c
	}
	s.number++
	if h.one(3) {
		s.lowest = s.number - min(uint64(h.below(4)), s.number-1)
	}
	c.Repeat = &logv1.Repeat{Session: s.id, Number: s.number, Lowest: s.lowest}
	s.sent = append(s.sent, c)
	return c
}

func (h *history) String() string {
	return fmt.Sprintf("%d sessions, %d jobs", len(h.sessions), h.jobs)
}

var drawsOfIdentity = []func(*history) *logv1.Command{(*history).setClock, (*history).nameCluster, (*history).forgetNode, (*history).setNode}

// setClock is most often what an operator does after a leader's clock was wrong: the time that follows is that of the command.
func (h *history) setClock() *logv1.Command {
	if !h.one(3) {
		return nil
	}
	now := h.clock - int64(h.below(60_000))
	switch h.below(6) {
	case 0:
		now = h.clock + int64(h.below(3))
	case 1:
		now = h.clock
	default:
		h.wall = now
	}
	return &logv1.Command{Op: &logv1.Command_SetClock{SetClock: &logv1.SetClock{NowMs: now}}}
}

func (h *history) nameCluster() *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_NameCluster{NameCluster: &logv1.NameCluster{
		Id: fmt.Sprint("id-", h.below(2)), Name: pick(&h.dice, "fairlane", "fairlane", "other", "")}}}
}

func (h *history) nodeID() string {
	return pick(&h.dice, "n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "")
}

func (h *history) forgetNode() *logv1.Command {
	if !h.one(4) {
		return nil
	}
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_ForgetNode{ForgetNode: &logv1.ForgetNode{Id: h.nodeID()}}})
}

func (h *history) setNode() *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SetNode{SetNode: &logv1.SetNode{Id: h.nodeID(), RaftAddress: fmt.Sprint("a:", h.below(9)), Rules: h.now}}}
}

// offset draws where output goes on: most often at its end, else before it (a repeat) or beyond (a gap).
func (h *history) offset(fence uint64) uint64 {
	end := h.ends[fence]
	switch h.below(10) {
	case 0:
		return uint64(h.below(int(end) + 1))
	case 1:
		return end + uint64(h.below(3))
	}
	return end
}

// data draws a piece of output: most often a few bytes, seldom enough for chunks.
func (h *history) data() []byte {
	n := h.below(30)
	switch h.below(20) {
	case 0:
		n = h.below(10_000)
	case 1:
		n = 60_000 + h.below(90_000)
	}
	out := make([]byte, n)
	for i := range out {
		out[i] = byte('a' + h.below(26))
	}
	return out
}

func (h *history) output() *logv1.Command {
	s := h.session()
	if s == nil {
		return nil
	}
	o := &logv1.Output{Session: s.id}
	for range 1 + h.below(3) {
		p := &logv1.OutputPart{Fence: h.fence(s)}
		p.Offset = h.offset(p.Fence)
		if !h.one(5) {
			p.Data = h.data()
		}
		if h.one(3) {
			p.Progress = &logv1.Progress{Ppm: uint32(h.below(1_000_010)), Message: pick(&h.dice, "", "half", "done")}
		}
		o.Parts = append(o.Parts, p)
	}
	return &logv1.Command{Op: &logv1.Command_Output{Output: o}}
}

func (h *history) many() (jobs []uint64) {
	for range h.below(6) {
		jobs = append(jobs, h.job())
	}
	return jobs
}

func (h *history) cancelMany() *logv1.Command {
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_CancelMany{CancelMany: &logv1.CancelMany{Jobs: h.many()}}})
}

func (h *history) retryMany() *logv1.Command {
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: h.many()}}})
}

func (h *history) outputSettings() *logv1.Command {
	return settingsCommand(&logv1.Settings{MaxOutputBytes: proto.Int64(pick[int64](&h.dice, 0, 10, 1_000, 5_000, 40_000, 200_000, 1<<20))})
}
