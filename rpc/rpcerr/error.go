package rpcerr

import (
	"errors"
	"maps"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Domain of every ErrorInfo.
const Domain = "fairlane"

// ReasonHeader and CodeHeader of a response say which error it is, for callers that read no details. In gRPC, and at the
// end of a stream, they are trailing metadata.
const (
	ReasonHeader = "Fairlane-Reason"
	CodeHeader   = "Fairlane-Code"
)

const (
	// retryDelay is what RetryInfo says when nobody knows better.
	retryDelay = 200 * time.Millisecond
	// maxValueBytes of a value that a caller sent, as an error shows it.
	maxValueBytes = 160
	// maxWordsBytes of an explanation, which may hold such a value.
	maxWordsBytes = 1000
)

// New builds the error of a reason; values come in pairs of key and value and become its metadata.
func New(reason Reason, values ...string) *connect.Error {
	return After(reason, retryDelay, values...)
}

// After is New with the delay that RetryInfo gives, for reasons that have one.
func After(reason Reason, delay time.Duration, values ...string) *connect.Error {
	entry := entryOf[reason]
	metadata := make(map[string]string, len(values)/2+1)
	for i := 0; i+1 < len(values); i += 2 {
		metadata[values[i]] = shown(values[i], values[i+1])
	}
	err := connect.NewError(entry.Connect, errors.New(entry.sentence(metadata)))
	metadata["code"] = entry.Code
	addDetail(err, &errdetails.ErrorInfo{Reason: string(reason), Domain: Domain, Metadata: metadata})
	if entry.Retry {
		addDetail(err, &errdetails.RetryInfo{RetryDelay: durationpb.New(delay)})
	}
	label(err, reason, entry.Code)
	return err
}

// label an error with its headers.
func label(err *connect.Error, reason Reason, code string) {
	err.Meta()[ReasonHeader], err.Meta()[CodeHeader] = []string{string(reason)}, []string{code}
}

// Relayed is an error as this node passes it on. Connect drops the headers of one that another node sent, so it gets its
// own again.
func Relayed(err error) error {
	reason, metadata, known := ReasonOf(err)
	if !known || !connect.IsWireError(err) {
		return err
	}
	var received *connect.Error
	errors.As(err, &received)
	relayed := connect.NewError(received.Code(), errors.New(received.Message()))
	for _, detail := range received.Details() {
		relayed.AddDetail(detail)
	}
	label(relayed, reason, metadata["code"])
	return relayed
}

// addDetail marshals deterministically, so that equal errors are equal bytes.
func addDetail(err *connect.Error, detail proto.Message) {
	packed := new(anypb.Any)
	if anypb.MarshalFrom(packed, detail, proto.MarshalOptions{Deterministic: true}) != nil {
		return // only a message with invalid UTF-8 cannot be marshalled; the sentence still goes out
	}
	if d, e := connect.NewErrorDetail(packed); e == nil {
		err.AddDetail(d)
	}
}

// ReasonOf an error of this API, and its metadata. ok is false for errors that carry none, such as a broken connection.
func ReasonOf(err error) (reason Reason, metadata map[string]string, ok bool) {
	var connectErr *connect.Error
	if !errors.As(err, &connectErr) {
		return "", nil, false
	}
	for _, detail := range connectErr.Details() {
		value, err := detail.Value()
		if err != nil {
			continue
		}
		if info, isInfo := value.(*errdetails.ErrorInfo); isInfo && info.Domain == Domain {
			return Reason(info.Reason), info.Metadata, true
		}
	}
	return "", nil, false
}

// Refused is the error of a command that the machine refused. about are pairs that the request itself knows; the machine's
// own values win.
func Refused(refusal *logv1.Refusal, about ...string) *connect.Error {
	reason, values := translate(refusal, about)
	return New(reason, values...)
}

// RefusedBody is the same inside an answer; nil: nothing was refused.
func RefusedBody(refusal *logv1.Refusal, about ...string) *v1.ErrorBody {
	if refusal == nil {
		return nil
	}
	reason, values := translate(refusal, about)
	entry := entryOf[reason]
	metadata := make(map[string]string, len(values)/2)
	for i := 0; i+1 < len(values); i += 2 {
		metadata[values[i]] = shown(values[i], values[i+1])
	}
	return &v1.ErrorBody{Code: entry.Code, Reason: string(reason), Message: entry.sentence(metadata), Metadata: metadata}
}

// Body is an error of the table as answers carry it.
func Body(err error) *v1.ErrorBody {
	reason, metadata, ok := ReasonOf(err)
	var answer *connect.Error
	if !ok || !errors.As(err, &answer) {
		return &v1.ErrorBody{Code: entryOf[Internal].Code, Reason: string(Internal), Message: err.Error()}
	}
	metadata = maps.Clone(metadata)
	delete(metadata, "code") // it has a field of its own
	return &v1.ErrorBody{Code: entryOf[reason].Code, Reason: string(reason), Message: answer.Message(), Metadata: metadata}
}

// FromBody is the error of a call whose answer carries this one.
func FromBody(body *v1.ErrorBody) *connect.Error {
	if entryOf[Reason(body.GetReason())] == nil { // of a later version
		return connect.NewError(connect.CodeFailedPrecondition, errors.New(body.GetMessage()))
	}
	values := make([]string, 0, 2*len(body.GetMetadata()))
	for key, value := range body.GetMetadata() {
		values = append(values, key, value)
	}
	return New(Reason(body.GetReason()), values...)
}

// reasonOf a refusal. The log spells its reasons like this table, but for one.
func reasonOf(refusal logv1.Reason) Reason {
	if refusal == logv1.Reason_REASON_INVALID {
		return InvalidArgument
	}
	return Reason(strings.TrimPrefix(refusal.String(), "REASON_"))
}

// translate a refusal. A repeated request has the same values in about, so the answer stays equal.
func translate(refusal *logv1.Refusal, about []string) (Reason, []string) {
	reason := reasonOf(refusal.GetReason())
	if entryOf[reason] == nil {
		return Internal, append(about, "incident", "refusal "+strconv.Itoa(int(refusal.GetReason())))
	}
	values := about
	for _, param := range refusal.GetParams() {
		value := param.GetValue()
		if reason == InvalidArgument && param.GetKey() == "want" {
			value = "expected " + value // the machine gives a bound, the sentence needs a verb
		}
		switch key := param.GetKey(); {
		case reason == WrongState && key == "state":
			values = append(values, "is", stateWords(value))
		case reason == BatchClosed && key == "state":
			if is := stateWords(value); value == "cancelled" || value == "timed_out" {
				values = append(values, "is", is)
			} else {
				values = append(values, "is", "is complete")
			}
		case reason == UnknownLane && key == "lanes":
			if value += " lanes"; value == "1 lanes" {
				value = "1 lane"
			}
		case reason == OutsideKey:
			value = limitWords(key, value)
		}
		values = append(values, param.GetKey(), value)
	}
	return reason, append(values, capacityWords(reason, refusal)...)
}

// limitWords rewords two phrases of an OUTSIDE_KEY refusal for display. The machine's own text is
// replicated state and cannot change.
func limitWords(key, value string) string {
	if key == "value" && value == "every one" {
		return "unrestricted"
	}
	if slots, ok := strings.CutSuffix(value, " of all its workers together"); ok && key == "want" {
		return strings.TrimPrefix(slots, "at most ") + " across all its workers"
	}
	return value
}

// stateWords say after "job 7" what the machine says of its state.
func stateWords(state string) string {
	if next, again := strings.CutPrefix(state, "retried_as_"); again {
		return "was already retried as job " + next
	}
	if batch, kept := strings.CutPrefix(state, "kept_for_"); kept {
		return "is kept until its batch, job " + batch + ", has finished"
	}
	if newer, superseded := strings.CutPrefix(state, "superseded_by_"); superseded {
		return "was superseded by job " + newer + ", which has a newer payload for its unique key"
	}
	if batch, cancelled := strings.CutPrefix(state, "cancelled_batch_"); cancelled {
		return "is a member of the cancelled batch " + batch + ", which must be repaired first"
	}
	if parent, kept := strings.CutPrefix(state, "child_of_"); kept {
		return "is kept until its parent, job " + parent + ", has finished"
	}
	if parent, abandoned := strings.CutPrefix(state, "abandoned_by_"); abandoned {
		return "is a child of job " + parent + ", which was cancelled or restarted without its checkpoints"
	}
	switch state {
	case "suspended":
		return "is suspended, and only its signal or the end of its children resumes it"
	case "signal_timed_out":
		return "no longer accepts this signal, because its wait for it timed out"
	case "cancelled_on_purpose":
		return "was cancelled on purpose, so only a retry or repair that names it runs it again"
	case "deleted":
		return "did not succeed and has been deleted; a plain retry runs the jobs after it without it"
	case "member_deleted":
		return "has a member that did not succeed and has been deleted; a plain retry runs it without that member"
	case "prerequisite_refused":
		return "waits for a job whose retry was rejected"
	case "succeeded", "failed":
		return "has " + state
	case "timed_out":
		return "has timed out"
	case "cancelled":
		return "was cancelled"
	case "cancelled_with_claim":
		return "was cancelled, but its worker still holds its claim"
	}
	return "is " + state
}

// sentence fills the template.
func (e *Entry) sentence(values map[string]string) string {
	var out strings.Builder
	rest := e.Template
	if e.Reason == Busy && values["disk"] != "" {
		rest = diskTemplate
	}
	if e.Reason == NoLeader && values["awaiting"] != "" {
		rest = awaitTemplate
	}
	if e.Reason == UnknownOutcome && values["operation"] == "restore" {
		rest = restoreTemplate
	}
	if e.Reason == UnknownJob && values["option"] != "" {
		rest = referenceTemplate
	}
	if e.Reason == UnknownJob && values["dropped"] != "" {
		rest = droppedTemplate
	}
	if e.Reason == NotPermitted && values["team_key"] != "" {
		rest = allowPauseTemplate
	}
	if e.Reason == OutsideKey && values["field"] == "role" && strings.Contains(values["value"], "client") && values["fence"] != "" {
		rest = allowChildrenTemplate
	}
	if e.Reason == NotYours && values["what"] == "children" {
		rest = revokedParentKeyTemplate
	}
	if e.Reason == NotYours && values["what"] == "pause" {
		rest = operatorPauseTemplate
	}
	if e.Reason == TooLarge && values["field"] == AfterLists {
		rest = afterListsTemplate
	}
	if e.Reason == TooLarge && isCheckpointValue(values) {
		rest = checkpointValueTemplate
	}
	if e.Reason == NotPermitted && strings.Contains(values["role"], ",") {
		rest = strings.Replace(rest, "the role {role}", "one of the roles {role}", 1)
	}
	for rest != "" {
		open := strings.IndexByte(rest, '[')
		if open < 0 {
			text, _ := fill(rest, values)
			out.WriteString(text)
			break
		}
		text, _ := fill(rest[:open], values)
		out.WriteString(text)
		end := open + strings.IndexByte(rest[open:], ']')
		if text, whole := fill(rest[open+1:end], values); whole {
			out.WriteString(text)
		}
		rest = rest[end+1:]
	}
	return out.String()
}

// isCheckpointValue tells the value of a checkpoint from a payload, whose fields have the same names, by its limit.
func isCheckpointValue(values map[string]string) bool {
	field := values["field"]
	return values["most"] == "262144" && (field == "json" || field == "data" || strings.HasSuffix(field, ".value"))
}

// fill replaces each {key}; whole is false when one has no value, which then shows as "?".
func fill(template string, values map[string]string) (text string, whole bool) {
	var out strings.Builder
	whole = true
	for {
		open := strings.IndexByte(template, '{')
		if open < 0 {
			out.WriteString(template)
			return out.String(), whole
		}
		end := open + strings.IndexByte(template[open:], '}')
		value, known := values[template[open+1:end]]
		if !known {
			value, whole = "?", false
		}
		out.WriteString(template[:open])
		out.WriteString(value)
		template = template[end+1:]
		if strings.HasSuffix(value, "?") || strings.HasSuffix(value, "...") {
			template = strings.TrimPrefix(template, ".") // the value has ended the sentence
		}
	}
}

// shown is a value as an error has it. Words that say what is right or what to do are of no use when their end is missing.
func shown(key, value string) string {
	switch key {
	case "want", "why", "todo", "disk", "holder":
		return bounded(value, maxWordsBytes)
	}
	return Shorten(value)
}

// Shorten a value that a caller sent to what an error may show.
func Shorten(value string) string { return bounded(value, maxValueBytes) }

// bounded is valid UTF-8 on one line, of at most so many bytes and "...".
func bounded(value string, most int) string {
	value = strings.ToValidUTF8(value, "\uFFFD")
	value = strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return '\uFFFD'
		}
		return r
	}, value)
	if len(value) > most {
		value = strings.ToValidUTF8(value[:most], "") + "..."
	}
	return value
}
