package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// keyQuota is a field of KeyQuota. Key files use its name, and flags the name with dashes.
type keyQuota struct{ name, usage string }

var keyQuotas = []keyQuota{
	{"max_jobs", "maximum `number` of the key's unfinished jobs, including those of its schedules"},
	{"max_bytes", "maximum total `size` of the key's unfinished jobs and their output, such as 64MiB"},
	{"max_idempotency_keys", "maximum `number` of idempotency keys that the cluster remembers for the key"},
	{"max_queues", "maximum `number` of queues that the key creates by enqueueing to them"},
	{"max_schedules", "maximum `number` of the key's schedules"},
	{"max_sessions", "maximum `number` of the key's worker and client sessions"},
	{"max_users", "maximum `number` of user names that a key for all users introduces"},
	{"max_new_users_per_minute", "maximum `number` of user names that a key for all users introduces per minute"},
}

func (q keyQuota) flag() string { return strings.ReplaceAll(q.name, "_", "-") }

func (q keyQuota) isSize() bool { return q.name == "max_bytes" }

func (q keyQuota) field() protoreflect.FieldDescriptor {
	return (*fairlanev1.KeyQuota)(nil).ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(q.name))
}

func (q keyQuota) text(k *fairlanev1.Key) string {
	n := k.GetQuota().ProtoReflect().Get(q.field()).Int()
	if q.isSize() && n > 0 {
		return input.SizeText(uint64(n))
	}
	return numberOrNone(n)
}

// set parses a limit and stores it in the key.
func (q keyQuota) set(k *fairlanev1.Key, text string) error {
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err != nil && q.isSize():
		size, err := input.Size(text)
		if err != nil {
			return err
		}
		n = int64(min(size, 1<<62))
	case err != nil || n < 0:
		return errors.New("expected a whole number, or 0 for no limit")
	}
	if k.Quota == nil {
		k.Quota = &fairlanev1.KeyQuota{}
	}
	k.Quota.ProtoReflect().Set(q.field(), protoreflect.ValueOfInt64(n))
	if proto.Size(k.Quota) == 0 {
		k.Quota = nil
	}
	return nil
}

func quotaFields() (fields []keyField) {
	for _, q := range keyQuotas {
		fields = append(fields, keyField{q.name, q.text})
	}
	return fields
}

// quotaText lists a key's quotas in one cell.
func quotaText(k *fairlanev1.Key) string {
	var parts []string
	for _, q := range keyQuotas {
		if text := q.text(k); text != "" {
			parts = append(parts, q.name+"="+text)
		}
	}
	return strings.Join(parts, ", ")
}

// usageRow prints how much of each of its quotas a key uses, if it has any and the node reports it.
func usageRow(w io.Writer, k *fairlanev1.Key) {
	var parts []string
	for _, q := range keyQuotas {
		if limit := q.text(k); limit != "" && k.GetUsage() != nil {
			parts = append(parts, q.name+" "+cmp.Or(q.text(&fairlanev1.Key{Quota: k.GetUsage()}), "0")+" of "+limit)
		}
	}
	if len(parts) > 0 {
		row(w, "usage", strings.Join(parts, ", "))
	}
}

// whenOmitted says what a key gets without a field. An empty value, as from an unset environment
// variable, would mean the same, so it is refused.
var whenOmitted = map[string]string{
	"users": "to use the role's default users", "queues": "to allow every queue", "kinds": "to allow every kind",
	"prefix": "to allow every name", "expires": "for a key that never expires",
}

// lifted describes the restrictions that a change removes from a key. Each note starts with verb.
func lifted(before, now *fairlanev1.Key, verb string) (notes []string) {
	allUsers := func(k *fairlanev1.Key) bool { return slices.Contains(k.GetUsers(), "*") }
	for _, restriction := range []struct {
		name    string
		removed bool
		now     string
	}{
		{"prefix", before.GetPrefix() != "" && now.GetPrefix() == "", "is no longer limited to names that start with " + before.GetPrefix()},
		{"users", !allUsers(before) && allUsers(now), "acts for every user"},
		{"queues", len(before.GetQueues()) > 0 && len(now.GetQueues()) == 0, "can use every queue"},
		{"kinds", len(before.GetKinds()) > 0 && len(now.GetKinds()) == 0, "can use every kind"},
		{"expiry", before.GetExpiresMs() != 0 && now.GetExpiresMs() == 0, "never expires"},
	} {
		if !restriction.removed {
			continue
		}
		if now.GetPrefix() != "" && (restriction.name == "users" || restriction.name == "queues") {
			restriction.now += " with the prefix " + now.GetPrefix()
		}
		notes = append(notes, fmt.Sprintf("%s the %s restriction of key %s, so that it %s", verb, restriction.name, now.GetName(), restriction.now))
	}
	return notes
}

// tryKey sends a request as a dry run. An older release ignores a prefix and quotas, and would
// store a key without them, so it is an error if they are missing from the response.
func (a *app) tryKey(ctx context.Context, put *fairlanev1.PutKeyRequest) (*fairlanev1.PutKeyResponse, error) {
	trial := proto.CloneOf(put)
	trial.DryRun = true
	res, err := call(ctx, a, keysOf, keyService.PutKey, trial)
	if err == nil && (res.GetKey().GetPrefix() != put.GetKey().GetPrefix() || quotaText(res.GetKey()) != quotaText(put.GetKey())) {
		return nil, errors.New("the cluster runs an older release, which does not support a prefix or quotas on API keys. Nothing was changed. Upgrade every node first")
	}
	if err == nil && res.GetKey().GetAllowPause() != put.GetKey().GetAllowPause() {
		return nil, errors.New(compat.AllowPauseTooOld)
	}
	if err == nil && res.GetKey().GetAllowChildren() != put.GetKey().GetAllowChildren() {
		return nil, errors.New(compat.AllowChildrenTooOld)
	}
	return res, err
}

// checkKeySupported returns an error if the cluster would ignore a part of the key.
func (a *app) checkKeySupported(ctx context.Context, put *fairlanev1.PutKeyRequest) (err error) {
	if put.GetKey().GetPrefix() != "" || put.GetKey().GetQuota() != nil || put.GetKey().GetAllowPause() || put.GetKey().GetAllowChildren() {
		_, err = a.tryKey(ctx, put)
	}
	return err
}
