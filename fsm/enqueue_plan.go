package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// plan is what the jobs of an all-or-nothing command before this one would add. nil is the empty plan.
type plan struct {
	jobs, bytes   int64
	queues, users []string
	keys          map[string][]byte // job hashes by idempotency key
	held          *ledger           // also with the users' unfinished jobs, and with only the shapes that are new
	byQueue       holdings
	limited       plannedGates
	uniques       map[uniqueID]keyHolder
	positions     *positions
}

// job returns the planned job that will get this ID, or nil. Only a command with positions has any.
func (p *plan) job(id uint64) *logv1.Job {
	if p == nil || p.positions == nil {
		return nil
	}
	return p.positions.planned[id]
}

// plannedGates are the gates and backlogs of a plan that the machine does not have.
type plannedGates struct {
	gates map[gateID]bool
	keys  map[gateID]int64 // by limit and user
	keyUse
}

func (p *plan) keyUse() plannedGates {
	if p == nil {
		return plannedGates{}
	}
	return p.limited
}

func (p *plan) hasGate(id gateID) bool { return p.keyUse().gates[id] }

// addGates adds the gates and the backlog of an admitted job, beside those that the machine holds.
func (p *plan) addGates(held keyUse, d *demand) {
	if d.shape.limits == "" {
		return
	}
	if p.limited.gates == nil {
		p.limited = plannedGates{map[gateID]bool{}, map[gateID]int64{}, newKeyUse()}
	}
	for _, id := range d.gates {
		p.limited.gates[id] = true
		p.limited.keys[gateID{Limit: id.Limit, User: id.User}]++
	}
	if b, keyed := d.backlog(); keyed && held.jobs[b] == 0 {
		p.limited.count(b, 1)
	}
}

type plannedKey struct {
	id   string
	hash []byte
}

// planned is how much a plan holds.
type planned struct{ jobs, bytes, queues, users, keys int64 }

func (p *plan) numbers() planned {
	if p == nil {
		return planned{}
	}
	return planned{p.jobs, p.bytes, int64(len(p.queues)), int64(len(p.users)), int64(len(p.keys))}
}

func (p *plan) hasQueue(name string) bool { return p != nil && slices.Contains(p.queues, name) }

func (p *plan) hasUser(name string) bool { return p != nil && slices.Contains(p.users, name) }

// hashOfKey is that of the job that has the key; nil: none has.
func (p *plan) hashOfKey(id string) []byte {
	if p != nil {
		return p.keys[id]
	}
	return nil
}

// nothingPlanned must not be changed.
var nothingPlanned ledger

func (p *plan) holdings() *ledger {
	if p == nil {
		return &nothingPlanned
	}
	return p.held
}

func (p *plan) inQueue(name string) holding {
	if p == nil {
		return holding{}
	}
	return p.byQueue.get(name)
}

// add a job that was admitted beside what the machine holds; the key counts if there is one.
func (p *plan) add(held *ledger, d *demand, size int64, key plannedKey) {
	p.jobs++
	p.bytes += size
	if d.adds[heldQueues] > 0 {
		p.queues = append(p.queues, d.queue)
	}
	adds := d.adds
	if adds[heldUsers] > 0 {
		p.users = append(p.users, d.user)
	}
	if !d.introduces() {
		adds[heldUsers] = 0
	}
	p.addKey(key)
	p.held.charge(d.user, d.by, &adds, 1)
	p.byQueue.add(d.queue, &adds, 1)
	p.addShape(held, d)
}

func (p *plan) addShape(held *ledger, d *demand) {
	s := d.stored()
	if s.isPlain() {
		return
	}
	for _, key := range holdersOf(d.user, d.by, s) {
		if held.shapes[key] == 0 {
			p.held.countHeldShape(key, 1)
		}
	}
}

func (p *plan) addKey(key plannedKey) {
	if key.id == "" {
		return
	}
	if p.keys == nil {
		p.keys = map[string][]byte{}
	}
	p.keys[key.id] = key.hash
}

// addDuplicate is add for a job whose unique key is held.
func (p *plan) addDuplicate(size int64, key plannedKey, demands ...*demand) {
	p.bytes += size
	p.addKey(key)
	for _, d := range demands {
		p.held.charge(d.user, d.by, &d.adds, 1)
		p.byQueue.add(d.queue, &d.adds, 1)
	}
}

func (p *plan) holderOf(key uniqueID) (h keyHolder, planned bool) {
	if p != nil {
		h, planned = p.uniques[key]
	}
	return h, planned
}

func (p *plan) hold(key uniqueID, h keyHolder) {
	if p.uniques == nil {
		p.uniques = map[uniqueID]keyHolder{}
	}
	p.uniques[key] = h
}

// uncheckedBytes is the most that an enqueue adds to the state beyond what admit checks: a step, and
// perhaps follow-ups. A plan must count it, or a later job could pass the plan and then be refused.
func uncheckedBytes(n *logv1.NewJob, by string, rules uint32) int64 {
	stepBytes := int64(plannedStepBytes)
	if rules >= formatBounds {
		stepBytes += plannedPriorityBytes
	}
	followUps := int64(len(n.GetLimits().GetAfter()))
	if rules < RepairRules {
		followUps = min(followUps, 1)
	}
	return stepBytes + int64(len(by)) + followUps*followUpBytes
}
