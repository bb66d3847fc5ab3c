package fsm_test

import (
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// command reads one command line; ok is false when the verb is no command.
func (r *scriptRun) command(verb string, w words) (c *logv1.Command, ok bool) {
	c = &logv1.Command{By: w.pair["by"]}
	if rep, has := w.pair["rep"]; has {
		part := strings.Split(rep, "/")
		if len(part) != 3 {
			bad("rep=SESSION/NUMBER/LOWEST, not %q", rep)
		}
		c.Repeat = &logv1.Repeat{Session: r.session(part[0]), Number: mustUint(part[1]), Lowest: mustUint(part[2])}
	}
	arg := func(i int) string {
		if i >= len(w.bare) {
			bad("%s: word %d is missing", verb, i+1)
		}
		return w.bare[i]
	}
	switch verb {
	case "register", "open", "drain", "deregister":
		r.sessionCommand(c, verb, arg(0), w)
	case "enqueue":
		c.Op = &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: r.enqueued(w), AllOrNothing: w.has("all")}}
	case "claim":
		c.Op = &logv1.Command_Claim{Claim: &logv1.Claim{Session: r.session(arg(0)), Lane: uint32(mustUint(arg(1)))}}
	case "beat":
		c.Op = &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: r.session(arg(0)), Fences: r.fences(w.bare[1:])}}
	case "finish":
		c.Op = &logv1.Command_Finish{Finish: r.finish(r.session(arg(0)), r.fence(arg(1)), w)}
	case "release":
		c.Op = &logv1.Command_Release{Release: &logv1.Release{Session: r.session(arg(0)), Fences: r.fences(w.bare[1:])}}
	case "cancel":
		c.Op = &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: mustUint(arg(0))}}
	case "retry":
		c.Op = &logv1.Command_Retry{Retry: &logv1.Retry{Job: mustUint(arg(0)), Payload: w.newPayload()}}
	case "update":
		c.Op = &logv1.Command_UpdateJob{UpdateJob: &logv1.UpdateJob{Job: mustUint(arg(0)), Update: w.update()}}
	case "seal":
		c.Op = &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: mustUint(arg(0))}}
	case "update_many":
		c.Op = &logv1.Command_UpdateMany{UpdateMany: &logv1.UpdateMany{Jobs: manyOf(w), Update: w.update()}}
	case "delete_job":
		c.Op = &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: mustUint(arg(0))}}
	case "delete_many":
		c.Op = &logv1.Command_DeleteMany{DeleteMany: &logv1.DeleteMany{Jobs: manyOf(w)}}
	case "cancel_many":
		c.Op = &logv1.Command_CancelMany{CancelMany: &logv1.CancelMany{Jobs: manyOf(w)}}
	case "retry_many":
		c.Op = &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: manyOf(w)}}
	case "output":
		c.Op = &logv1.Command_Output{Output: &logv1.Output{Session: r.session(arg(0)), Parts: r.parts(w)}}
	default:
		return c, r.operatorCommand(c, verb, w, arg)
	}
	return c, true
}

func (r *scriptRun) enqueued(w words) []*logv1.NewJob {
	if w.has("none") {
		return nil
	}
	return w.newJobs()
}

func (r *scriptRun) sessionCommand(c *logv1.Command, verb, name string, w words) {
	bind := name
	if as, ok := w.pair["as"]; ok {
		bind = as
	}
	switch verb {
	case "register":
		reg := &logv1.Register{Name: name, Nonce: uint64(w.int("nonce")), FormerGone: w.has("gone"), User: w.pair["user"]}
		if l, ok := w.pair["lanes"]; ok {
			reg.Lanes = lanesOf(l)
		}
		if kinds, ok := w.pair["kinds"]; ok {
			reg.Kinds = strings.Split(kinds, ",")
		}
		if memory, ok := w.pair["mem"]; ok {
			reg.MemoryBytes = memoryOf(memory)
		}
		c.Op = &logv1.Command_Register{Register: with(w, reg)}
		r.bind = append(r.bind, binding{bind, len(r.batch)})
	case "open":
		c.Op = &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Name: name, Nonce: uint64(w.int("nonce"))}}
		r.bind = append(r.bind, binding{bind, len(r.batch)})
	case "drain":
		d := &logv1.Drain{Undo: w.has("undo")}
		if w.has("byname") {
			d.Name = name
		} else {
			d.Session = r.session(name)
		}
		c.Op = &logv1.Command_Drain{Drain: d}
	case "deregister":
		c.Op = &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: r.session(name)}}
	}
}

func (r *scriptRun) finish(session, fence uint64, w words) *logv1.Finish {
	f := &logv1.Finish{Session: session, Fence: fence}
	switch {
	case w.has("ok"):
		f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{}}
	case w.pair["ok"] != "":
		f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: []byte(w.pair["ok"])}}
	case w.has("fail") || w.pair["fail"] != "":
		f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{
			Error: w.pair["fail"] + letters(w.int("error_bytes")), Discard: w.has("discard"), RetryAfterMs: w.optMillis("after")}}
	case w.pair["snooze"] != "":
		f.Outcome = &logv1.Finish_Snooze{Snooze: &logv1.Snooze{DelayMs: mustMillis(w.pair["snooze"])}}
	}
	if rest, ok := w.pair["rest"]; ok {
		offset, data, _ := strings.Cut(rest, ":")
		f.Rest = &logv1.OutputRest{Offset: mustUint(offset), Data: []byte(data + letters(w.int("rest_bytes")))}
	}
	if lane, ok := w.pair["next"]; ok {
		f.Next = &logv1.NextClaim{Lane: uint32(mustUint(lane))}
	}
	return f
}

func (r *scriptRun) operatorCommand(c *logv1.Command, verb string, w words, arg func(int) string) bool {
	switch verb {
	case "set":
		c.Op = &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: arg(0), Settings: with(w, &logv1.QueueSettings{
			Mode: w.optMode("mode"), Limits: w.limits(), MaxRunning: w.optInt("max_running"),
			MaxRunningPerUser: w.optInt("max_running_per_user"), RetentionMs: w.optMillis("retention"),
			RetentionJobs: w.optInt("retention_jobs")})}}
	case "limit":
		c.Op = &logv1.Command_SetLimit{SetLimit: &logv1.SetLimit{Name: arg(0), Settings: with(w, &logv1.LimitSettings{})}}
	case "user":
		c.Op = &logv1.Command_SetUser{SetUser: &logv1.SetUser{Name: arg(0), Settings: with(w, &logv1.UserSettings{}), Clear: w.has("clear")}}
	case "put", "unput", "trigger", "backfill", "fire":
		return r.scheduleCommand(c, verb, w, arg)
	case "pause", "resume":
		if arg(0) == "schedule" {
			return r.scheduleCommand(c, verb, w, arg)
		}
		c.Op = &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: arg(0), Paused: proto.Bool(verb == "pause")}}
	case "delete":
		c.Op = &logv1.Command_DeleteQueue{DeleteQueue: &logv1.DeleteQueue{Name: arg(0)}}
	case "settings":
		s := &logv1.Settings{
			DefaultMode: w.optMode("mode"), Limits: w.limits(), RetentionMs: w.optMillis("retention"),
			RetentionJobs: w.optInt("retention_jobs"), MaxRunningPerUser: w.optInt("max_running_per_user"),
			MaxStateBytes: w.optInt("max_state_bytes"), MaxJobs: w.optInt("max_jobs"), MaxSessions: w.optInt("max_sessions"),
			MaxQueues: w.optInt("max_queues"), MaxUsers: w.optInt("max_users"), MaxIdempotencyKeys: w.optInt("max_keys"),
			MaxOutputBytes: w.optInt("max_output"), MaxSchedules: w.optInt("max_schedules")}
		if v, ok := w.pair["multi_user"]; ok {
			s.MultiUser = proto.Bool(v == "true")
		}
		if v, ok := w.pair["auth"]; ok {
			s.Auth = authOf(v).Enum()
		}
		if v, ok := w.pair["create_queues"]; ok {
			s.CreateQueues = proto.Bool(v == "true")
		}
		c.Op = &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: with(w, s)}}
	case "node":
		c.Op = &logv1.Command_SetNode{SetNode: &logv1.SetNode{Id: arg(0), RaftAddress: arg(1), ApiAddress: arg(2)}}
	case "set_clock":
		c.Op = &logv1.Command_SetClock{SetClock: &logv1.SetClock{NowMs: mustMillis(arg(0))}}
	case "name":
		c.Op = &logv1.Command_NameCluster{NameCluster: with(w, &logv1.NameCluster{Id: w.pair["id"], Name: w.pair["name"], Auth: authOf(w.pair["auth"])})}
	case "forget":
		c.Op = &logv1.Command_ForgetNode{ForgetNode: &logv1.ForgetNode{Id: arg(0)}}
	case "key", "revoke", "use", "note":
		r.keyCommand(c, verb, arg(0), w)
	case "checkpoint":
		c.Op = &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}
	case "unknown":
	default:
		return false
	}
	return true
}

// words is one line of a script: bare words in order, and key=value pairs. A value may stand in double quotes.
type words struct {
	bare []string
	pair map[string]string
}

func splitWords(line string) (words, error) {
	w := words{pair: map[string]string{}}
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimSpace(line) {
		end, quoted := 0, false
		for ; end < len(line) && (quoted || line[end] != ' '); end++ {
			if line[end] == '"' {
				quoted = !quoted
			}
		}
		if quoted {
			return w, fmt.Errorf("open quote in %q", line)
		}
		word := line[:end]
		line = line[end:]
		if key, value, ok := strings.Cut(word, "="); ok {
			w.pair[key] = strings.ReplaceAll(value, `"`, "")
			continue
		}
		w.bare = append(w.bare, strings.ReplaceAll(word, `"`, ""))
	}
	return w, nil
}

func (w words) has(flag string) bool {
	for _, b := range w.bare {
		if b == flag {
			return true
		}
	}
	return false
}

// millis reads "1500", "1500ms", "3s", "2m", "24h" or "30d" (days).
func millis(s string) (int64, error) {
	for _, unit := range []struct {
		suffix string
		size   int64
	}{{"ms", 1}, {"s", 1000}, {"m", 60_000}, {"h", 3_600_000}, {"d", 86_400_000}} {
		if n, ok := strings.CutSuffix(s, unit.suffix); ok {
			v, err := strconv.ParseInt(n, 10, 64)
			return v * unit.size, err
		}
	}
	return strconv.ParseInt(s, 10, 64)
}

// scriptErr carries a mistake in a script out of the parser.
type scriptErr struct{ text string }

func bad(format string, args ...any) { panic(scriptErr{fmt.Sprintf(format, args...)}) }

func mustMillis(s string) int64 {
	v, err := millis(s)
	if err != nil {
		bad("not a duration: %q", s)
	}
	return v
}

func mustUint(s string) uint64 {
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		bad("not a number: %q", s)
	}
	return v
}

func (w words) int(key string) int64 {
	s, ok := w.pair[key]
	if !ok {
		return 0
	}
	v, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		bad("%s: not a number: %q", key, s)
	}
	return v
}

func (w words) optMillis(key string) *int64 {
	if s, ok := w.pair[key]; ok {
		return proto.Int64(mustMillis(s))
	}
	return nil
}

func (w words) optInt(key string) *int64 {
	if _, ok := w.pair[key]; ok {
		return proto.Int64(w.int(key))
	}
	return nil
}

func (w words) optInt32(key string) *int32 {
	if _, ok := w.pair[key]; ok {
		return proto.Int32(int32(w.int(key)))
	}
	return nil
}

func (w words) optMode(key string) *logv1.Mode {
	switch s, ok := w.pair[key]; {
	case !ok:
		return nil
	case s == "fifo":
		return logv1.Mode_MODE_FIFO.Enum()
	case s == "rr":
		return logv1.Mode_MODE_ROUND_ROBIN.Enum()
	default:
		return logv1.Mode_MODE_UNSPECIFIED.Enum()
	}
}

// limits reads lease, beat, attempts, first, factor, most, on_timeout, max_run, exclusion, within, needs, limited_by and cost; nil when none is given.
func (w words) limits() *logv1.Limits {
	l := &logv1.Limits{
		LeaseMs: w.optMillis("lease"), HeartbeatMs: w.optMillis("beat"), MaxAttempts: w.optInt32("attempts"),
		BackoffFirstMs: w.optMillis("first"), BackoffFactorPercent: w.optInt32("factor"), BackoffMostMs: w.optMillis("most"),
		MaxRunMs: w.optMillis("max_run"), ExclusionWindowMs: w.optMillis("exclusion"), StartWithinMs: w.optMillis("within"),
	}
	if needs, ok := w.pair["needs"]; ok {
		l.Needs = &needs
	}
	if entry, ok := w.pair["limited_by"]; ok {
		l.LimitedBy = &entry
	}
	l.Cost = w.optInt("cost")
	switch w.pair["on_timeout"] {
	case "retry":
		l.OnTimeout = logv1.OnTimeout_ON_TIMEOUT_RETRY.Enum()
	case "fail":
		l.OnTimeout = logv1.OnTimeout_ON_TIMEOUT_FAIL.Enum()
	}
	if w.addLinks(l); proto.Size(l) == 0 {
		return nil
	}
	return l
}

func lanesOf(s string) []*logv1.Lane {
	lanes, _, err := scheduler.ParseLanes(s)
	if err != nil {
		bad("lanes %q: %v", s, err)
	}
	var out []*logv1.Lane
	for _, l := range lanes {
		out = append(out, &logv1.Lane{Chain: l.Chain, Slots: l.Slots, MemoryBytes: l.MemoryBytes, ReservedBytes: l.ReservedBytes})
	}
	return out
}

func memoryOf(s string) uint64 {
	for suffix, size := range map[string]uint64{"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30} {
		if n, ok := strings.CutSuffix(s, suffix); ok {
			return mustUint(n) * size
		}
	}
	return mustUint(s)
}

// newJobs reads "jobs=A1,A2,B1" (user by the letters, kind the whole word) or one job; the other pairs hold for each.
func (w words) newJobs() []*logv1.NewJob {
	one := &logv1.NewJob{
		Kind: w.pair["kind"], Queue: w.pair["queue"], User: w.pair["user"], Priority: int32(w.int("prio")),
		Payload: []byte(w.pair["payload"]), IdempotencyKey: w.pair["key"], Limits: w.limits(), InsertFront: w.has("front"),
		Coordinator: w.pair["coordinator"],
	}
	if one.Kind == "" {
		one.Kind = "k"
	}
	if n := w.int("payload_bytes"); n > 0 {
		one.Payload = make([]byte, n)
	}
	if len(one.Payload) == 0 {
		one.Payload = nil
	}
	if d, ok := w.pair["delay"]; ok {
		one.DelayMs = mustMillis(d)
	}
	if d, ok := w.pair["at"]; ok {
		one.RunAtMs = mustMillis(d)
	}
	if m, ok := w.pair["mem"]; ok {
		one.MemoryBytes = memoryOf(m)
	}
	if label, ok := w.pair["label"]; ok {
		k, v, _ := strings.Cut(label, ":")
		one.Labels = []*logv1.Label{{Key: k, Value: v}}
	}
	list, ok := w.pair["jobs"]
	if !ok {
		n := max(w.int("n"), 1)
		var out []*logv1.NewJob
		for range n {
			out = append(out, proto.Clone(one).(*logv1.NewJob))
		}
		return out
	}
	var out []*logv1.NewJob
	for _, name := range strings.Split(list, ",") {
		j := proto.Clone(one).(*logv1.NewJob)
		j.Kind, j.User = name, strings.TrimRight(name, "0123456789")
		out = append(out, j)
	}
	return out
}

// fence reads "1.7" (epoch, counter), "job:3" (the fence that job 3 has now) or a plain number.
func (r *scriptRun) fence(s string) uint64 {
	if id, ok := strings.CutPrefix(s, "job:"); ok {
		j, ok := r.m.Job(fsm.JobID(mustUint(id)))
		if !ok {
			bad("no job %s", id)
		}
		return j.GetFence()
	}
	if epoch, counter, ok := strings.Cut(s, "."); ok {
		return mustUint(epoch)<<40 | mustUint(counter)
	}
	return mustUint(s)
}

// session reads a name bound by register or open, or a plain number. A name that the gathering batch binds ends that batch.
func (r *scriptRun) session(s string) uint64 {
	for _, b := range r.bind {
		if b.name == s {
			r.flush()
			break
		}
	}
	if id, ok := r.names[s]; ok {
		return id
	}
	return mustUint(s)
}

func (r *scriptRun) fences(list []string) (out []uint64) {
	for _, s := range list {
		out = append(out, r.fence(s))
	}
	return out
}
