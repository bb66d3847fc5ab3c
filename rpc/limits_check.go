package rpc

import (
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// These checks need no state. The state machine checks the rest, such as whether a limit exists,
// takes a key, or is allowed for the caller's API key.

// maxLimitEntryBytes bounds "name:key".
const maxLimitEntryBytes = fsm.MaxScheduleNameBytes + 1 + fsm.MaxLimitKeyBytes

// limitRequest is a request about one limit, or about one of its users or keys.
type limitRequest interface {
	GetName() string
	GetTarget() *v1.LimitTarget
}

func (f *fields) limitRequest(r limitRequest) {
	name, _, keyed := strings.Cut(r.GetName(), ":")
	f.bytes("name", len(r.GetName()), fsm.MaxScheduleNameBytes)
	f.check(!keyed, "name", strconv.Quote(r.GetName()), "specify only the limit's name, "+strconv.Quote(name)+", and the key in target.key (--key)")
	f.requiredLongName("name", r.GetName(), "limit")
	f.supported("target", r.GetTarget())
	f.text("target.user", r.GetTarget().GetUser(), fsm.MaxTextBytes)
	f.limitKey("target.key", r.GetTarget().GetKey())
}

// limitKey checks a key of a limit per key; empty is allowed.
func (f *fields) limitKey(field, key string) {
	f.bytes(field, len(key), fsm.MaxLimitKeyBytes)
	if i := strings.IndexFunc(key, unicode.IsControl); i >= 0 {
		f.wrong(field, strconv.Quote(key), "specify a key without control characters; there is one at byte "+strconv.Itoa(i))
	}
}

// limitedBy checks the limits of a job or queue.
func (f *fields) limitedBy(field string, entries []string) {
	f.atMost(field, len(entries), fsm.MaxJobLimits, "limits", ": one per cluster, one per user and one per key")
	for _, entry := range entries {
		name, key, keyed := strings.Cut(entry, ":")
		if name == "" || keyed && key == "" {
			f.wrong(field, strconv.Quote(entry), `specify "name", or "name:key" for a limit per key, with neither part empty`)
		}
		f.longName(field, name)
		f.limitKey(field+": a key", key)
	}
}

// supported refuses the fields of a later release, which this node would ignore.
func (f *fields) supported(field string, m proto.Message) {
	f.check(len(m.ProtoReflect().GetUnknown()) == 0, field, "using a field that this node does not support", "omit the field, or upgrade the cluster")
}

func checkLimit[R limitRequest](r R) error {
	var f fields
	f.limitRequest(r)
	return f.result()
}

func checkSetLimit(r *v1.SetLimitRequest) error {
	var f fields
	f.limitRequest(r)
	s := r.GetSettings()
	if s != nil {
		f.limitSettings(s)
	}
	if r.GetTarget() != nil {
		onlyNumbers := proto.Equal(s, &v1.LimitSettings{Numbers: s.GetNumbers()})
		f.check(proto.Size(s.GetNumbers()) > 0, "settings.numbers", "missing", "specify max_running, rate, burst, cost_rate or cost_burst for the override")
		f.check(onlyNumbers, "settings", "more than numbers, together with a target",
			"set per, max_pause_ms, max_cost, max_keys and queues in a request without a target: they apply to the whole limit")
	}
	return f.result()
}

func (f *fields) limitSettings(s *v1.LimitSettings) {
	f.supported("settings", s)
	if s.Per != nil {
		f.enum("settings.per", int32(s.GetPer()), v1.LimitPer_name)
		f.check(s.GetPer() != v1.LimitPer_LIMIT_PER_UNSPECIFIED, "settings.per", s.GetPer().String(), "specify one of "+enumNames(v1.LimitPer_name))
	}
	if n := s.GetNumbers(); n != nil {
		const defaultBurst = " (0 means a sixth of the rate's amount)"
		f.supported("settings.numbers", n)
		f.optional("settings.numbers.max_running", n.MaxRunning, fsm.MaxAmount, "jobs (0 means no limit)")
		f.rate("settings.numbers.rate", n.GetRate())
		f.optional("settings.numbers.burst", n.Burst, fsm.MaxAmount, "starts"+defaultBurst)
		f.rate("settings.numbers.cost_rate", n.GetCostRate())
		f.optional("settings.numbers.cost_burst", n.CostBurst, fsm.MaxAmount, "cost units"+defaultBurst)
	}
	f.optional("settings.max_pause_ms", s.MaxPauseMs, fsm.MaxDurationMs, "ms")
	f.optional("settings.max_cost", s.MaxCost, fsm.MaxAmount, "cost units (0 means no limit)")
	if s.MaxKeys != nil {
		f.between("settings.max_keys", s.GetMaxKeys(), 1, fsm.MaxLimitKeys, "keys")
	}
	f.supported("settings.queues", s.GetQueues())
	f.atMost("settings.queues.names", len(s.GetQueues().GetNames()), fsm.MaxLimitQueues, "queues", "")
	for _, queue := range s.GetQueues().GetNames() {
		f.requiredQueue("settings.queues.names", queue)
	}
}

func (f *fields) rate(at string, rate *v1.Rate) {
	f.supported(at, rate)
	f.between(at+".amount", rate.GetAmount(), 0, fsm.MaxAmount, "per period (0 removes the rate)")
	if rate.GetAmount() != 0 || rate.GetPeriodMs() != 0 {
		f.between(at+".period_ms", rate.GetPeriodMs(), 1, fsm.MaxPeriodMs, "ms (366 days)")
	}
}

func checkPauseLimit(r *v1.PauseLimitRequest) error {
	var f fields
	f.limitRequest(r)
	f.between("for_ms", r.GetForMs(), 0, fsm.MaxDurationMs, "ms (0 means until the limit is resumed)")
	return f.result()
}

func checkGetLimit(r *v1.GetLimitRequest) error {
	var f fields
	f.limitRequest(r)
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "users or keys (0 means "+decimal(defaultLimitItems)+")")
	return f.result()
}

func checkListLimits(r *v1.ListLimitsRequest) error {
	var f fields
	f.between("users", int64(r.GetUsers()), 0, maxListedLimitUsers, "users for each limit")
	return f.result()
}
