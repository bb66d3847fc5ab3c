package convert

import (
	"regexp"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// maxTracestateEntries is the limit in W3C Trace Context.
const maxTracestateEntries = 32

var (
	// A version after 00 may append fields.
	traceparentForm = regexp.MustCompile(`^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(-[!-~]*)?$`)
	// A value is printable ASCII without "=". It has no comma either, which separates the entries.
	tracestateEntryForm = regexp.MustCompile(`^[a-z0-9][a-z0-9_*/@-]*=[ -<>-~]+$`)
)

// traceContextFrom returns the valid part of a trace context, or nil. It rejects nothing: the
// values often come from the headers of somebody else's request, and must not fail an enqueue.
func traceContextFrom(t *v1.TraceContext) *logv1.TraceContext {
	parent := strings.TrimSpace(t.GetTraceparent())
	if parent == "" || len(parent) > fsm.MaxTraceBytes {
		return nil
	}
	m := traceparentForm.FindStringSubmatch(parent)
	if m == nil {
		return nil
	}
	version, traceID, parentID, more := m[1], m[2], m[3], m[4]
	if version == "ff" || version == "00" && more != "" || strings.Trim(traceID, "0") == "" || strings.Trim(parentID, "0") == "" {
		return nil
	}
	return &logv1.TraceContext{Traceparent: parent, Tracestate: keptTracestate(t.GetTracestate())}
}

// keptTracestate returns the valid entries that fit the limits. The newest entries come first.
func keptTracestate(state string) string {
	var kept []string
	size := 0
	for entry := range strings.SplitSeq(state, ",") {
		entry = strings.Trim(entry, " \t")
		if entry == "" || size+len(entry) > fsm.MaxTraceBytes || !tracestateEntryForm.MatchString(entry) {
			continue
		}
		kept, size = append(kept, entry), size+len(entry)+len(",")
		if len(kept) == maxTracestateEntries {
			break
		}
	}
	return strings.Join(kept, ",")
}

func traceContextAnswer(t *logv1.TraceContext) *v1.TraceContext {
	if t == nil {
		return nil
	}
	return &v1.TraceContext{Traceparent: t.GetTraceparent(), Tracestate: t.GetTracestate()}
}
