package fsm

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// forEveryCommand runs a subtest for each command of the log, with all of its fields unset.
func forEveryCommand(t *testing.T, test func(*testing.T, string, *logv1.Command, protoreflect.Message)) {
	t.Helper()
	ops := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	for i := range ops.Len() {
		c, name := &logv1.Command{}, string(ops.Get(i).Name())
		op := c.ProtoReflect().Mutable(ops.Get(i)).Message()
		t.Run(name, func(t *testing.T) { test(t, name, c, op) })
	}
}

func TestEveryCommandHasRow(t *testing.T) {
	// Nodes of earlier releases rely on these numbers. Add new commands, but never move one.
	introduced := map[uint32]string{
		2: `register open_session drain deregister enqueue claim heartbeat finish release output cancel
			retry cancel_many retry_many set_queue delete_queue set_settings set_node checkpoint`,
		5: `put_schedule delete_schedule pause_schedule resume_schedule trigger_schedule
			backfill_schedule fire set_clock name_cluster forget_node`,
		7: `put_key revoke_key use_keys note`,
		8: `set_user set_limit delete_limit pause_limit resume_limit update_job update_many delete_job
			delete_many seal_batch`,
		9: `save_checkpoints enqueue_children signal_job`,
	}
	forEveryCommand(t, func(t *testing.T, name string, c *logv1.Command, _ protoreflect.Message) {
		row := rowOf(c)
		if row.roles == nil || row.phase == 0 || row.urgency == 0 || row.weight == nil || row.growth == 0 || row.resend == 0 {
			t.Fatalf("a column has its zero value: %+v", row)
		}
		if Needs(c) != row.format || !slices.Contains(strings.Fields(introduced[row.format]), name) {
			t.Errorf("its row has format version %d and it needs %d, but this test does not list it there", row.format, Needs(c))
		}
	})
}

// judgeLimits permits a command that it has no case for, so a forgotten case would let an API key
// change another key's session, job or schedule.
func TestEveryCommandChecksOwnership(t *testing.T) {
	// These create something new, or check each job while they run.
	checkedLater := strings.Fields("register open_session enqueue cancel_many retry_many update_many delete_many")
	key := &logv1.ApiKey{Name: "team", Roles: anyMember, AllUsers: true, Prefix: "team_"}
	m := newMachine(nil)
	m.Apply(1, &logv1.Batch{Rules: Rules, Commands: []*logv1.Command{
		{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key, Secret: &logv1.Secret{Hash: make([]byte, 32)}}}},
		{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Name: "other", Nonce: 1}}},
		{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k"}}}}},
	}})
	forEveryCommand(t, func(t *testing.T, name string, c *logv1.Command, op protoreflect.Message) {
		for _, id := range []protoreflect.Name{"session", "job"} {
			if field := op.Descriptor().Fields().ByName(id); field != nil {
				op.Set(field, protoreflect.ValueOfUint64(1))
			}
		}
		if refusal := m.Judge(key.GetName(), c); (refusal == nil) != slices.Contains(checkedLater, name) {
			t.Errorf("refusal %v: the command needs either a case in judgeLimits or a place in checkedLater", refusal)
		}
	})
}
