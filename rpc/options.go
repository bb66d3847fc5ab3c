package rpc

import (
	"maps"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Options and settings are validated by the table in internal/options, so a new option needs no
// change here.

// ownOptions checks the options of a scope that are fields of m itself, not of its nested messages.
func (f *fields) ownOptions(at string, scope options.Scope, m proto.Message) {
	in := m.ProtoReflect()
	if !in.IsValid() {
		return
	}
	all, message := options.In(scope), in.Descriptor()
	for i := range all {
		o := &all[i]
		if field := o.Descriptor(); field.ContainingMessage() == message && in.Has(field) {
			if value := in.Get(field); !inBounds(o, value) {
				f.option(at+"."+o.PathText(), o, value)
			}
		}
	}
}

// nestedOptions checks the JobLimits and JobOptions of a scope's message.
func (f *fields) nestedOptions(at string, scope options.Scope, m convert.WithOptions) {
	l, more := m.GetLimits(), m.GetOptions()
	if l == nil && more == nil {
		return
	}
	f.ownOptions(at, scope, l)
	f.ownOptions(at, scope, more)
	if l != nil && l.LeaseMs != nil && l.HeartbeatMs != nil && l.GetLeaseMs() < 3*l.GetHeartbeatMs() {
		f.wrong(at+".limits.lease_ms", decimal(l.GetLeaseMs()), "specify at least three heartbeat intervals, "+decimal(3*l.GetHeartbeatMs())+" ms")
	}
	if more != nil {
		f.inScope(at+".options", scope, more)
	}
	if entries := more.GetLimitedBy(); len(entries) > 0 && (scope != options.Queue || !slices.Equal(entries, []string{""})) {
		f.limitedBy(at+".options.limited_by", entries)
	}
}

// inScope refuses options that would otherwise be ignored: those of a later version, and those that
// have no meaning in this scope.
func (f *fields) inScope(at string, scope options.Scope, m *v1.JobOptions) {
	f.check(len(m.ProtoReflect().GetUnknown()) == 0, at, "using an option that this node does not support", "omit the option, or upgrade the cluster")
	for field := range m.ProtoReflect().Range {
		// These two connect the jobs of a request, so users reach them through chains and on_finish.
		links := scope == options.Job && (field.Name() == "after_positions" || field.Name() == "callback")
		if _, known := options.Find(scope, func(o options.Option) bool { return o.Descriptor() == field }); !known && !links {
			f.wrong(at+"."+string(field.Name()), "set", "omit it here; docs/options.md lists where it applies")
		}
	}
}

// inBounds is a shortcut for valid numbers that builds no field name.
func inBounds(o *options.Option, value protoreflect.Value) bool {
	switch o.Unit {
	case options.Count, options.Duration, options.Time, options.Size:
		n := options.Int(value)
		return n >= o.Min && n <= o.Max || o.Unlimited && n == -1
	}
	return false
}

func (f *fields) option(field string, o *options.Option, value protoreflect.Value) {
	switch o.Unit {
	case options.Count, options.Duration, options.Time, options.Size:
		f.between(field, options.Int(value), o.Min, o.Max, unitText(o))
	case options.Word:
		values, names := o.Descriptor().Enum().Values(), map[int32]string{}
		for i := range values.Len() {
			names[int32(values.Get(i).Number())] = string(values.Get(i).Name())
		}
		f.enum(field, int32(value.Enum()), names)
		f.check(options.Int(value) >= o.Min, field, names[0], "specify one of "+enumNames(names))
	case options.Text:
		f.text(field, value.String(), int(o.Max))
	case options.Name:
		f.longName(field, value.String())
	case options.Amounts:
		f.amounts(field, options.Counts(value), int(o.Max))
	case options.JobID:
		f.requiredID(field, value.Uint())
	case options.JobIDs:
		f.check(int64(value.List().Len()) <= o.Max, field, strconv.Itoa(value.List().Len())+" jobs", "specify at most "+decimal(o.Max)+", or use a batch")
		for i := 0; i < value.List().Len() && f.err == nil; i++ {
			f.requiredID(field, value.List().Get(i).Uint())
		}
	}
}

// amounts checks counted resources: a job's needs, or a worker's resources.
func (f *fields) amounts(field string, counts map[string]uint32, most int) {
	f.atMost(field, len(counts), most, "resources", "")
	if f.err != nil {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		switch {
		case name == "memory":
			f.wrong(field, `using the name "memory"`, "specify memory in memory_bytes; it is not a counted resource")
		case len(name) > scheduler.MaxNameBytes:
			f.tooLarge(field+": a name", len(name), scheduler.MaxNameBytes)
		case !scheduler.ValidName(name):
			f.wrong(field, "using the name "+strconv.Quote(name), "specify a name of 1 to "+decimal(scheduler.MaxNameBytes)+" characters from A-Z, a-z, 0-9 and _")
		case counts[name] < 1 || counts[name] > math.MaxInt32:
			f.wrong(field+"."+name, decimal(int64(counts[name])), "specify 1 to "+decimal(math.MaxInt32)+", or omit the resource")
		}
	}
}

// unitText ends the advice about a number that is out of bounds.
func unitText(o *options.Option) string {
	unit := map[options.Unit]string{options.Count: o.Of, options.Duration: "ms", options.Time: "ms since 1970", options.Size: "bytes"}[o.Unit]
	switch {
	case o.Zero != "":
		return unit + " (0 means " + o.Zero + ")"
	case o.Unlimited:
		return unit + " (or -1 for unlimited)"
	}
	return unit
}
