package explain

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// mostListed of a list are shown; the others are counted.
	mostListed = 5
	// mostName bytes of one name are shown.
	mostName = 64
	// mostLine bytes of one line.
	mostLine = 600
	// mostCall of them say which call of a session it is.
	mostCall = 64
	// mostBy of them say who sent it.
	mostBy = mostName + 8
)

// LogEntry puts an entry of the log into words, for operators. It shows who asked for what, with names, numbers and sizes. It
// never shows what belongs to the jobs themselves: payloads, results, output, error texts, messages of progress, labels,
// idempotency keys; nor nonces, by which a session could be taken over.
func LogEntry(record raftstore.LogRecord) *v1.LogEntry { return NamedLogEntry(record, nil) }

// NamedLogEntry is LogEntry with workers and jobs in place of the sessions and fences that the state
// still knows. view reads the state, and may be nil. Nothing is redacted, so it is only for operators.
func NamedLogEntry(record raftstore.LogRecord, view func(func(*fsm.Machine))) *v1.LogEntry {
	entry := &v1.LogEntry{Index: record.Index, Term: record.Term, Type: record.Type, Bytes: int32(len(record.Data)), Committed: record.Committed}
	if !record.At.IsZero() {
		entry.AtMs = record.At.UnixMilli()
	}
	switch record.Type {
	case "commands":
		entry.Rules, entry.Lines = batchLines(record.Data, namesAt(record.Index, view))
	case "configuration":
		entry.Lines = configurationWords(record.Data)
	}
	return entry
}

func configurationWords(data []byte) (lines []string) {
	members, err := raftstore.ConfigurationMembers(data)
	if err != nil {
		return []string{"this configuration cannot be read by this version"}
	}
	for _, m := range members {
		voter := "is a non-voter"
		if m.Voter {
			voter = "is a voter"
		}
		lines = append(lines, "member "+m.ID+" at "+m.RaftAddress+" "+voter)
	}
	return lines
}

// commandLines puts a batch into words: one line for each command, with who sent it, in the order in which they lie in it, each of at most 600 bytes. A command of a later
// version is named by its number.
func commandLines(b *logv1.Batch, names logNames) []string {
	lines := make([]string, 0, len(b.GetCommands()))
	for _, c := range b.GetCommands() {
		line := cut(words(c, names), mostLine-mostCall)
		if c.GetBy() != "" {
			line = cut(line, mostLine-mostCall-mostBy) + ", by " + name(c.GetBy())
		}
		if r := c.GetRepeat(); r != nil {
			line += fmt.Sprintf(" (call %d of session %d)", r.GetNumber(), r.GetSession())
		}
		lines = append(lines, line)
	}
	return lines
}

// batchLines puts an encoded batch into words; a batch that cannot be read says so.
func batchLines(data []byte, names logNames) (rules uint32, lines []string) {
	b := &logv1.Batch{}
	if err := proto.Unmarshal(data, b); err != nil {
		return 0, []string{"this entry cannot be read by this version"}
	}
	return b.GetRules(), commandLines(b, names)
}

func words(c *logv1.Command, names logNames) string {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Register:
		return register(op.Register)
	case *logv1.Command_OpenSession:
		return "open a session" + about(" for ", op.OpenSession.GetName())
	case *logv1.Command_Drain:
		return drain(op.Drain, names)
	case *logv1.Command_Deregister:
		return "deregister " + names.session(op.Deregister.GetSession())
	case *logv1.Command_Checkpoint:
		return "checkpoint: every node computes a digest of its state"
	case *logv1.Command_SetQueue:
		return setQueue(op.SetQueue)
	case *logv1.Command_DeleteQueue:
		return "delete queue " + name(op.DeleteQueue.GetName())
	case *logv1.Command_SetSettings:
		return "set the cluster's settings" + fields(op.SetSettings.GetSettings())
	case *logv1.Command_SetUser:
		verb := "set"
		if op.SetUser.GetClear() {
			verb = "replace"
		}
		return verb + " the settings of user " + name(op.SetUser.GetName()) + fields(op.SetUser.GetSettings())
	case *logv1.Command_SetNode:
		n := op.SetNode
		return fmt.Sprintf("node %s has Raft address %s and API address %s, and supports format version %d", name(n.GetId()), name(n.GetRaftAddress()),
			name(n.GetApiAddress()), n.GetRules())
	case *logv1.Command_SetClock:
		return "set the cluster's clock back to " + Instant(op.SetClock.GetNowMs())
	case *logv1.Command_NameCluster:
		return fmt.Sprintf("name the cluster %s, with ID %s", name(op.NameCluster.GetName()), name(op.NameCluster.GetId()))
	case *logv1.Command_ForgetNode:
		return fmt.Sprintf("remove node %s", name(op.ForgetNode.GetId()))
	}
	if line, ok := jobWords(c, names); ok {
		return line
	}
	if line, ok := resumeWords(c, names); ok {
		return line
	}
	if line, ok := scheduleWords(c); ok {
		return line
	}
	if line, ok := limitWords(c); ok {
		return line
	}
	if line, ok := keyWords(c); ok {
		return line
	}
	return unknown(c)
}

// unknown names a command by the number of its field: this version does not know more.
func unknown(c *logv1.Command) string {
	rest := c.ProtoReflect().GetUnknown()
	if len(rest) == 0 {
		return "an empty command"
	}
	number, _, _ := protowire.ConsumeTag(rest)
	return fmt.Sprintf("a command from a newer version (number %d)", number)
}

func register(r *logv1.Register) string {
	line := "register worker " + name(r.GetName()) + about(", with resources ", r.GetResources())
	if r.GetMemoryBytes() > 0 {
		line += fmt.Sprintf(", with %d bytes of memory", r.GetMemoryBytes())
	}
	if r.GetWarm() > 0 {
		line += fmt.Sprintf(", warm for %d affinities", r.GetWarm())
	}
	var lanes []string
	for _, l := range r.GetLanes() {
		text := strings.Join(each(l.GetChain(), name), ">") + ":" + strconv.FormatUint(uint64(l.GetSlots()), 10)
		if l.GetReservedBytes() > 0 {
			text += fmt.Sprintf("@%d..%d", l.GetReservedBytes(), l.GetMemoryBytes())
		} else if l.GetMemoryBytes() > 0 {
			text += fmt.Sprintf("@%d", l.GetMemoryBytes())
		}
		lanes = append(lanes, text)
	}
	line += " with lanes " + list(lanes)
	line += about(" for user ", r.GetUser())
	if r.GetFormerGone() {
		line += "; takes over from the previous process with this name"
	}
	return line
}

func drain(d *logv1.Drain, names logNames) string {
	who := names.session(d.GetSession())
	if d.GetSession() == 0 {
		who = "worker " + name(d.GetName())
	}
	if d.GetUndo() {
		return "stop draining " + who
	}
	return "drain " + who
}

func setQueue(q *logv1.SetQueue) string {
	line := "set queue " + name(q.GetName()) + fields(q.GetSettings()) + flowWords(q.GetSettings().GetLimits())
	for _, field := range q.GetUnset() {
		line += " unset=" + name(field)
	}
	if q.Paused == nil {
		return line
	}
	if q.GetPaused() {
		return line + " paused"
	}
	return line + " resumed"
}

// fields that are set, as name=value, nested ones too. It is for messages of settings alone, which hold numbers, words and booleans.
func fields(m proto.Message) (out string) {
	m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch field.Kind() {
		case protoreflect.MessageKind:
			if rate, ok := value.Message().Interface().(*logv1.Rate); ok {
				out += fmt.Sprintf(" %s=%d/%dms", field.Name(), rate.GetAmount(), rate.GetPeriodMs())
			} else {
				out += fields(value.Message().Interface())
			}
		case protoreflect.EnumKind:
			out += fmt.Sprintf(" %s=%s", field.Name(), enumWord(field, value.Enum()))
		case protoreflect.BoolKind, protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind:
			out += fmt.Sprintf(" %s=%v", field.Name(), value.Interface())
		}
		return true
	})
	return sorted(out)
}

// sorted words: a message's fields come in no order.
func sorted(text string) string {
	list := strings.Fields(text)
	if len(list) == 0 {
		return ""
	}
	slices.Sort(list)
	return " " + strings.Join(list, " ")
}

func enumWord(field protoreflect.FieldDescriptor, number protoreflect.EnumNumber) string {
	value := field.Enum().Values().ByNumber(number)
	if value == nil {
		return strconv.Itoa(int(number))
	}
	prefix := strings.TrimSuffix(string(field.Enum().Values().Get(0).Name()), "UNSPECIFIED")
	return strings.ToLower(strings.TrimPrefix(string(value.Name()), prefix))
}

// name is a name of somebody's choice, quoted unless it is plain.
func name(s string) string {
	plain := s != "" && len(s) <= mostName
	for _, r := range s {
		plain = plain && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_-./:*@#+", r))
	}
	if plain {
		return s
	}
	return strconv.Quote(cut(s, mostName))
}

// about is a name behind some words; nothing when it is empty.
func about(before, s string) string {
	if s == "" {
		return ""
	}
	return before + name(s)
}

// cut a text to so many bytes, at a rune.
func cut(s string, most int) string {
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most-3], "") + "..."
}

func each[T any](in []T, text func(T) string) []string {
	out := make([]string, len(in))
	for i, v := range in {
		out[i] = text(v)
	}
	return out
}

// list of words, of which the first are shown.
func list(in []string) string {
	if len(in) == 0 {
		return "none"
	}
	if len(in) <= mostListed {
		return strings.Join(in, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(in[:mostListed], ", "), len(in)-mostListed)
}

// numbers of jobs.
func numbers(in []uint64) string {
	out := make([]string, len(in))
	for i, n := range in {
		out[i] = strconv.FormatUint(n, 10)
	}
	return list(out)
}

// jobWords are those of commands about jobs and claims.
func jobWords(c *logv1.Command, names logNames) (string, bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Enqueue:
		return enqueue(op.Enqueue), true
	case *logv1.Command_Claim:
		return names.session(op.Claim.GetSession()) + " " + names.nextClaim(op.Claim.GetSession(), op.Claim.GetLane()), true
	case *logv1.Command_Heartbeat:
		return "heartbeat of " + names.session(op.Heartbeat.GetSession()) + " for " + names.claims(op.Heartbeat.GetFences()), true
	case *logv1.Command_Finish:
		return finish(op.Finish, names), true
	case *logv1.Command_Release:
		return names.session(op.Release.GetSession()) + " releases " + names.claims(op.Release.GetFences()), true
	case *logv1.Command_Cancel:
		return fmt.Sprintf("cancel job %d", op.Cancel.GetJob()), true
	case *logv1.Command_Retry:
		if payload := op.Retry.GetPayload(); payload != nil {
			return fmt.Sprintf("retry job %d with a new payload=%dB", op.Retry.GetJob(), len(payload.GetData())), true
		}
		if op.Retry.GetRepair() {
			return fmt.Sprintf("repair job %d", op.Retry.GetJob()), true
		}
		if op.Retry.GetFromStep() != "" { // the name is user data
			return fmt.Sprintf("retry job %d from a step", op.Retry.GetJob()), true
		}
		return fmt.Sprintf("retry job %d", op.Retry.GetJob()) + freshWords(op.Retry.GetFresh()), true
	case *logv1.Command_UpdateJob:
		return fmt.Sprintf("update job %d:%s", op.UpdateJob.GetJob(), updateWords(op.UpdateJob.GetUpdate())), true
	case *logv1.Command_UpdateMany:
		return "update jobs " + numbers(op.UpdateMany.GetJobs()) + ":" + updateWords(op.UpdateMany.GetUpdate()), true
	case *logv1.Command_SealBatch:
		return fmt.Sprintf("seal batch %d", op.SealBatch.GetJob()), true
	case *logv1.Command_DeleteJob:
		return fmt.Sprintf("delete job %d", op.DeleteJob.GetJob()), true
	case *logv1.Command_DeleteMany:
		return "delete jobs " + numbers(op.DeleteMany.GetJobs()), true
	case *logv1.Command_Output:
		return output(op.Output, names), true
	case *logv1.Command_CancelMany:
		return "cancel jobs " + numbers(op.CancelMany.GetJobs()), true
	case *logv1.Command_RetryMany:
		if op.RetryMany.GetRepair() {
			return "repair jobs " + numbers(op.RetryMany.GetJobs()), true
		}
		return "retry jobs " + numbers(op.RetryMany.GetJobs()) + freshWords(op.RetryMany.GetFresh()), true
	}
	return "", false
}

func updateWords(u *logv1.JobUpdate) (line string) {
	if u != nil && u.Priority != nil {
		line = fmt.Sprintf(" priority=%d", u.GetPriority())
	}
	if u.GetAddLimit() != "" {
		line += " add_limit=" + name(u.GetAddLimit())
	}
	switch start := u.GetStart().(type) {
	case *logv1.JobUpdate_RunAtMs:
		line += " at=" + Instant(start.RunAtMs)
	case *logv1.JobUpdate_DelayMs:
		if start.DelayMs == 0 {
			return line + " run now"
		}
		line += fmt.Sprintf(" delay=%dms", start.DelayMs)
	}
	return line
}

func enqueue(e *logv1.Enqueue) string {
	if len(e.GetJobs()) == 1 {
		return "enqueue a job: " + newJob(e.GetJobs()[0])
	}
	line := fmt.Sprintf("enqueue %d jobs", len(e.GetJobs()))
	if e.GetAllOrNothing() {
		line += ", all or nothing"
	}
	return line + ": " + strings.ReplaceAll(list(texts(e.GetJobs(), newJob)), ", ", "; ")
}

// texts of the first of a list, which is as long as the list.
func texts[T any](in []T, text func(T) string) []string {
	out := make([]string, len(in))
	for i := range min(len(in), mostListed) {
		out[i] = text(in[i])
	}
	return out
}

func newJob(n *logv1.NewJob) string {
	line := name(n.GetKind()) + about(" queue=", n.GetQueue()) + about(" user=", n.GetUser())
	if p := n.GetPriority(); p != 0 {
		line += fmt.Sprintf(" priority=%d", p)
	}
	if d := n.GetDelayMs(); d != 0 {
		line += fmt.Sprintf(" delay=%dms", d)
	}
	if at := n.GetRunAtMs(); at != 0 {
		line += " at=" + Instant(at)
	}
	if m := n.GetMemoryBytes(); m != 0 {
		line += fmt.Sprintf(" memory=%d", m)
	}
	line += about(" coordinator=", n.GetCoordinator()) + flowWords(n.GetLimits()) + dependencyWords(n.GetLimits())
	if n.GetInsertFront() {
		line += " at the front"
	}
	if n.GetIdempotencyKey() != "" {
		line += " with an idempotency key"
	}
	return line + fmt.Sprintf(" payload=%dB", len(n.GetPayload()))
}

func finish(f *logv1.Finish, names logNames) string {
	line := names.session(f.GetSession()) + " finishes " + names.claim(f.GetFence()) + ": "
	switch o := f.GetOutcome().(type) {
	case *logv1.Finish_Success:
		line += fmt.Sprintf("success, result=%dB", len(o.Success.GetResult()))
	case *logv1.Finish_Failure:
		line += fmt.Sprintf("failure, error=%dB", len(o.Failure.GetError()))
		if o.Failure.GetDiscard() {
			line += ", no retry"
		}
		if o.Failure.RetryAfterMs != nil {
			line += fmt.Sprintf(", retry after %dms", o.Failure.GetRetryAfterMs())
		}
		if cause := o.Failure.GetCause(); cause != 0 {
			line += fmt.Sprintf(", because of child %d", cause)
		}
	case *logv1.Finish_Suspend:
		if n := len(o.Suspend.GetWaits()); n > 0 {
			line += "suspended for " + countText(n, "wait", "waits")
		} else if o.Suspend.GetSignal() == "" {
			line += "suspended for its children"
		} else {
			line += fmt.Sprintf("suspended for a signal, timeout=%dms", o.Suspend.GetTimeoutMs())
		}
	case *logv1.Finish_Snooze:
		line += fmt.Sprintf("snoozed for %dms", o.Snooze.GetDelayMs()) + about(", pausing limit ", o.Snooze.GetLimit())
	default:
		line += "no outcome"
	}
	if f.Cost != nil {
		line += fmt.Sprintf(", cost=%d", f.GetCost())
	}
	if n := len(f.GetRest().GetData()); n > 0 {
		line += fmt.Sprintf(", final output=%dB", n)
	}
	if f.GetNext() != nil {
		line += ", and " + names.nextClaim(f.GetSession(), f.GetNext().GetLane())
	}
	return line
}

func output(o *logv1.Output, names logNames) string {
	bytes, told := 0, 0
	fences := make([]uint64, 0, len(o.GetParts()))
	for _, p := range o.GetParts() {
		bytes += len(p.GetData())
		fences = append(fences, p.GetFence())
		if p.GetProgress() != nil {
			told++
		}
	}
	line := fmt.Sprintf("output of %s for %s: %dB", names.session(o.GetSession()), names.claims(fences), bytes)
	if told > 0 {
		line += fmt.Sprintf(", progress updates=%d", told)
	}
	return line
}

// scheduleWords are those of commands about schedules.
func scheduleWords(c *logv1.Command) (string, bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutSchedule:
		return putSchedule(op.PutSchedule), true
	case *logv1.Command_DeleteSchedule:
		return "delete schedule " + name(op.DeleteSchedule.GetName()), true
	case *logv1.Command_PauseSchedule:
		return "pause schedule " + name(op.PauseSchedule.GetName()), true
	case *logv1.Command_ResumeSchedule:
		return "resume schedule " + name(op.ResumeSchedule.GetName()) + next(op.ResumeSchedule.GetNextMs()), true
	case *logv1.Command_TriggerSchedule:
		return "trigger schedule " + name(op.TriggerSchedule.GetName()), true
	case *logv1.Command_BackfillSchedule:
		b := op.BackfillSchedule
		return fmt.Sprintf("backfill %d fire times of schedule %s between %s and %s", len(b.GetTimesMs()), name(b.GetName()), Instant(b.GetFromMs()),
			Instant(b.GetToMs())), true
	case *logv1.Command_Fire:
		return fire(op.Fire), true
	}
	return "", false
}

func putSchedule(p *logv1.PutSchedule) string {
	s := p.GetSchedule()
	line := fmt.Sprintf("put schedule %s, %s", name(s.GetName()), strconv.Quote(cut(s.GetSpec(), mostName)))
	line += about(" in ", s.GetZone())
	return line + next(p.GetNextMs()) + ": " + newJob(s.GetTemplate())
}

func next(ms int64) string {
	if ms == 0 {
		return ", no next fire time"
	}
	return ", next at " + Instant(ms)
}

func fire(f *logv1.Fire) string {
	dues := make([]string, len(f.GetDues()))
	for i, d := range f.GetDues() {
		if i == mostListed {
			break
		}
		dues[i] = fmt.Sprintf("schedule #%d for %s", d.GetSchedule(), Instant(d.GetLastMs()))
		if d.GetCount() > 1 {
			dues[i] = fmt.Sprintf("schedule #%d for %d fire times up to %s", d.GetSchedule(), d.GetCount(), Instant(d.GetLastMs()))
		}
	}
	return "fire due schedules: " + list(dues)
}
