package fsm

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// These tables say which values of options and settings the machine accepts. They belong to Rules:
// a refusal is stored, so neither a row nor the order of the rows may change. Add new rows at the
// end, with since set. The API's own bounds are in internal/options and may be tighter.
var (
	limitBounds = boundsOf(&logv1.Limits{}, []bound{
		{name: "on_timeout", most: int64(logv1.OnTimeout_ON_TIMEOUT_FAIL), words: "retry or fail"},
		{name: "lease_ms", least: MinLeaseMs, most: mostMillis},
		{name: "heartbeat_ms", least: MinHeartbeatMs, most: mostMillis},
		{name: "max_attempts", least: 1, most: mostAttempts},
		{name: "backoff_first_ms", most: mostMillis},
		{name: "backoff_factor_percent", least: 100, most: mostFactorPercent},
		{name: "backoff_most_ms", most: mostMillis},
		{name: "max_run_ms", most: mostMillis},
		{name: "exclusion_window_ms", most: mostMillis},
		{name: "needs", most: mostText, since: 8},
		{name: "start_within_ms", most: mostMillis, since: 8},
		{name: "limited_by", most: mostText, since: 8},
		{name: "cost", most: MaxAmount, since: 8},
		{name: "affinity", most: mostName, since: 8},
		{name: "unique", most: MaxKeyBytes, since: 8},
		{name: "unique_until", most: int64(logv1.UniqueUntil_UNIQUE_UNTIL_ENDED), words: "claimed or ended", since: 8},
		{name: "debounce_ms", most: mostMillis, since: 8},
		{name: "max_debounce_ms", most: mostMillis, since: 8},
		{name: "after", most: MaxAfter, since: 8},
		{name: "when", most: int64(logv1.When_WHEN_ENDED), words: "succeeded or ended", since: 8},
		{name: "batch", since: 8},
		{name: "open", since: 8},
		{name: "after_positions", most: MaxAfter, since: formatBounds},
		{name: "callback", since: formatBounds},
	})
	queueBounds = boundsOf(&logv1.QueueSettings{}, []bound{
		{name: "mode", most: int64(logv1.Mode_MODE_SHARE), words: "round_robin, fifo or share"},
		{name: "limits", nested: limitBounds},
		{name: "max_running", most: mostMillis},
		{name: "max_running_per_user", most: mostMillis},
		{name: "retention_ms", most: mostMillis},
		{name: "retention_jobs", most: mostMillis},
		{name: "hold_after_ms", most: mostMillis, since: 8},
		{name: "worker_backoff_ms", most: mostMillis, since: 8},
		{name: "max_jobs", most: mostMillis, since: 8},
		{name: "max_bytes", most: mostMillis, since: 8},
		{name: "max_run_ceiling_ms", most: mostMillis, since: 8},
		{name: "lease_ceiling_ms", most: mostMillis, since: 8},
		{name: "max_attempts_ceiling", most: mostAttempts, since: 8},
		{name: "priority_ceiling", least: math.MinInt32, most: math.MaxInt32, since: 8},
		{name: "affinity_wait_ms", most: mostMillis, since: 8},
		{name: "cold_start_ms", most: mostMillis, since: formatBounds},
		{name: "keep_step_values", since: formatReplay},
	})
	userBounds = boundsOf(&logv1.UserSettings{}, []bound{
		{name: "max_jobs", most: mostMillis, since: 8},
		{name: "max_bytes", most: mostMillis, since: 8},
		{name: "weight", least: 1, most: MaxWeight, since: 8},
	})
	keyQuotaBounds = boundsOf(&logv1.KeyQuota{}, []bound{
		{name: "max_jobs", most: mostMillis, since: 8},
		{name: "max_bytes", most: mostMillis, since: 8},
		{name: "max_idempotency_keys", most: mostMillis, since: 8},
		{name: "max_queues", most: mostMillis, since: 8},
		{name: "max_schedules", most: mostMillis, since: 8},
		{name: "max_sessions", most: mostMillis, since: 8},
		{name: "max_users", most: mostMillis, since: 8},
		{name: "max_new_users_per_minute", most: mostMillis, since: 8},
	})
	// Rules 2 checked only these settings of the cluster.
	firstSettingBounds = boundsOf(&logv1.Settings{}, []bound{
		{name: "default_mode", most: int64(logv1.Mode_MODE_SHARE), words: "round_robin, fifo or share"},
		{name: "multi_user"},
		{name: "create_queues"},
		{name: "limits", nested: limitBounds},
		{name: "retention_ms", most: mostMillis},
		{name: "retention_jobs", most: mostMillis},
		{name: "max_running_per_user", most: mostMillis},
		{name: "max_state_bytes", most: mostMillis},
		{name: "max_jobs", most: mostMillis},
		{name: "max_sessions", most: mostMillis},
		{name: "max_queues", most: mostMillis},
		{name: "max_users", most: mostMillis},
		{name: "max_idempotency_keys", most: mostMillis},
		{name: "max_output_bytes", most: MostOutputBytes},
	})
	laterSettingBounds = boundsOf(&logv1.Settings{}, []bound{
		{name: "max_schedules", most: mostMillis},
		{name: "auth", most: int64(logv1.Auth_AUTH_ON), words: "off, warn or on", since: 7},
		{name: "hold_after_ms", most: mostMillis, since: 8},
		{name: "worker_backoff_ms", most: mostMillis, since: 8},
		{name: "max_jobs_per_user", most: mostMillis, since: 8},
		{name: "max_bytes_per_user", most: mostMillis, since: 8},
		{name: "reserve_percent", most: MaxReservePercent, since: 8},
		{name: "affinity_wait_ms", most: mostMillis, since: 8},
		{name: "certificates_need_key", since: formatBounds},
		{name: "idempotency_key_lifetime_ms", least: 1, most: mostMillis, since: formatFull},
	})
)

// bound describes one field of a message.
type bound struct {
	name string
	// least and most bound a number, an enum's number, or the length of a list or, in bytes, a string.
	least, most int64
	// words are the values of an enum, for its refusal.
	words string
	// since is the first rules that know the field; 0: all do. The leader refuses a command with
	// the field until every node can apply these rules.
	since  uint32
	nested bounds

	field protoreflect.FieldDescriptor
}

type bounds []bound

func boundsOf(m proto.Message, rows bounds) bounds {
	for i := range rows {
		rows[i].field = m.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(rows[i].name))
	}
	return rows
}

// check refuses the first field that is set and out of bounds.
func (rows bounds) check(m protoreflect.Message) *logv1.Refusal {
	for i := range rows {
		if b := &rows[i]; m.Has(b.field) {
			if refusal := b.check(m.Get(b.field)); refusal != nil {
				return refusal
			}
		}
	}
	return nil
}

func (b *bound) check(value protoreflect.Value) *logv1.Refusal {
	if b.field.IsList() {
		if n := int64(value.List().Len()); n > b.most {
			return invalid(b.name, decimal(n)+" entries", "at most "+decimal(b.most))
		}
		return nil
	}
	switch b.field.Kind() {
	case protoreflect.MessageKind:
		return b.nested.check(value.Message())
	case protoreflect.BoolKind, protoreflect.Uint64Kind: // an ID is looked up instead
		return nil
	case protoreflect.StringKind:
		return checkText(b.name, value.String(), int(b.least), int(b.most))
	case protoreflect.EnumKind:
		if n := int64(value.Enum()); n < b.least || n > b.most {
			return invalid(b.name, decimal(n), b.words)
		}
		return nil
	}
	n := value.Int()
	return within(b.name, &n, b.least, b.most)
}

// needs returns the lowest rules that know every field that is set; 0: all rules do.
func (rows bounds) needs(m protoreflect.Message) (rules uint32) {
	for i := range rows {
		switch b := &rows[i]; {
		case b.since == 0 && b.nested == nil || !m.Has(b.field):
		case b.nested != nil:
			rules = max(rules, b.nested.needs(m.Get(b.field).Message()))
		default:
			rules = max(rules, b.since)
		}
	}
	return rules
}

// commonBounds is limitBounds without the options of oneJobOption.
var commonBounds = slices.DeleteFunc(slices.Clone(limitBounds), func(b bound) bool {
	l := &logv1.Limits{}
	if m := l.ProtoReflect(); b.field.IsList() {
		list := m.Mutable(b.field).List()
		list.Append(list.NewElement())
	} else {
		m.Set(b.field, b.field.Default())
	}
	return oneJobOption(l) != ""
})

// boundsFor leaves out the rows that most jobs do not need, because each costs a lookup by reflection.
func boundsFor(l *logv1.Limits) bounds {
	if oneJobOption(l) == "" {
		return commonBounds
	}
	return limitBounds
}

func checkLimits(l *logv1.Limits) *logv1.Refusal {
	if l == nil {
		return nil
	}
	return firstOf(boundsFor(l).check(l.ProtoReflect()), checkAmounts("needs", l.GetNeeds(), MaxNeeds), checkAfter(l.GetAfter()))
}

// checkQueueSettings checks what the table cannot express.
func checkQueueSettings(s *logv1.QueueSettings) *logv1.Refusal {
	if ceiling := s.GetLeaseCeilingMs(); ceiling > 0 && ceiling < MinLeaseMs {
		return invalid("lease_ceiling_ms", decimal(ceiling), "0, or at least "+decimal(MinLeaseMs))
	}
	return checkDefaults(s.GetLimits())
}

// checkDefaults refuses the options that only a job can have.
func checkDefaults(l *logv1.Limits) *logv1.Refusal {
	const want = "nothing in a queue or the cluster"
	switch {
	case l == nil:
	case l.Needs != nil:
		return invalid("needs", l.GetNeeds(), want)
	case l.Cost != nil:
		return invalid("cost", decimal(l.GetCost()), want)
	case l.Affinity != nil:
		return invalid("affinity", l.GetAffinity(), want)
	case oneJobOption(l) != "":
		return invalid(oneJobOption(l), "set", want)
	}
	return nil
}

func (m *machine) checkSettings(s *logv1.Settings) *logv1.Refusal {
	if refusal := firstSettingBounds.check(s.ProtoReflect()); refusal != nil || m.batch.rules < 5 {
		return refusal
	}
	if l := s.GetLimits(); l != nil && l.LimitedBy != nil {
		return invalid("limited_by", l.GetLimitedBy(), "nothing in the cluster")
	}
	return firstOf(laterSettingBounds.check(s.ProtoReflect()), checkDefaults(s.GetLimits()))
}

// jobNeeds returns the lowest rules that know all that a new job says.
func jobNeeds(n *logv1.NewJob) uint32 {
	rules := uint32(2)
	if n.GetCoordinator() != "" {
		rules = 5
	}
	if n.GetTrace() != nil {
		rules = TraceRules
	}
	if l := n.GetLimits(); l != nil {
		rules = max(rules, boundsFor(l).needs(l.ProtoReflect()))
	}
	return rules
}
