package rpc

import (
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

var nameSeparators = strings.NewReplacer("_", "", "-", "")

// queueSetting finds a setting by any name that a flag, an SDK or the API gives it, so that clients
// can send their users' words unchanged.
func queueSetting(name string) (options.Option, bool) {
	plain := func(name string) string {
		return strings.TrimSuffix(strings.ToLower(nameSeparators.Replace(name)), "ms")
	}
	name = plain(name)
	return options.Find(options.Queue, func(o options.Option) bool {
		return name == plain(o.Name) || name == plain(o.Field) || name == plain(o.Flag)
	})
}

// unset checks the names of the settings that a request removes from a queue.
func (f *fields) unset(r *v1.SetQueueRequest) {
	f.atMost("unset", len(r.GetUnset()), len(options.In(options.Queue)), "names", "")
	for _, name := range r.GetUnset() {
		if f.text("unset", name, scheduler.MaxNameBytes); f.err != nil {
			return
		}
		o, known := queueSetting(name)
		if !known {
			f.wrong("unset", strconv.Quote(name), "specify a setting of a queue, such as retention or max_attempts; docs/options.md lists them")
			return
		}
		_, given := o.Get(r.GetSettings())
		f.check(!given, "unset", strconv.Quote(name), "either set or unset a setting, not both")
	}
}

// unsetFields returns the log's names of the settings that a valid request removes.
func unsetFields(r *v1.SetQueueRequest) (names []string) {
	for _, name := range r.GetUnset() {
		o, _ := queueSetting(name)
		names = append(names, o.Field)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
