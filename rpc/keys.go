package rpc

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// formerTime for which the former secrets of a key stay valid beside a new one, unless the caller says otherwise.
	formerTime = 24 * time.Hour
	// everyUser in the list of a key's users.
	everyUser = "*"
	// keyAttempts: how often a PutKey is tried again because the key came or went meanwhile.
	keyAttempts = 10
)

func checkPutKey(r *v1.PutKeyRequest) error {
	const roles = "specify client, worker, viewer, operator or admin, each at most once"
	var f fields
	key := r.GetKey()
	f.check(key != nil, "key", "missing", `specify the key, at least {"key":{"name":"...","roles":["ROLE_CLIENT"]}}`)
	f.keyName("key.name", key.GetName())
	f.check(len(key.GetRoles()) != 0, "key.roles", "missing", roles)
	for i, role := range key.GetRoles() {
		f.check(access.RoleOf(role) != access.Nobody && !slices.Contains(key.GetRoles()[:i], role), "key.roles", role.String(), roles)
	}
	f.names("key.users", key.GetUsers(), func(field, user string) { f.text(field, user, fsm.MaxTextBytes) })
	f.names("key.queues", key.GetQueues(), f.requiredQueue)
	f.names("key.kinds", key.GetKinds(), func(field, kind string) { f.requiredText(field, kind, fsm.MaxTextBytes, "each entry is a job kind") })
	has := func(role v1.Role) bool { return slices.Contains(key.GetRoles(), role) }
	f.keyPrefix(key)
	f.keyQuota(key.GetQuota())
	f.check(!key.GetAllowPause() || key.GetPrefix() != "" && has(v1.Role_ROLE_CLIENT), "key.allow_pause", "set on a key without a prefix or without the role client",
		"give the key both, or turn allow_pause off; an operator or admin key can pause every queue without it")
	f.check(!key.GetAllowChildren() || has(v1.Role_ROLE_WORKER), "key.allow_children", "set on a key without the role worker",
		"give the key that role, or turn allow_children off; the key that enqueues the parent does not need it")
	f.check(len(key.GetUsers()) != 0 || key.GetPrefix() != "" || !has(v1.Role_ROLE_WORKER) || !has(v1.Role_ROLE_VIEWER) && !has(v1.Role_ROLE_CLIENT), "key.users", "missing",
		`list the users, or "*" for all users: without any, a worker would get every job, and a client or viewer would see almost none`)
	f.between("key.max_slots", key.GetMaxSlots(), 0, math.MaxInt32, "slots (0 means no limit)")
	f.between("key.calls_per_second", key.GetCallsPerSecond(), -1, math.MaxInt32, "calls (0 means the default limit, -1 means unlimited)")
	f.between("key.expires_ms", key.GetExpiresMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means never)")
	f.text("key.description", key.GetDescription(), fsm.MaxDescriptionBytes)
	f.longName("key.group", key.GetGroup())
	f.secretHash(r.GetSecretSha256())
	return f.result()
}

// keyName of an API key.
func (f *fields) keyName(field, value string) {
	f.check(value != "", field, "missing", "specify the name of the key")
	f.text(field, value, fsm.MaxKeyNameBytes)
	f.check(fsm.ValidKeyName(value), field, strconv.Quote(rpcerr.Shorten(value)), "specify a name of 1 to "+strconv.Itoa(fsm.MaxKeyNameBytes)+" characters from a-z, 0-9, dot, dash and underscore")
}

// names that a key lists.
func (f *fields) names(field string, names []string, check func(field, name string)) {
	f.atMost(field, len(names), fsm.MaxKeyValues, "names", "")
	for _, name := range names {
		check(field, name)
	}
}

// secretHash in hex; empty: none. What is wrong with it is not repeated: it may be the secret itself.
func (f *fields) secretHash(value string) {
	f.text("secret_sha256", value, 2*sha256.Size)
	hash, err := hex.DecodeString(value)
	f.check(value == "" || err == nil && len(hash) == sha256.Size, "secret_sha256", strconv.Itoa(len(value))+" characters",
		`specify the SHA-256 of the secret as 64 hex digits: printf %s "$SECRET" | sha256sum`)
}

// putKey makes a key or changes what it may do. On this node, which leads.
func (s *server) putKey(ctx context.Context, r *v1.PutKeyRequest) (*v1.PutKeyResponse, error) {
	key := keyFrom(r.GetKey())
	if r.GetDryRun() {
		return s.tryPutKey(ctx, key, r)
	}
	for attempt := 1; ; attempt++ {
		old := s.lookKey(key.GetName())
		put := &logv1.PutKey{Key: key, CreateOnly: r.GetCreateOnly()}
		secret := ""
		switch {
		case r.GetSecretSha256() != "":
			s.replaceSecret(put, old, r.GetSecretSha256(), formerTime)
		case old == nil:
			secret = access.NewSecret()
			put.Secret, put.CreateOnly = newSecret(secret), true
		default:
			put.ChangeOnly = !put.CreateOnly
		}
		result, _, err := s.submit(ctx, &logv1.Command{Op: &logv1.Command_PutKey{PutKey: put}}, 0)
		if err != nil {
			return nil, err
		}
		overtaken := result.GetRefusal().GetReason() == logv1.Reason_REASON_KEY_EXISTS && !r.GetCreateOnly() ||
			result.GetRefusal().GetReason() == logv1.Reason_REASON_UNKNOWN_KEY
		if overtaken && attempt < keyAttempts {
			continue
		}
		if result.GetRefusal() != nil {
			return nil, rpcerr.Refused(result.GetRefusal(), "key", key.GetName())
		}
		return &v1.PutKeyResponse{
			Key: s.keyAnswer(result.GetKey().GetKey()), Secret: secret, Created: result.GetKey().GetCreated(), Position: convert.PositionOf(result),
			Warnings: append(keyWarnings(r.GetKey()), s.reuseWarnings(key.GetName(), result.GetKey().GetCreated())...),
		}, nil
	}
}

// tryPutKey says what a PutKey would do.
func (s *server) tryPutKey(ctx context.Context, key *logv1.ApiKey, r *v1.PutKeyRequest) (*v1.PutKeyResponse, error) {
	if err := s.freshen(ctx); err != nil {
		return nil, err
	}
	// Clients rely on a dry run to learn whether every node supports a prefix and quotas.
	if err := s.node.AwaitKeyRules(ctx, key); err != nil {
		return nil, err
	}
	old := s.lookKey(key.GetName())
	if old != nil && r.GetCreateOnly() {
		return nil, rpcerr.New(rpcerr.KeyExists, "key", key.GetName())
	}
	key.Secrets, key.CreatedMs, key.CreatedBy, key.LastUsedMs = old.GetSecrets(), old.GetCreatedMs(), old.GetCreatedBy(), old.GetLastUsedMs()
	out := &v1.PutKeyResponse{Key: s.keyAnswer(key), Created: old == nil, Warnings: keyWarnings(r.GetKey())}
	out.Warnings = append(out.Warnings, s.reuseWarnings(key.GetName(), old == nil)...)
	if put := (&logv1.PutKey{}); r.GetSecretSha256() != "" {
		if s.replaceSecret(put, old, r.GetSecretSha256(), formerTime); put.FormerExpiresMs != 0 {
			out.Key.Secrets = append(out.Key.Secrets, &v1.KeySecret{})
		}
	}
	return out, nil
}

// lookKey in this node's own state; nil: there is none.
func (s *server) lookKey(name string) (key *logv1.ApiKey) {
	s.node.View(func(m *fsm.Machine) { key = m.Key(name) })
	return key
}

func newSecret(secret string) *logv1.Secret {
	hash := access.Hash(secret)
	return &logv1.Secret{Hash: hash[:], Ending: access.Ending(secret)}
}

// replaceSecret puts a secret whose hash the caller gave beside the former ones, which end after a while. If the key has it already, nothing changes.
func (s *server) replaceSecret(put *logv1.PutKey, old *logv1.ApiKey, hexHash string, former time.Duration) {
	hash, _ := hex.DecodeString(hexHash) // checked
	put.Secret = &logv1.Secret{Hash: hash}
	if !slices.ContainsFunc(old.GetSecrets(), func(known *logv1.Secret) bool { return string(known.GetHash()) == string(hash) }) {
		put.FormerExpiresMs = s.endOfFormer(former)
	}
}

// endOfFormer secrets, on the cluster's clock.
func (s *server) endOfFormer(after time.Duration) int64 {
	return max(1, s.clusterClock()+after.Milliseconds())
}

func checkRotateKey(r *v1.RotateKeyRequest) error {
	var f fields
	f.keyName("name", r.GetName())
	f.optional("former_ms", r.FormerMs, fsm.MaxDurationMs, "ms (0 revokes the previous secrets immediately)")
	f.secretHash(r.GetSecretSha256())
	return f.result()
}

// rotateKey gives a key another secret. On this node, which leads.
func (s *server) rotateKey(ctx context.Context, r *v1.RotateKeyRequest) (*v1.RotateKeyResponse, error) {
	former := formerTime
	if r.FormerMs != nil {
		former = time.Duration(r.GetFormerMs()) * time.Millisecond
	}
	put := &logv1.PutKey{Key: &logv1.ApiKey{Name: r.GetName()}, ChangeOnly: true}
	secret := ""
	if r.GetSecretSha256() != "" {
		s.replaceSecret(put, s.lookKey(r.GetName()), r.GetSecretSha256(), former)
	} else {
		secret = access.NewSecret()
		put.Secret, put.FormerExpiresMs = newSecret(secret), s.endOfFormer(former)
	}
	result, err := s.propose(ctx, &logv1.Command{Op: &logv1.Command_PutKey{PutKey: put}}, "key", r.GetName())
	if err != nil {
		return nil, err
	}
	return &v1.RotateKeyResponse{Key: s.keyAnswer(result.GetKey().GetKey()), Secret: secret, Position: convert.PositionOf(result)}, nil
}

func checkRevokeKey(r *v1.RevokeKeyRequest) error {
	var f fields
	f.keyName("name", r.GetName())
	return f.result()
}

func revokeKeyCommand(r *v1.RevokeKeyRequest) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: r.GetName()}}}
}

func revokeKeyResponse(_ *v1.RevokeKeyRequest, result *logv1.Result) (*v1.RevokeKeyResponse, error) {
	remaining := result.GetKey()
	return &v1.RevokeKeyResponse{Position: convert.PositionOf(result), Schedules: remaining.GetSchedules(), ScheduleCount: remaining.GetScheduleCount()}, nil
}

func checkListKeys(r *v1.ListKeysRequest) error {
	var f fields
	if r.GetAfterName() != "" {
		f.keyName("after_name", r.GetAfterName())
	}
	f.page(r.GetLimit(), "keys")
	return f.result()
}

func (s *server) listKeys(_ context.Context, r *v1.ListKeysRequest) (*v1.ListKeysResponse, error) {
	limit := cmp.Or(int(r.GetLimit()), usualPage)
	out := &v1.ListKeysResponse{}
	var keys []*logv1.ApiKey
	s.node.View(func(m *fsm.Machine) {
		out.Index = m.AppliedIndex()
		m.Keys(r.GetAfterName(), func(key *logv1.ApiKey) bool {
			keys = append(keys, key)
			return len(keys) <= limit
		})
	})
	for _, key := range keys {
		out.Keys = append(out.Keys, s.keyAnswer(key))
	}
	s.addUsage(out.Keys...)
	if n := min(limit, fitting(out.Keys, sizeInJSON)); n < len(out.Keys) {
		out.Keys, out.NextAfterName = out.Keys[:n], out.Keys[n-1].GetName()
	}
	return out, nil
}

// addUsage adds to each key how much of its quotas it uses.
func (s *server) addUsage(keys ...*v1.Key) {
	s.node.View(func(m *fsm.Machine) {
		for _, key := range keys {
			key.Usage = quotaAnswer(m.KeyUsage(key.GetName()))
		}
	})
}

func (s *server) whoAmI(ctx context.Context, _ *v1.WhoAmIRequest) (*v1.WhoAmIResponse, error) {
	caller := access.From(ctx)
	out := &v1.WhoAmIResponse{}
	if s.node.CaughtUp() { // else it would be that of long ago
		s.node.View(func(m *fsm.Machine) { out.Auth = explain.Auth(m.Auth()) })
	}
	if caller == nil { // another node
		return out, nil
	}
	out.Name = caller.Name
	for role := v1.Role_ROLE_VIEWER; role <= v1.Role_ROLE_ADMIN; role++ {
		if caller.Roles&access.RoleOf(role) != 0 {
			out.Roles = append(out.Roles, role)
		}
	}
	if caller.Key != nil {
		out.Key = s.keyAnswer(caller.Key)
		s.addUsage(out.Key)
	}
	return out, nil
}

// listKeyless lists who called this node without a key.
func (s *server) listKeyless(context.Context, *v1.ListKeylessRequest) (*v1.ListKeylessResponse, error) {
	callers, more := s.keyless.List()
	return &v1.ListKeylessResponse{NodeId: s.node.ID(), Callers: callers, More: more}, nil
}

func checkListAudit(r *v1.ListAuditRequest) error {
	var f fields
	f.check(r.GetBeforeIndex() != 0 || r.GetBeforePlace() == 0, "before_index", "missing although before_place is set", "specify the position of the last entry that you received")
	f.page(r.GetLimit(), "entries")
	return f.result()
}

func (s *server) listAudit(_ context.Context, r *v1.ListAuditRequest) (*v1.ListAuditResponse, error) {
	limit := cmp.Or(int(r.GetLimit()), usualPage)
	out := &v1.ListAuditResponse{}
	var records []*logv1.AuditRecord
	s.node.View(func(m *fsm.Machine) {
		out.Index = m.AppliedIndex()
		m.Audit(r.GetBeforeIndex(), r.GetBeforePlace(), func(record *logv1.AuditRecord) bool {
			records = append(records, record)
			return len(records) <= limit
		})
	})
	for _, record := range records {
		out.Entries = append(out.Entries, auditAnswer(record))
	}
	if n := min(limit, fitting(out.Entries, sizeInJSON)); n < len(out.Entries) {
		out.Entries, out.More = out.Entries[:n], true
	}
	return out, nil
}

func auditAnswer(record *logv1.AuditRecord) *v1.AuditEntry {
	out := &v1.AuditEntry{
		Position: &v1.Position{Index: record.GetIndex(), Place: record.GetPlace()}, AtMs: record.GetAtMs(), By: record.GetBy(), Action: record.GetAction(),
		About: make(map[string]string, len(record.GetAbout())), Text: explain.Audit(record),
	}
	for _, about := range record.GetAbout() {
		out.About[about.GetKey()] = about.GetValue()
	}
	return out
}

func checkUseKeys(r *v1.UseKeysRequest) error {
	var f fields
	f.atMost("uses", len(r.GetUses()), fsm.MaxKeyUses, "uses", " per request")
	for _, use := range r.GetUses() {
		f.keyName("uses.name", use.GetName())
		f.between("uses.at_ms", use.GetAtMs(), 0, fsm.MaxInstantMs, "ms since 1970")
	}
	return f.result()
}

func useKeysCommand(r *v1.UseKeysRequest) *logv1.Command {
	uses := make([]*logv1.KeyUse, len(r.GetUses()))
	for i, use := range r.GetUses() {
		uses[i] = &logv1.KeyUse{Name: use.GetName(), AtMs: use.GetAtMs()}
	}
	return &logv1.Command{Op: &logv1.Command_UseKeys{UseKeys: &logv1.UseKeys{Uses: uses}}}
}

func useKeysResponse(*v1.UseKeysRequest, *logv1.Result) (*v1.UseKeysResponse, error) {
	return &v1.UseKeysResponse{}, nil
}

// keyFrom a checked request: rights alone. Where users are left out, a client acts as the user of its key's name, a worker gets every user's jobs, and
// a viewer sees no job whole. With a prefix, each of them acts for all users with that prefix.
func keyFrom(key *v1.Key) *logv1.ApiKey {
	out := &logv1.ApiKey{
		Name: key.GetName(), Queues: namesFrom(key.GetQueues()), Kinds: namesFrom(key.GetKinds()), MaxSlots: key.GetMaxSlots(),
		CallsPerSecond: key.GetCallsPerSecond(), ExpiresMs: key.GetExpiresMs(), Description: key.GetDescription(), Group: key.GetGroup(),
		Prefix: key.GetPrefix(), Quota: quotaFrom(key.GetQuota()), AllowPause: key.GetAllowPause(), AllowChildren: key.GetAllowChildren(),
	}
	var roles access.Role
	for _, role := range key.GetRoles() {
		out.Roles = append(out.Roles, logv1.Role(role))
		roles |= access.RoleOf(role)
	}
	slices.Sort(out.Roles)
	switch {
	case slices.Contains(key.GetUsers(), everyUser), len(key.GetUsers()) == 0 && key.GetPrefix() != "":
		out.AllUsers = true
	case len(key.GetUsers()) > 0:
		out.Users = namesFrom(key.GetUsers())
	case roles&access.Client != 0:
		out.Users = []string{key.GetName()}
	case roles&access.Worker != 0:
		out.AllUsers = true
	}
	return out
}

// namesFrom a list: sorted, each once.
func namesFrom(names []string) []string {
	out := slices.Clone(names)
	slices.Sort(out)
	return slices.Compact(out)
}

// keyAnswer shows a key with the secrets that are valid.
func (s *server) keyAnswer(key *logv1.ApiKey) *v1.Key {
	out := &v1.Key{
		Name: key.GetName(), Users: key.GetUsers(), Queues: key.GetQueues(), Kinds: key.GetKinds(), MaxSlots: key.GetMaxSlots(),
		CallsPerSecond: key.GetCallsPerSecond(), ExpiresMs: key.GetExpiresMs(), Description: key.GetDescription(), Group: key.GetGroup(),
		CreatedMs: key.GetCreatedMs(), CreatedBy: key.GetCreatedBy(), LastUsedMs: key.GetLastUsedMs(),
		Prefix: key.GetPrefix(), Quota: quotaAnswer(key.GetQuota()), AllowPause: key.GetAllowPause(), AllowChildren: key.GetAllowChildren(),
	}
	if key.GetAllUsers() {
		out.Users = []string{everyUser}
	}
	for _, role := range key.GetRoles() {
		out.Roles = append(out.Roles, v1.Role(role))
	}
	now := s.clusterClock()
	for _, secret := range key.GetSecrets() {
		if secret.GetExpiresMs() == 0 || secret.GetExpiresMs() > now {
			out.Secrets = append(out.Secrets, &v1.KeySecret{
				Ending: secret.GetEnding(), CreatedMs: secret.GetCreatedMs(), ExpiresMs: secret.GetExpiresMs(), Session: secret.GetSession(),
			})
		}
	}
	return out
}
