package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

// DroppedOptions returns the warning about the fields that a debounced duplicate removed from its
// job, or "" if there are none. It does not name the job, because clients log each text only once.
func DroppedOptions(kind string, fields []string) string {
	if len(fields) == 0 {
		return ""
	}
	var names []string
	for _, option := range options.In(options.Job) {
		if slices.Contains(fields, option.Field) {
			names = append(names, option.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("a debounced duplicate of kind %q removed these options from the waiting job: %s. "+
		"A duplicate replaces all options, so repeat them in every enqueue", kind, strings.Join(names, ", "))
}
