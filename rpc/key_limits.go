package rpc

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// isOperatorKey reports whether a key has a role to which restrictions do not apply.
func isOperatorKey(key *v1.Key) bool {
	return slices.Contains(key.GetRoles(), v1.Role_ROLE_OPERATOR) || slices.Contains(key.GetRoles(), v1.Role_ROLE_ADMIN)
}

// keyPrefix checks a key's prefix, and that its queues and users have it.
func (f *fields) keyPrefix(key *v1.Key) {
	prefix := key.GetPrefix()
	if prefix == "" {
		return
	}
	quoted := strconv.Quote(rpcerr.Shorten(prefix))
	f.text("key.prefix", prefix, fsm.MaxPrefixBytes)
	f.check(fsm.ValidPrefix(prefix), "key.prefix", quoted, "specify 1 to "+strconv.Itoa(fsm.MaxPrefixBytes)+
		" characters from A-Z, a-z, 0-9 and _ - . that do not start with a hyphen or dot")
	f.check(!isOperatorKey(key), "key.prefix", quoted+" on an operator or admin key, which can see and change everything",
		"omit the prefix, or use only the roles viewer, client and worker")
	want := "specify only names that start with the key's prefix " + quoted
	for _, queue := range key.GetQueues() {
		f.check(strings.HasPrefix(queue, prefix), "key.queues", strconv.Quote(rpcerr.Shorten(queue)), want)
	}
	for _, user := range key.GetUsers() {
		f.check(user == everyUser || strings.HasPrefix(user, prefix), "key.users", strconv.Quote(rpcerr.Shorten(user)), want+`, or "*" for all such users`)
	}
}

func (f *fields) keyQuota(quota *v1.KeyQuota) {
	message := quota.ProtoReflect()
	for i, all := 0, message.Descriptor().Fields(); i < all.Len(); i++ {
		f.between("key.quota."+string(all.Get(i).Name()), message.Get(all.Get(i)).Int(), 0, maxQuota, "(0 means no limit)")
	}
}

// maxQuota is the largest that the state stores.
const maxQuota = 1 << 53

// keyWarnings reports restrictions that have no effect on a key.
func keyWarnings(key *v1.Key) []string {
	if !isOperatorKey(key) {
		return nil
	}
	var ignored []string
	for _, restriction := range []struct {
		name string
		set  bool
	}{
		{"users", len(key.GetUsers()) > 0 && !slices.Contains(key.GetUsers(), everyUser)}, {"queues", len(key.GetQueues()) > 0},
		{"kinds", len(key.GetKinds()) > 0}, {"max_slots", key.GetMaxSlots() > 0}, {"quotas", proto.Size(key.GetQuota()) > 0},
	} {
		if restriction.set {
			ignored = append(ignored, restriction.name)
		}
	}
	if len(ignored) == 0 {
		return nil
	}
	return []string{"the restrictions of key " + key.GetName() + " (" + strings.Join(ignored, ", ") + ") have no effect, because an operator or admin " +
		"can see and change everything. To restrict the key, use only the roles viewer, client and worker."}
}

// quotaFrom returns nil for a quota without a limit, which a cluster of any format version accepts.
func quotaFrom(q *v1.KeyQuota) *logv1.KeyQuota {
	if proto.Size(q) == 0 {
		return nil
	}
	return &logv1.KeyQuota{
		MaxJobs: q.GetMaxJobs(), MaxBytes: q.GetMaxBytes(), MaxIdempotencyKeys: q.GetMaxIdempotencyKeys(), MaxQueues: q.GetMaxQueues(),
		MaxSchedules: q.GetMaxSchedules(), MaxSessions: q.GetMaxSessions(), MaxUsers: q.GetMaxUsers(), MaxNewUsersPerMinute: q.GetMaxNewUsersPerMinute(),
	}
}

func quotaAnswer(q *logv1.KeyQuota) *v1.KeyQuota {
	if q == nil {
		return nil
	}
	return &v1.KeyQuota{
		MaxJobs: q.GetMaxJobs(), MaxBytes: q.GetMaxBytes(), MaxIdempotencyKeys: q.GetMaxIdempotencyKeys(), MaxQueues: q.GetMaxQueues(),
		MaxSchedules: q.GetMaxSchedules(), MaxSessions: q.GetMaxSessions(), MaxUsers: q.GetMaxUsers(), MaxNewUsersPerMinute: q.GetMaxNewUsersPerMinute(),
	}
}
