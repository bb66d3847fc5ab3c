package fsm

import (
	"math/bits"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const (
	powerOfTwo = logv1.Rounding_ROUNDING_UNSPECIFIED
	exact      = logv1.Rounding_ROUNDING_EXACT
	fourBits   = logv1.Rounding_ROUNDING_FOUR_BITS
)

// ReservedBytes returns the memory that a claim of the job reserves.
func ReservedBytes(j *logv1.Job) uint64 { return rounded(j.GetMemoryBytes(), j.GetRounding()) }

func rounded(bytes uint64, how logv1.Rounding) uint64 {
	switch how {
	case exact:
		return bytes
	case fourBits:
		shift := max(bits.Len64(bytes)-roundedBits, 0)
		return (bytes + 1<<shift - 1) >> shift << shift
	}
	return scheduler.SizeOf(bytes).Bytes()
}

// shape is what a job uses while it runs, in a form that can be a map key.
type shape struct {
	memory   uint64
	needs    string
	limits   string // a stored limited_by without its key
	affinity string
}

// askedShape is that of a job with these options, as it is stored, before the bounds apply.
func askedShape(memory uint64, l *logv1.Limits) shape {
	if l == nil {
		return shape{memory: memory}
	}
	limits, _, _ := strings.Cut(l.GetLimitedBy(), ":")
	return shape{memory, l.GetNeeds(), limits, l.GetAffinity()}
}

func shapeOf(j *logv1.Job) shape {
	s := askedShape(ReservedBytes(j), j.Limits)
	s.affinity = affinityIn(j)
	return s
}

func affinityIn(j *logv1.Job) string {
	if j.AffinityIgnored {
		return ""
	}
	return j.Limits.GetAffinity()
}

// isPlain reports whether a scheduler.Size says all about the shape.
func (s shape) isPlain() bool {
	return s.needs == "" && s.limits == "" && s.affinity == "" && s.memory&(s.memory-1) == 0
}

// uses parses the needs, which were checked when the job was enqueued or restored.
// Flow is left out: it takes nothing of a worker.
func (s shape) uses() scheduler.Shape {
	needs, _ := scheduler.ParseAmounts(s.needs)
	return scheduler.Shape{MemoryBytes: s.memory, Needs: needs}
}

// usesOf is what a job takes of its worker.
func usesOf(j *logv1.Job) scheduler.Shape {
	if j.MemoryBytes == 0 && j.Limits == nil {
		return scheduler.Shape{Resumes: j.Resume.GetResumes()}
	}
	needs, _ := scheduler.ParseAmounts(j.Limits.GetNeeds())
	return scheduler.Shape{MemoryBytes: ReservedBytes(j), Needs: needs, Resumes: j.Resume.GetResumes()}
}

func checkAmounts(field, text string, most int) *logv1.Refusal {
	if list, err := scheduler.ParseAmounts(text); err != nil || len(list) > most {
		return invalid(field, text, "at most "+decimal(int64(most))+" counts by name, such as gpu=1,nic=2")
	}
	return nil
}

// chooseShape settles how a new job's memory is counted, and whether its affinity is.
func (m *machine) chooseShape(d *demand) (refusal *logv1.Refusal) {
	if d.shape.affinity != "" {
		if m.roomForShape(d.party, d.shape, 1) == nil {
			if d.shape.memory != rounded(d.shape.memory, powerOfTwo) {
				d.rounding = exact
			}
			return nil
		}
		d.shape.affinity, d.affinityIgnored = "", true
	}
	d.rounding, refusal = m.chooseRounding(d.party, d.shape)
	return refusal
}

// stored is the shape that the job of a checked demand will have.
func (d *demand) stored() shape {
	s := d.shape
	s.memory = rounded(s.memory, d.rounding)
	return s
}

// chooseRounding returns the most precise way to count a new job's memory that the bounds allow. It
// never refuses a job without needs or limits.
func (m *machine) chooseRounding(who party, asked shape) (logv1.Rounding, *logv1.Refusal) {
	if asked.isPlain() {
		return powerOfTwo, nil
	}
	var refusal *logv1.Refusal
	for _, how := range [...]logv1.Rounding{exact, fourBits, powerOfTwo} {
		slack := int64(shapeSlack)
		if how == exact {
			slack = 1
		}
		bytes := rounded(asked.memory, how)
		if refusal = m.roomForShape(who, shape{bytes, asked.needs, asked.limits, ""}, slack); refusal != nil {
			continue
		}
		if bytes == rounded(asked.memory, powerOfTwo) {
			return powerOfTwo, nil
		}
		return how, nil
	}
	return powerOfTwo, refusal
}

func (m *machine) roomForShape(who party, s shape, slack int64) *logv1.Refusal {
	if s.isPlain() {
		return nil
	}
	planned := who.plan.holdings()
	isNew := func(key heldShape) bool { return m.ledger.shapes[key]+planned.shapes[key] == 0 }
	if isNew(heldShape{byUser, who.user, s}) {
		held := m.heldByUser(who.plan, who.user)
		if refusal := full("job_shapes_per_user", held[heldShapes], slack*exactUserShapes); refusal != nil {
			return refusal
		}
	}
	if !isNew(heldShape{byAll, "", s}) {
		return nil
	}
	used := m.ledger.allShapes + planned.allShapes
	if m.rules >= formatBounds && isKey(who.by) && used < min(slack, keyShapeSlack)*maxExactShapesOfAllKeys &&
		m.heldByKey(who.plan, who.by)[heldShapes] < slack*exactUserShapes {
		return nil
	}
	return firstOf(full(limitShapes, used, slack*exactClusterShapes), m.checkReserve(who, limitShapes, used, 1, maxShapes))
}

// countExactly runs when the state reaches rules 8. Waiting jobs then stop being rounded up to a
// power of two, as far as the bounds allow. A live claim releases what it reserved.
func (m *machine) countExactly() {
	var ids []uint64
	m.jobs.Scan(false, false, func(id uint64, r *jobRec) bool {
		if j := r.Job; j.State != running && ReservedBytes(j) != j.MemoryBytes {
			ids = append(ids, id)
		}
		return true
	})
	for _, id := range ids {
		old, _ := m.jobs.FindActive(id)
		rec := old.Edit()
		j := rec.Job
		j.Rounding, _ = m.chooseRounding(party{user: j.User, hasUser: true}, shape{memory: j.MemoryBytes})
		m.ledger.countShape(j.User, j.By, shapeOf(j), 1)
		if j.State == pending {
			m.board.Remove(JobID(id))
			m.board.Add(boardJob(j))
			m.batch.out.Rescan = true
		}
		m.put(old, rec)
	}
}
