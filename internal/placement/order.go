package placement

// order ranks lanes. It does not depend on the job, so that lanes can be kept sorted.
type order uint8

const (
	// spread shares the jobs between lanes that fit equally well.
	spread order = iota
	// consolidate fills the oldest of them first, so that an autoscaler can stop the others.
	consolidate
	orders
)

// before reports whether lane a gets a job that both lanes can take.
//
// Resources have different units, so they are compared one by one and never added. The one with the
// smallest declared count comes first: one of 8 GPUs matters more than one of 64,000 millicores.
func (o order) before(a, b *lane) bool {
	if len(a.Resources) != len(b.Resources) {
		return len(a.Resources) < len(b.Resources)
	}
	for i, free := range a.Resources {
		if other := b.Resources[i]; free.Count != other.Count {
			return free.Count < other.Count
		}
	}
	if a.FreeBytes != b.FreeBytes { // 0 without a budget
		return a.FreeBytes < b.FreeBytes
	}
	if o == consolidate && a.ref.Session != b.ref.Session {
		return a.ref.Session < b.ref.Session
	}
	if loadA, loadB := a.Running*b.Slots, b.Running*a.Slots; loadA != loadB {
		return loadA < loadB
	}
	return a.age < b.age
}
