package input

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Amounts are counted resources by name. As a flag it takes gpu=1 or gpu=1,nic=2, and can be repeated.
type Amounts map[string]uint32

// Set adds the amounts in text. Empty text adds none.
func (a Amounts) Set(text string) error {
	if text == "" {
		return nil
	}
	for pair := range strings.SplitSeq(text, ",") {
		name, number, _ := strings.Cut(strings.TrimSpace(pair), "=")
		count, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return fmt.Errorf("expected NAME=COUNT with a whole number from 1 to %d, such as gpu=1", math.MaxInt32)
		}
		if err := a.Add(name, count); err != nil {
			return err
		}
	}
	return nil
}

// Add checks one amount and adds it.
func (a Amounts) Add(name string, count int64) error {
	switch _, twice := a[name]; {
	case name == "memory":
		return fmt.Errorf("memory is not a counted resource; use the memory option, with a size such as 512MiB")
	case !scheduler.ValidName(name):
		return fmt.Errorf("%q is not a resource name; use 1 to %d letters, digits and underscores", name, scheduler.MaxNameBytes)
	case count < 1 || count > math.MaxInt32:
		return fmt.Errorf("the count of %s is %d; specify 1 to %d, or omit the resource", name, count, math.MaxInt32)
	case twice:
		return fmt.Errorf("%s is given twice; specify each resource once", name)
	}
	a[name] = uint32(count)
	return nil
}

// String returns the amounts as Set takes them, sorted by name.
func (a Amounts) String() string { return scheduler.FormatAmounts(a) }

// Type names the flag's argument in the help.
func (Amounts) Type() string { return "name=count" }
