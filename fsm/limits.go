package fsm

import (
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Limits that the API draws tighter than the machine. Any version may raise one up to the machine's,
// which is in replay_constants.go.
const (
	MaxTextBytes     = 128 // of a kind, a user, a worker, the key of a label
	MaxLabelBytes    = 128 // of the value of a label
	MaxAddressBytes  = 256 // of a node
	MaxLabels        = 16
	MaxAttempts      = 1_000_000
	MaxFactorPercent = 100_000 // of a back-off
	// Ten years, and for an instant the end of the year 9999.
	MaxDurationMs = 10 * 366 * 24 * 3600 * 1000
	MaxInstantMs  = 253_402_300_799_000
)

func refuse(reason logv1.Reason, params ...string) *logv1.Refusal {
	r := &logv1.Refusal{Reason: reason}
	for i := 0; i+1 < len(params); i += 2 {
		r.Params = append(r.Params, &logv1.Param{Key: params[i], Value: params[i+1]})
	}
	return r
}

func invalid(field, value, want string) *logv1.Refusal {
	if len(value) > quotedValueBytes || !utf8.ValidString(value) {
		value = strconv.Itoa(len(value)) + " bytes"
	}
	return refuse(logv1.Reason_REASON_INVALID, "field", field, "value", value, "want", want)
}

// full refuses one more of something.
func full(limit string, n, most int64) *logv1.Refusal {
	if n < most {
		return nil
	}
	return refuse(logv1.Reason_REASON_STATE_FULL, "limit", limit, "value", decimal(n), "most", decimal(most))
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }

func stateName(s logv1.State) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "STATE_"))
}

func has[K string | uint64, V any](tree *btree.Map[K, V], key K) bool {
	_, ok := tree.Get(key)
	return ok
}

func firstOf(list ...*logv1.Refusal) *logv1.Refusal {
	for _, r := range list {
		if r != nil {
			return r
		}
	}
	return nil
}

// checkText: a name takes part in composite keys, so it holds no NUL.
func checkText(field, s string, least, most int) *logv1.Refusal {
	if len(s) < least || len(s) > most || s != "" && (strings.IndexByte(s, 0) >= 0 || !utf8.ValidString(s)) {
		return invalid(field, s, strconv.Itoa(least)+".."+strconv.Itoa(most)+" bytes of text")
	}
	return nil
}

func within(field string, n *int64, least, most int64) *logv1.Refusal {
	if n == nil || *n >= least && *n <= most {
		return nil
	}
	return invalid(field, decimal(*n), decimal(least)+".."+decimal(most))
}

func (m *machine) checkRegister(r *logv1.Register) *logv1.Refusal {
	if m.batch.rules >= 6 {
		if n := len(r.GetKinds()); n > MaxKinds {
			return invalid("kinds", decimal(int64(n)), "at most 1000")
		}
		for _, kind := range r.GetKinds() {
			if bad := checkText("kinds", kind, 1, mostName); bad != nil {
				return bad
			}
		}
	}
	if bad := firstOf(checkText("name", r.GetName(), 1, mostName), checkText("user", r.GetUser(), 0, mostName)); bad != nil {
		return bad
	}
	if n := len(r.GetLanes()); n < 1 || n > mostLanes {
		return invalid("lanes", decimal(int64(n)), "1..64")
	}
	for _, l := range r.GetLanes() {
		if n := len(l.GetChain()); n < 1 || n > mostChain {
			return invalid("chain", decimal(int64(n)), "1..64 names")
		}
		if l.GetSlots() < 1 || l.GetSlots() > math.MaxInt32 {
			return invalid("slots", number(uint64(l.GetSlots())), "1..2147483647")
		}
		if l.GetMemoryBytes() > MaxMemoryBytes {
			return invalid("lane_memory_bytes", number(l.GetMemoryBytes()), "at most 2^62")
		}
		for i, name := range l.GetChain() {
			if name == scheduler.Any && i == len(l.GetChain())-1 {
				continue
			}
			if !validQueue(m.rules, name) {
				return invalid("chain", name, "names, * only last")
			}
		}
	}
	if r.GetWarm() > MaxWarm {
		return invalid("warm", number(uint64(r.GetWarm())), "1.."+decimal(MaxWarm))
	}
	return checkCapacity(r.GetLanes(), r.GetMemoryBytes(), r.GetResources())
}

func checkFences(fences []uint64) *logv1.Refusal {
	if len(fences) > MaxFences {
		return invalid("fences", decimal(int64(len(fences))), "at most 4096")
	}
	return nil
}

func checkFinish(f *logv1.Finish) *logv1.Refusal {
	if f != nil && f.Cost != nil {
		if refusal := within("cost", f.Cost, 0, MaxAmount); refusal != nil {
			return refusal
		}
	}
	switch o := f.GetOutcome().(type) {
	case *logv1.Finish_Success:
		if n := len(o.Success.GetResult()); n > MaxPayloadBytes {
			return invalid("result", decimal(int64(n)), "at most 1048576 bytes")
		}
	case *logv1.Finish_Failure:
		if n := len(o.Failure.GetError()); n > MaxErrorBytes {
			return invalid("error", decimal(int64(n)), "at most 16384 bytes")
		}
		if !utf8.ValidString(o.Failure.GetError()) {
			return invalid("error", o.Failure.GetError(), "text")
		}
		if o.Failure.GetCause() != 0 && !o.Failure.GetDiscard() {
			return invalid("cause", number(o.Failure.GetCause()), "a cause only together with discard")
		}
		return within("retry_after_ms", o.Failure.RetryAfterMs, 0, mostMillis)
	case *logv1.Finish_Snooze:
		delay := o.Snooze.GetDelayMs()
		return firstOf(within("delay_ms", &delay, 0, mostMillis), checkText("limit", o.Snooze.GetLimit(), 0, MaxScheduleNameBytes+1+MaxLimitKeyBytes))
	case *logv1.Finish_Suspend:
		return checkSuspend(o.Suspend)
	default:
		return invalid("outcome", "none", "success, failure or snooze")
	}
	return nil
}
