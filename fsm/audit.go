package fsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func auditLess(a, b *logv1.AuditRecord) bool {
	return a.Index < b.Index || a.Index == b.Index && a.Place < b.Place
}

// byOperator: a caller with a name and without limits sent the command. What clients do too is recorded only of them.
func (m *machine) byOperator() bool { return m.batch.by != "" && m.batch.key == nil }

// settingsOf lists the fields that are set, in their order, as names and values. Both belong to Rules.
func settingsOf(msg protoreflect.Message, prefix string) (list []string) {
	fields := msg.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if !msg.Has(f) {
			continue
		}
		name, value := prefix+string(f.Name()), msg.Get(f)
		switch f.Kind() {
		case protoreflect.MessageKind:
			list = append(list, settingsOf(value.Message(), name+".")...)
		case protoreflect.EnumKind:
			word := string(f.Enum().Values().ByNumber(value.Enum()).Name()) // MODE_FIFO of Mode
			list = append(list, name, strings.ToLower(strings.TrimPrefix(word, strings.ToUpper(string(f.Enum().Name()))+"_")))
		default:
			list = append(list, name, value.String())
		}
	}
	return list
}

// record puts what an operator did into the audit record: names and settings, never payloads or secrets. about are names and values.
func (m *machine) record(action string, about ...string) {
	if m.batch.rules < 7 {
		return
	}
	a := &logv1.AuditRecord{Action: action}
	for i := 0; i+1 < len(about); i += 2 {
		a.About = append(a.About, &logv1.Param{Key: about[i], Value: about[i+1]})
	}
	m.addAudit(a)
}

func (m *machine) addAudit(a *logv1.AuditRecord) {
	a.Index, a.Place, a.AtMs, a.By = m.index, m.batch.place, m.wall, m.batch.by
	if former, same := m.audit.Set(a); same { // of another epoch
		m.bytes -= auditBytes(former)
	}
	m.bytes += auditBytes(a)
	for m.audit.Len() > MaxAudit {
		oldest, _ := m.audit.PopMin()
		m.bytes -= auditBytes(oldest)
	}
}

// trimRecords makes room for one more of the sender's records of these actions, of which it keeps
// at most limit.
func (m *machine) trimRecords(limit int, actions ...string) {
	var oldest *logv1.AuditRecord
	found := 0
	m.audit.Reverse(func(a *logv1.AuditRecord) bool {
		if a.By == m.batch.by && slices.Contains(actions, a.Action) {
			oldest = a
			found++
		}
		return found < limit
	})
	if found == limit {
		m.audit.Delete(oldest)
		m.bytes -= auditBytes(oldest)
	}
}

// recordKeyDeletion records a deletion by an API key that is not an operator's. What is deleted has
// no history of its own that could name the caller.
func (m *machine) recordKeyDeletion(action string, about ...string) {
	if m.batch.key != nil && m.batch.rules >= formatDeletions {
		m.trimRecords(maxDeletionRecords, "delete_job", "delete_many", "delete_schedule")
		m.record(action, about...)
	}
}

// recordSchedule records what an operator did to a schedule, if it changed anything.
func (m *machine) recordSchedule(action, name string, res *logv1.Result) {
	if m.byOperator() && res.Refusal == nil && res.GetSchedule().GetChange() != logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED {
		m.record(action, "schedule", name)
	}
}

func (m *machine) recordScheduleDeletion(name string, res *logv1.Result) {
	m.recordSchedule("delete_schedule", name, res)
	if res.Refusal == nil && res.GetSchedule().GetChange() != logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED {
		m.recordKeyDeletion("delete_schedule", "schedule", name)
	}
}

// recordRun records that an operator ran a schedule by hand.
func (m *machine) recordRun(action, name string, res *logv1.Result) {
	if m.batch.rules >= formatBounds {
		m.recordSchedule(action, name, res)
	}
}

// recordDeregister records that an operator removed a worker that another caller registered.
func (m *machine) recordDeregister(s *session) {
	if m.batch.rules >= formatBounds && s.worker && m.byOperator() && s.by != m.batch.by {
		m.record("deregister", "worker", s.name)
	}
}

func auditBytes(a *logv1.AuditRecord) int64 {
	n := auditOverhead + len(a.By) + len(a.Action)
	for _, p := range a.About {
		n += auditParamOverhead + len(p.Key) + len(p.Value)
	}
	return int64(n)
}

// noteAct records what an operator did without a command.
func (m *machine) noteAct(n *logv1.Note, res *logv1.Result) {
	if res.Refusal = checkText("action", n.GetAction(), 1, mostName); res.Refusal != nil {
		return
	}
	if len(n.GetAbout()) > mostNoteParams {
		res.Refusal = invalid("about", decimal(int64(len(n.GetAbout()))), "at most 64")
		return
	}
	for _, p := range n.GetAbout() {
		if res.Refusal = firstOf(checkText("about", p.GetKey(), 1, mostName), checkText("about", p.GetValue(), 0, mostText)); res.Refusal != nil {
			return
		}
	}
	m.addAudit(&logv1.AuditRecord{Action: n.GetAction(), About: n.GetAbout()})
}

func (m *machine) Audit(beforeIndex uint64, beforePlace uint32, visit func(*logv1.AuditRecord) bool) {
	before := &logv1.AuditRecord{Index: beforeIndex, Place: beforePlace}
	if beforeIndex == 0 {
		before.Index = ^uint64(0)
	}
	m.audit.Descend(before, func(a *logv1.AuditRecord) bool { return !auditLess(a, before) || visit(a) })
}
