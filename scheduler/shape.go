package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Amount is a count of a resource, such as two GPUs.
type Amount struct {
	Name  string
	Count int64
}

// FormatAmounts returns the canonical form of counts by name, for example "gpu=1,nic=2".
func FormatAmounts(counts map[string]uint32) string {
	parts := slices.Sorted(maps.Keys(counts))
	for i, name := range parts {
		parts[i] += "=" + strconv.FormatUint(uint64(counts[name]), 10)
	}
	return strings.Join(parts, ",")
}

// ParseAmounts reads the canonical form: rising valid names other than Memory, each with a count
// from 1 to 2147483647. The empty string has no amounts.
func ParseAmounts(text string) ([]Amount, error) {
	if text == "" {
		return nil, nil
	}
	var list []Amount
	for part := range strings.SplitSeq(text, ",") {
		name, digits, _ := strings.Cut(part, "=")
		count, err := strconv.ParseInt(digits, 10, 64)
		switch {
		case !ValidName(name) || name == Memory:
			return nil, fmt.Errorf("the resource name %s must be 1 to %d ASCII letters, digits or underscores, and not %q",
				quoted(name), MaxNameBytes, Memory)
		case err != nil || !isCanonical(digits) || count < 1 || count > math.MaxInt32:
			return nil, fmt.Errorf("the count of the resource %s must be from 1 to %d", name, math.MaxInt32)
		case len(list) > 0 && list[len(list)-1].Name >= name:
			return nil, fmt.Errorf("the resource %s is repeated or out of order", name)
		}
		list = append(list, Amount{Name: name, Count: count})
	}
	return list, nil
}

// CountOf returns the count of a resource in a list, or 0 if the list does not name it.
func CountOf(list []Amount, name string) int64 {
	for _, a := range list {
		if a.Name == name {
			return a.Count
		}
	}
	return 0
}

// Shape is what a job uses while it runs. It must not be changed once a Job refers to it.
type Shape struct {
	MemoryBytes uint64
	Needs       []Amount // sorted by name
	Flow        *Flow    // nil: it has no limit and no affinity
	Resumes     bool     // it uses checkpoints, so its worker must be able to resume it
}

// Uses returns the shape of a job, also if that is only its Size.
func (j *Job) Uses() Shape {
	if j.Shape != nil {
		return *j.Shape
	}
	return Shape{MemoryBytes: j.Size.Bytes()}
}

// compare is a total order of shapes.
func (s *Shape) compare(other *Shape) int {
	if s.MemoryBytes != other.MemoryBytes {
		return cmp.Compare(s.MemoryBytes, other.MemoryBytes)
	}
	if s.Resumes != other.Resumes {
		if s.Resumes {
			return 1
		}
		return -1
	}
	order := slices.CompareFunc(s.Needs, other.Needs, func(a, b Amount) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Count, b.Count))
	})
	if order != 0 || s.Flow == other.Flow {
		return order
	}
	a, b := cmp.Or(s.Flow, &noFlow), cmp.Or(other.Flow, &noFlow)
	return cmp.Or(slices.Compare(a.Limits[:], b.Limits[:]), strings.Compare(a.Affinity, b.Affinity))
}

var noFlow Flow

// Fits reports whether the offer has the memory, the resources and the ability for a job of this shape.
func (o *Offer) Fits(s *Shape) bool {
	return o.hasMemory(s.MemoryBytes) && (len(s.Needs) == 0 || o.hasResources(s.Needs)) && (!s.Resumes || !o.CannotResume)
}

func (o *Offer) hasMemory(bytes uint64) bool { return !o.Limited || bytes <= o.FreeBytes }

func (o *Offer) hasResources(needs []Amount) bool {
	return !o.Counted || !slices.ContainsFunc(needs, func(need Amount) bool {
		return need.Count > CountOf(o.Resources, need.Name)
	})
}
