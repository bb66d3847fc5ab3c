package rpc

import (
	"math"
	"net"
	"strconv"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Limits of requests beside those of package fsm, which bound what is stored.
const (
	maxIDDigits   = 20
	maxLanesBytes = 64 << 10
	maxWaitMs     = 60_000
	maxPage       = 1000
	usualPage     = 100 // items of a list that is asked for without a limit
	// maxSearchBytes of the text that a search looks for in errors.
	maxSearchBytes = 256
	// maxShownInstances of one schedule.
	maxShownInstances = 100
)

// fields collects the first thing that is wrong with a request. Checks after the first failure do nothing, so a
// validation reads as a list.
type fields struct{ err *connect.Error }

// result as an error, nil when all was well.
func (f *fields) result() error {
	if f.err == nil {
		return nil
	}
	return f.err
}

func (f *fields) wrong(field, value, want string) {
	if f.err == nil {
		f.err = rpcerr.New(rpcerr.InvalidArgument, "field", field, "value", value, "want", want)
	}
}

func (f *fields) tooLarge(field string, bytes, most int) {
	if f.err == nil {
		f.err = rpcerr.New(rpcerr.TooLarge, "field", field, "value", strconv.Itoa(bytes), "most", strconv.Itoa(most))
	}
}

// check is for rules between fields.
func (f *fields) check(ok bool, field, value, want string) {
	if !ok {
		f.wrong(field, value, want)
	}
}

// atMost so many things in a list; in says what the list belongs to, if that is not clear.
func (f *fields) atMost(field string, n, most int, things, in string) {
	if n > most {
		f.wrong(field, strconv.Itoa(n)+" "+things, "specify at most "+strconv.Itoa(most)+in)
	}
}

// requiredID of a job or session.
func (f *fields) requiredID(field string, id uint64) {
	f.check(id != 0, field, "missing", "specify the ID that an earlier response returned")
}

func (f *fields) nonce(field string, nonce uint64) {
	f.check(nonce != 0, field, "missing", "specify a random 64-bit number, generated once when the process starts, so that a retry finds the same session")
}

// text: valid UTF-8 (the decoders see to that), bounded, without NUL.
func (f *fields) text(field, value string, most int) {
	if len(value) > most {
		f.tooLarge(field, len(value), most)
	}
	if i := strings.IndexByte(value, 0); i >= 0 {
		f.wrong(field, "text with a NUL byte at offset "+strconv.Itoa(i), "remove the NUL bytes")
	}
}

func (f *fields) requiredText(field, value string, most int, why string) {
	if value == "" { // not check: it would build the sentence for every job
		f.wrong(field, "missing", why+"; specify 1 to "+strconv.Itoa(most)+" bytes of UTF-8")
	}
	f.text(field, value, most)
}

// queue name; empty is allowed.
func (f *fields) queue(field, value string) {
	if value == "" || scheduler.ValidQueueName(value) {
		return
	}
	if len(value) > scheduler.MaxNameBytes {
		f.tooLarge(field, len(value), scheduler.MaxNameBytes)
		return
	}
	f.wrong(field, strconv.Quote(value), "specify a name of 1 to "+strconv.Itoa(scheduler.MaxNameBytes)+
		" characters from A-Z, a-z, 0-9 and _ - . that neither starts nor ends with a hyphen or dot")
}

func (f *fields) requiredQueue(field, value string) {
	f.check(value != "", field, "missing", "specify the name of the queue")
	f.queue(field, value)
}

// longName of a schedule, a coordinator or a group; empty is allowed.
func (f *fields) longName(field, value string) {
	if len(value) > fsm.MaxScheduleNameBytes {
		f.tooLarge(field, len(value), fsm.MaxScheduleNameBytes)
		return
	}
	for i := range len(value) {
		if strings.IndexByte(fsm.ScheduleNameChars, value[i]) < 0 {
			f.wrong(field, strconv.Quote(value), "specify a name of 1 to "+strconv.Itoa(fsm.MaxScheduleNameBytes)+" characters from A-Z, a-z, 0-9 and _ - . /; "+
				strconv.Quote(runeAt(value, i))+" at byte "+strconv.Itoa(i)+" is not allowed")
			return
		}
	}
}

// runeAt is the character that begins at a byte.
func runeAt(value string, i int) string {
	_, size := utf8.DecodeRuneInString(value[i:])
	return value[i : i+size]
}

func (f *fields) requiredLongName(field, value, what string) {
	f.check(value != "", field, "missing", "specify the name of the "+what)
	f.longName(field, value)
}

// between checks a number with inclusive bounds; unit is the last word of the advice.
func (f *fields) between(field string, value, least, most int64, unit string) {
	if value >= least && value <= most {
		return
	}
	want := "specify " + decimal(least) + " to " + decimal(most) + " " + unit
	switch most { // numbers that nobody could read
	case math.MaxInt64:
		want = "specify " + decimal(least) + " or more " + unit
	case fsm.MaxDurationMs:
		want = "specify at least " + decimal(least) + " " + unit + ", and at most ten years"
	case fsm.MaxInstantMs:
		want = "specify " + unit + ", up to the year 9999"
	}
	f.wrong(field, decimal(value), want)
}

// page checks the limit of a list.
func (f *fields) page(limit int32, things string) {
	f.between("limit", int64(limit), 0, maxPage, things+" (0 means "+strconv.Itoa(usualPage)+")")
}

// optional checks that a field is unset, or from 0 to most.
func (f *fields) optional(field string, value *int64, most int64, unit string) {
	if value != nil {
		f.between(field, *value, 0, most, unit)
	}
}

// enum checks that a number has a name; the names are what protobuf generated.
func (f *fields) enum(field string, value int32, names map[int32]string) {
	if _, known := names[value]; !known {
		f.wrong(field, strconv.Itoa(int(value)), "specify one of "+enumNames(names))
	}
}

// enumNames lists the names that mean something, by number.
func enumNames(names map[int32]string) string {
	var out []string
	for i := int32(1); int(i) < len(names); i++ {
		out = append(out, names[i])
	}
	return strings.Join(out, ", ")
}

// payload of one job or result.
func (f *fields) bytes(field string, length, most int) {
	if length > most {
		f.tooLarge(field, length, most)
	}
}

func (f *fields) jsonPayload(field, text string) {
	f.bytes(field, len(text), fsm.MaxPayloadBytes)
	if f.err == nil && !codec.ValidJSON(text) {
		f.wrong(field, strconv.Quote(text), `specify JSON text as a string, such as "{\"a\":1}", or put other bytes in the data field`)
	}
}

// goodJob tells whether newJob finds nothing. It makes no names of fields, which would be a third of all that a call allocates.
func goodJob(job *v1.NewJob) bool {
	var f fields
	f.newJob("", job)
	return f.err == nil
}

func (f *fields) newJob(at string, job *v1.NewJob) {
	f.requiredText(at+".kind", job.GetKind(), fsm.MaxTextBytes, "it selects the handler that runs the job")
	f.jobFields(at, job)
}

// jobFields checks what may be left out of a new job. The fields of NewJob itself are read directly
// rather than through the option table, because every enqueue passes here.
func (f *fields) jobFields(at string, job *v1.NewJob) {
	f.queue(at+".queue", job.GetQueue())
	f.text(at+".user", job.GetUser(), fsm.MaxTextBytes)
	switch payload := job.GetPayload().(type) {
	case *v1.NewJob_Data:
		f.bytes(at+".data", len(payload.Data), fsm.MaxPayloadBytes)
	case *v1.NewJob_Json:
		f.jsonPayload(at+".json", payload.Json)
	}
	f.check(job.GetMemoryBytes() <= fsm.MaxMemoryBytes, at+".memory_bytes", strconv.FormatUint(job.GetMemoryBytes(), 10), "specify at most 2^62 bytes")
	f.between(at+".delay_ms", job.GetDelayMs(), 0, fsm.MaxDurationMs, "ms")
	f.between(at+".run_at_ms", job.GetRunAtMs(), 0, fsm.MaxInstantMs, "ms since 1970")
	f.check(job.GetDelayMs() == 0 || job.GetRunAtMs() == 0, at+".run_at_ms", "set together with delay_ms", "specify only one of them")
	f.text(at+".idempotency_key", job.GetIdempotencyKey(), fsm.MaxKeyBytes)
	f.nestedOptions(at, options.Job, job)
	if affinity := job.GetAffinity(); affinity != "" {
		f.text(at+".affinity", affinity, fsm.MaxTextBytes)
		f.check(job.GetOptions().GetAffinity() == "", at+".affinity", "set together with options.affinity", "specify only one of them")
	}
	f.labels(at+".labels", job.GetLabels())
	f.longName(at+".coordinator", job.GetCoordinator())
}

func (f *fields) labels(at string, labels map[string]string) {
	f.atMost(at, len(labels), fsm.MaxLabels, "labels", "")
	for key, value := range labels {
		f.check(key != "", at, "a label without a key", "every label needs a key")
		f.text(at+": a key", key, fsm.MaxTextBytes)
		f.text(at+": a value", value, fsm.MaxLabelBytes)
	}
}

// repeat numbers; a number without a session, or below the lowest open one, protects nothing.
func (f *fields) repeat(at string, r *v1.Repeat) {
	if goodNumbers(r.GetSession(), r.GetNumber(), r.GetLowest()) {
		return
	}
	f.numbers(at+".", r.GetSession(), r.GetNumber(), r.GetLowest())
}

// goodNumbers tells whether numbers finds nothing.
func goodNumbers(session, number, lowest uint64) bool {
	if number == 0 {
		return lowest == 0
	}
	return session != 0 && lowest <= number
}

func (f *fields) numbers(at string, session, number, lowest uint64) {
	if goodNumbers(session, number, lowest) {
		return
	}
	if number == 0 {
		f.check(lowest == 0, at+"number", "missing although lowest is set", "number the requests of a session from 1, or omit both fields for a request that needs no deduplication")
		return
	}
	f.check(session != 0, at+"session", "missing although number is set", "specify the session that OpenSession or Register returned")
	f.check(lowest <= number, at+"lowest", strconv.FormatUint(lowest, 10), "specify the lowest number that has not received a response, which cannot exceed this request's number, "+strconv.FormatUint(number, 10))
}

func (f *fields) filter(r *v1.JobFilter) {
	// A caller of a later version narrowed the filter in a way that this node would not see.
	f.check(len(r.ProtoReflect().GetUnknown()) == 0, "filter", "using a field that this node does not support", "omit the field, or upgrade the node")
	f.queue("filter.queue", r.GetQueue())
	f.text("filter.user", r.GetUser(), fsm.MaxTextBytes)
	f.text("filter.kind", r.GetKind(), fsm.MaxTextBytes)
	f.check(len(r.GetStates()) <= len(v1.JobState_name), "filter.states", strconv.Itoa(len(r.GetStates()))+" states", "list each state only once")
	for _, state := range r.GetStates() {
		f.enum("filter.states", int32(state), v1.JobState_name)
		f.check(state != v1.JobState_JOB_STATE_UNSPECIFIED, "filter.states", "JOB_STATE_UNSPECIFIED", "specify one of "+enumNames(v1.JobState_name))
	}
	f.labels("filter.labels", r.GetLabels())
	f.between("filter.enqueued_from_ms", r.GetEnqueuedFromMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means no limit)")
	f.between("filter.enqueued_before_ms", r.GetEnqueuedBeforeMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means no limit)")
	f.check(r.GetEnqueuedBeforeMs() == 0 || r.GetEnqueuedFromMs() < r.GetEnqueuedBeforeMs(), "filter.enqueued_before_ms",
		strconv.FormatInt(r.GetEnqueuedBeforeMs(), 10), "specify a time after enqueued_from_ms, "+strconv.FormatInt(r.GetEnqueuedFromMs(), 10))
	f.between("filter.finished_from_ms", r.GetFinishedFromMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means no limit)")
	f.between("filter.finished_before_ms", r.GetFinishedBeforeMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means no limit)")
	f.check(r.GetFinishedBeforeMs() == 0 || r.GetFinishedFromMs() < r.GetFinishedBeforeMs(), "filter.finished_before_ms",
		strconv.FormatInt(r.GetFinishedBeforeMs(), 10), "specify a time after finished_from_ms, "+strconv.FormatInt(r.GetFinishedFromMs(), 10))
	f.idPrefix("filter.id_prefix", r.GetIdPrefix())
	f.longName("filter.schedule", r.GetSchedule())
	f.text("filter.worker", r.GetWorker(), fsm.MaxTextBytes)
	f.atMost("filter.ids", len(r.GetIds()), maxPage, "IDs", "")
	f.text("filter.idempotency_key", r.GetIdempotencyKey(), fsm.MaxKeyBytes)
	f.text("filter.signal", r.GetSignal(), fsm.MaxCheckpointNameBytes)
	f.text("filter.error_contains", r.GetErrorContains(), maxSearchBytes)
}

// maxLooked checks the scan limit of a search.
func (f *fields) maxLooked(n int32) {
	f.between("max_looked", int64(n), 0, 1_000_000, "jobs (0 means 1000000)")
}

// idPrefix: the first digits of a job's id; empty is allowed.
func (f *fields) idPrefix(field, value string) {
	if len(value) > maxIDDigits {
		f.tooLarge(field, len(value), maxIDDigits)
		return
	}
	for i, c := range []byte(value) {
		f.check(c >= '0' && c <= '9' && (i > 0 || c != '0'), field, strconv.Quote(value), "specify the first 1 to 20 digits of a job ID, without a leading 0")
	}
}

// address as host:port that other nodes can dial.
func (f *fields) address(field, value string) {
	const longest = max(fsm.MaxAddressBytes, 253+len(":65535")) // any DNS name and port
	f.requiredText(field, value, longest, "other nodes connect to this address")
	host, port, err := net.SplitHostPort(value)
	number, portErr := strconv.ParseUint(port, 10, 16)
	f.check(err == nil && host != "" && portErr == nil && number != 0, field, strconv.Quote(value), "specify a host:port that other nodes can reach, for example 10.0.0.11:7171")
}

// schedule checks the values of a definition, of which any may be left out.
func (f *fields) schedule(at string, s *v1.Schedule) {
	if s == nil {
		return
	}
	f.longName(at+".name", s.GetName())
	f.text(at+".spec", s.GetSpec(), fsm.MaxSpecBytes)
	f.ownOptions(at, options.Schedule, s)
	f.check(s.GetEndMs() == 0 || s.GetStartMs() <= s.GetEndMs(), at+".end_ms", decimal(s.GetEndMs())+" ("+utcText(s.GetEndMs())+")",
		"specify a time that is not before start_ms, "+decimal(s.GetStartMs())+" ("+utcText(s.GetStartMs())+")")
	f.text(at+".job.kind", s.GetJob().GetKind(), fsm.MaxTextBytes)
	f.jobFields(at+".job", s.GetJob())
}

// template refuses what makes sense in one job only.
func (f *fields) template(at string, job *v1.NewJob) {
	f.check(job.GetDelayMs() == 0, at+".delay_ms", decimal(job.GetDelayMs()), "omit it: the schedule determines when its jobs run, and jitter_ms can delay them")
	f.check(job.GetRunAtMs() == 0, at+".run_at_ms", decimal(job.GetRunAtMs()), `omit it: the schedule determines when its jobs run, and "@at ..." runs once`)
	f.check(job.GetIdempotencyKey() == "", at+".idempotency_key", strconv.Quote(job.GetIdempotencyKey()), "omit it: each fire time already creates at most one job")
	f.check(!job.GetInsertFront(), at+".insert_front", "true", "omit it, and set a priority instead")
	f.inScope(at+".options", options.Schedule, job.GetOptions())
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }

// utcText is an instant in UTC.
func utcText(ms int64) string { return make(explain.Zones).Instant("UTC", ms) }

func number(n uint64) string { return strconv.FormatUint(n, 10) }
