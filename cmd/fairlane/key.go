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
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/fsm"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func newKeyCmd(a *app) *cobra.Command {
	key := &cobra.Command{Use: "key", Short: "Create and manage API keys"}
	get, set, rotate, revoke := newKeyGetCmd(a), newKeySetCmd(a), newKeyRotateCmd(a), newKeyRevokeCmd(a)
	a.suggest("UNKNOWN_KEY", "key", a.keyNames, get, set, rotate, revoke)
	key.AddCommand(newKeyCreateCmd(a), newKeyListCmd(a), get, set, rotate, revoke, newKeyWhoamiCmd(a), newKeyApplyCmd(a))
	a.dataFlag(key.Commands()...)
	key.AddCommand(newKeyGenerateCmd(a))
	return key
}

// keyField is one thing that a key says.
type keyField struct {
	name string
	text func(*fairlanev1.Key) string
}

// keyFields in the order in which they are shown.
var keyFields = slices.Concat([]keyField{
	{"roles", func(k *fairlanev1.Key) string { return rolesText(k.GetRoles()) }},
	{"prefix", (*fairlanev1.Key).GetPrefix},
	{"users", func(k *fairlanev1.Key) string { return strings.Join(k.GetUsers(), ", ") }},
	{"queues", func(k *fairlanev1.Key) string { return strings.Join(k.GetQueues(), ", ") }},
	{"kinds", func(k *fairlanev1.Key) string { return strings.Join(k.GetKinds(), ", ") }},
	{"allow_pause", func(k *fairlanev1.Key) string { return map[bool]string{true: "true"}[k.GetAllowPause()] }},
	{"allow_children", func(k *fairlanev1.Key) string { return map[bool]string{true: "true"}[k.GetAllowChildren()] }},
	{"max_slots", func(k *fairlanev1.Key) string { return numberOrNone(k.GetMaxSlots()) }},
}, quotaFields(), []keyField{
	{"calls_per_second", func(k *fairlanev1.Key) string { return numberOrNone(k.GetCallsPerSecond()) }},
	{"expires", func(k *fairlanev1.Key) string { return instant(k.GetExpiresMs()) }},
	{"description", func(k *fairlanev1.Key) string { return k.GetDescription() }},
	{"group", func(k *fairlanev1.Key) string { return k.GetGroup() }},
})

func numberOrNone(n int64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(n, 10)
}

func roleName(r fairlanev1.Role) string { return input.Word(r, "none") }

func rolesText(roles []fairlanev1.Role) string {
	names := make([]string, len(roles))
	for i, r := range roles {
		names[i] = roleName(r)
	}
	return strings.Join(names, ", ")
}

// wantRole is what a key may be.
const wantRole = "expected viewer, client, worker, operator or admin"

func parseRoles(names []string) (roles []fairlanev1.Role, err error) {
	for _, name := range names {
		r := fairlanev1.Role(fairlanev1.Role_value["ROLE_"+strings.ToUpper(name)])
		if r == fairlanev1.Role_ROLE_UNSPECIFIED {
			return nil, fmt.Errorf("%q is not a role: %s", name, wantRole)
		}
		if !slices.Contains(roles, r) {
			roles = append(roles, r)
		}
	}
	return roles, nil
}

// parseExpiry reads how long a key is valid, or until when; never: for good.
func parseExpiry(text string, now time.Time) (int64, error) {
	if text == "never" || text == "" {
		return 0, nil
	}
	if d, err := input.Duration(text); err == nil && d > 0 {
		return now.Add(d).UnixMilli(), nil
	}
	t, err := input.ParseTime(text)
	if err != nil {
		return 0, errors.New("expected a duration such as 90d, a time such as 2027-06-30 or 2027-06-30T12:00:00Z, or never")
	}
	end, err := t.In("UTC", true)
	if err == nil && !end.After(now) {
		err = errors.New("this time is in the past")
	}
	return end.UnixMilli(), err
}

// keyFlags are what create and set say of a key.
type keyFlags struct {
	roles, users, queues, kinds  []string
	maxSlots, callsPerSecond     int64
	prefix, expires, description string
	allowPause, allowChildren    bool
}

func (f *keyFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&f.roles, "role", nil, "one or more `roles`: viewer, client, worker, operator or admin")
	flags.StringSliceVar(&f.users, "user", nil, "`users` whose jobs the key may enqueue, see or run, or \"*\" for all users")
	flags.StringVar(&f.prefix, "prefix", "", "limit the key to the queues, users, schedules, coordinators and workers whose names start with this `text`, such as shop_")
	flags.StringSliceVar(&f.queues, "queue", nil, "`queues` whose jobs the key may enqueue, see, change or run (a new key defaults to all)")
	flags.StringSliceVar(&f.kinds, "kind", nil, "`kinds` of jobs that the key may enqueue, see, change or run (a new key defaults to all)")
	flags.BoolVar(&f.allowPause, "allow-pause", false, "let a client key with a prefix pause and resume its queues; --allow-pause=false removes the permission")
	flags.BoolVar(&f.allowChildren, "allow-children", false, "let a worker key enqueue children of the jobs that it runs; --allow-children=false removes the permission")
	flags.Int64Var(&f.maxSlots, "max-slots", 0, "maximum total slots across the key's workers; 0 means no limit")
	for _, q := range keyQuotas {
		flags.String(q.flag(), "", q.usage+"; 0 means no limit")
	}
	flags.Int64Var(&f.callsPerSecond, "calls-per-second", 0, "rate limit per node, in requests per second; -1 means no limit, and 0 uses the role's default: 500 for viewer, 2000 for client, 5000 for worker, and no limit for operator or admin")
	flags.StringVar(&f.expires, "expires", "", "`expiry` of the key: a duration (90d), a time (2027-06-30) or never (a new key defaults to never)")
	flags.StringVar(&f.description, "description", "", "`text` that describes what the key is for")
}

// anyGiven reports whether a flag that describes a key is set.
func (f *keyFlags) anyGiven(cmd *cobra.Command) bool {
	given := cmd.Flags().Changed
	return slices.ContainsFunc([]string{"role", "prefix", "user", "queue", "kind", "allow-pause", "allow-children",
		"max-slots", "calls-per-second", "expires", "description"}, given) ||
		slices.ContainsFunc(keyQuotas, func(q keyQuota) bool { return given(q.flag()) })
}

// refuseEmpty returns an error for a restriction that is given without a value.
func (f *keyFlags) refuseEmpty(cmd *cobra.Command) error {
	for _, one := range []struct {
		flag, field string
		values      []string
	}{
		{"prefix", "prefix", []string{f.prefix}}, {"user", "users", f.users}, {"queue", "queues", f.queues}, {"kind", "kinds", f.kinds},
		{"expires", "expires", []string{f.expires}},
	} {
		if cmd.Flags().Changed(one.flag) && (len(one.values) == 0 || slices.Contains(one.values, "")) {
			return usagef("--%s has an empty value, perhaps from an unset environment variable: specify a value, or omit --%s %s", one.flag, one.flag, whenOmitted[one.field])
		}
	}
	return nil
}

// apply what the flags say to a key, and nothing else.
func (f *keyFlags) apply(cmd *cobra.Command, k *fairlanev1.Key) (err error) {
	given := cmd.Flags().Changed
	list := func(texts []string) []string { // --queue "" is none
		return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return text == "" })
	}
	if given("role") {
		if k.Roles, err = parseRoles(f.roles); err != nil {
			return usagef("--role: %w", err)
		}
	}
	if given("expires") {
		if k.ExpiresMs, err = parseExpiry(f.expires, time.Now()); err != nil {
			return usagef("--expires %q: %w", f.expires, err)
		}
	}
	for _, q := range keyQuotas {
		if text := cmd.Flag(q.flag()).Value.String(); given(q.flag()) {
			if err := q.set(k, text); err != nil {
				return usagef("--%s %q: %w", q.flag(), text, err)
			}
		}
	}
	for _, one := range []struct {
		flag string
		set  func()
	}{
		{"prefix", func() { k.Prefix = f.prefix }},
		{"user", func() { k.Users = list(f.users) }},
		{"queue", func() { k.Queues = list(f.queues) }},
		{"kind", func() { k.Kinds = list(f.kinds) }},
		{"allow-pause", func() { k.AllowPause = f.allowPause }},
		{"allow-children", func() { k.AllowChildren = f.allowChildren }},
		{"max-slots", func() { k.MaxSlots = f.maxSlots }},
		{"calls-per-second", func() { k.CallsPerSecond = f.callsPerSecond }},
		{"description", func() { k.Description = f.description }},
	} {
		if given(one.flag) {
			one.set()
		}
	}
	return nil
}

func newKeyCreateCmd(a *app) *cobra.Command {
	var f keyFlags
	create := &cobra.Command{
		Use: "create NAME --role ROLE", Short: "Create an API key and print its secret", Args: cobra.ExactArgs(1),
		Long: `Create an API key and print its secret, which is the only output on stdout. The secret cannot be
shown again, because the cluster stores only its hash. Applications read it from the environment
variable FAIRLANE_API_KEY, or from the file named by FAIRLANE_API_KEY_FILE.

A viewer has read-only access. A client enqueues jobs, and can see and change the jobs of its users.
A worker runs jobs. An operator can see and change all jobs, queues, schedules and nodes. An admin
is an operator who can also manage keys. Without --user, a client acts as the user with the same
name as the key, and a worker receives the jobs of all users.

With --prefix, a key uses and sees only names that start with the prefix, and without --user it acts
for all users that have it. Quotas such as --max-jobs limit what the key can hold across all of its
users. Restrictions and quotas have no effect on an operator or admin key. An empty value, such as
--queue "", is refused.

With --allow-pause, a client key with a prefix can pause and resume its own queues. It cannot change
their settings, or resume a queue that an operator paused.

With --allow-children, a worker key can enqueue children of the jobs that it runs, without the client
role. Each child must be within the restrictions of this key and of the key that enqueued its parent.

To create a cluster's first admin key, or to replace a lost one, run this command with --data on a
node's machine.`,
		Example: `  fairlane key create ops --role admin --data /var/lib/fairlane
  FAIRLANE_API_KEY=$(fairlane key create web --role client --user '*') ./web
  fairlane key create volunteer-7 --role worker --queue images --max-slots 2 --expires 90d
  fairlane key create shop --role client --prefix shop_ --allow-pause --max-jobs 10000 --max-bytes 64MiB`,
	}
	f.add(create)
	create.RunE = func(cmd *cobra.Command, args []string) error {
		key := &fairlanev1.Key{Name: args[0]}
		if err := cmp.Or(f.refuseEmpty(cmd), f.apply(cmd, key)); err != nil {
			return err
		}
		if len(key.GetRoles()) == 0 {
			return usagef("%s: --role is not set: %s", cmd.CommandPath(), wantRole)
		}
		put := &fairlanev1.PutKeyRequest{Key: key, CreateOnly: true}
		if err := a.checkKeySupported(cmd.Context(), put); err != nil {
			return a.aboutFirstKey(err)
		}
		res, err := callOnce(cmd.Context(), a, keysOf, func(ctx context.Context, c keyService) (*fairlanev1.PutKeyResponse, error) {
			return c.PutKey(ctx, put)
		})
		if err != nil {
			return a.aboutFirstKey(err)
		}
		for _, warning := range res.GetWarnings() {
			terminal.Printf(a.err, "warning: %s\n", warning) // also with -o json, because one concerns security
		}
		return a.printSecret(res, res.GetSecret(), fmt.Sprintf("created key %s: %s", res.GetKey().GetName(), keyText(res.GetKey())))
	}
	return create
}

// keyText is a key in a line.
func keyText(k *fairlanev1.Key) string {
	parts := []string{rolesText(k.GetRoles())}
	for _, field := range keyFields[1:] {
		if text := field.text(k); text != "" {
			parts = append(parts, field.name+" "+text)
		}
	}
	return strings.Join(parts, "; ")
}

// printSecret alone, so that a shell can take it; people read the rest beside it.
func (a *app) printSecret(m proto.Message, secret, about string) error {
	a.note("%s. Save its secret now; it will not be shown again:", about)
	return a.print(m, func(w io.Writer) { fmt.Fprintln(w, secret) })
}

// aboutFirstKey says how keys are made by somebody who has none.
func (a *app) aboutFirstKey(err error) error {
	if reason := describe(err).Reason; a.keys == nil && (reason == "NO_KEY" || reason == "NOT_PERMITTED") {
		return clierr.WithHint(err, " To create the first admin key, run the command on a node's machine with --data DIRECTORY, the node's data directory.")
	}
	return err
}

func newKeyListCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List API keys, without their secrets", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := a.allKeys(cmd.Context())
			if err != nil {
				return a.aboutFirstKey(err)
			}
			return a.print(all, func(w io.Writer) {
				row(w, "KEY", "ROLES", "USERS", "QUEUES", "MAX_SLOTS", "EXPIRES", "LAST_USED", "PREFIX", "QUOTAS", "DESCRIPTION")
				for _, k := range all.GetKeys() {
					row(w, k.GetName(), rolesText(k.GetRoles()), strings.Join(k.GetUsers(), ", "), strings.Join(k.GetQueues(), ", "), numberOrNone(k.GetMaxSlots()),
						instant(k.GetExpiresMs()), instant(k.GetLastUsedMs()), k.GetPrefix(), quotaText(k), k.GetDescription())
				}
			})
		},
	}
}

func (a *app) allKeys(ctx context.Context) (*fairlanev1.ListKeysResponse, error) {
	all := &fairlanev1.ListKeysResponse{}
	return all, eachPage("", func(after string) (next string, more bool, err error) {
		page, err := call(ctx, a, keysOf, keyService.ListKeys, &fairlanev1.ListKeysRequest{AfterName: after, Limit: pageSize})
		all.Keys = append(all.Keys, page.GetKeys()...)
		all.Index = page.GetIndex()
		return page.GetNextAfterName(), page.GetNextAfterName() != "" && len(all.GetKeys()) < mostListed, err
	})
}

func (a *app) keyNames(ctx context.Context) (names []string, err error) {
	all, err := a.allKeys(ctx)
	for _, k := range all.GetKeys() {
		names = append(names, k.GetName())
	}
	return names, err
}

// keyNamed finds one key.
func (a *app) keyNamed(ctx context.Context, name string) (*fairlanev1.Key, error) {
	key, err := a.findKey(ctx, name)
	if key == nil && err == nil {
		err = rpcerr.New(rpcerr.UnknownKey, "key", name)
	}
	if err != nil {
		return nil, a.aboutFirstKey(err)
	}
	return key, nil
}

// findKey returns a key, or nil if there is none. It reads one key, however many there are.
func (a *app) findKey(ctx context.Context, name string) (*fairlanev1.Key, error) {
	page, err := call(ctx, a, keysOf, keyService.ListKeys, &fairlanev1.ListKeysRequest{AfterName: keyNameBefore(name), Limit: 1})
	if keys := page.GetKeys(); len(keys) > 0 && keys[0].GetName() == name {
		return keys[0], nil
	}
	return nil, err
}

// keyNameBefore returns the last valid key name that sorts before name, or "" if there is none or
// name is invalid.
func keyNameBefore(name string) string {
	const alphabet = "-.0123456789_abcdefghijklmnopqrstuvwxyz"
	if !fsm.ValidKeyName(name) {
		return ""
	}
	head, last := name[:len(name)-1], strings.IndexByte(alphabet, name[len(name)-1])
	if last == 0 {
		return head
	}
	return head + alphabet[last-1:last] + strings.Repeat("z", fsm.MaxKeyNameBytes-len(name))
}

func newKeyGetCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "get NAME", Short: "Show a key's permissions and when it was last used", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			k, err := a.keyNamed(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return a.print(k, func(w io.Writer) { keyDetails(w, k) })
		},
	}
}

func keyDetails(w io.Writer, k *fairlanev1.Key) {
	row(w, "key", k.GetName())
	for _, field := range keyFields {
		row(w, field.name, field.text(k))
	}
	created := instant(k.GetCreatedMs())
	if k.GetCreatedBy() != "" {
		created += " by " + k.GetCreatedBy()
	}
	row(w, "created", created)
	row(w, "last_used", instant(k.GetLastUsedMs()))
	usageRow(w, k)
	for _, s := range k.GetSecrets() {
		text := "..." + s.GetEnding() + " created " + instant(s.GetCreatedMs())
		if s.GetExpiresMs() != 0 {
			text += ", expires " + instant(s.GetExpiresMs())
		}
		if s.GetSession() {
			text += ", dashboard session"
		}
		row(w, "secret", text)
	}
}

func newKeySetCmd(a *app) *cobra.Command {
	var f keyFlags
	set := &cobra.Command{
		Use: "set NAME (--role ROLE | --queue QUEUE | ...)", Short: "Change a key's permissions without changing its secret", Args: cobra.ExactArgs(1),
		Long: `Change the given fields of an API key, and leave the others unchanged. A list flag replaces the
whole list. An empty value, such as --queue "" or --prefix "", lifts that restriction, and the command
says so on stderr.

Removing a permission takes effect immediately, even for running workers. Restart a worker to give
it an added permission.`,
		Example: `  fairlane key set volunteer-7 --max-slots 4 --expires never
  fairlane key set web --user ana,ben`,
	}
	f.add(set)
	set.RunE = func(cmd *cobra.Command, args []string) error {
		if !f.anyGiven(cmd) {
			return usagef("%s: specify at least one flag to change", cmd.CommandPath())
		}
		if err := f.apply(cmd, &fairlanev1.Key{}); err != nil {
			return err
		}
		key, err := a.keyNamed(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		put := &fairlanev1.PutKeyRequest{Key: proto.CloneOf(key)}
		if err := f.apply(cmd, put.Key); err != nil {
			return err
		}
		if err := a.checkKeySupported(cmd.Context(), put); err != nil {
			return err
		}
		res, err := call(cmd.Context(), a, keysOf, keyService.PutKey, put)
		if err != nil {
			return err
		}
		for _, warning := range append(lifted(key, res.GetKey(), "lifted"), res.GetWarnings()...) {
			terminal.Printf(a.err, "warning: %s\n", warning) // also with -o json, whose result is only the key
		}
		return a.print(res.GetKey(), func(w io.Writer) { keyDetails(w, res.GetKey()) })
	}
	return set
}

func newKeyRotateCmd(a *app) *cobra.Command {
	rotate := &cobra.Command{
		Use: "rotate NAME", Short: "Generate a new secret for a key and print it", Args: cobra.ExactArgs(1),
		Long: `Generate a new secret for an API key and print it. The secret is the only output on stdout, and
cannot be shown again. The previous secret stays valid for --grace-period, so that you can update
your applications one at a time.`,
		Example: "  fairlane key rotate web > web.key\n  fairlane key rotate web --grace-period 0s   # the previous secret has leaked",
	}
	former := rotate.Flags().Duration("grace-period", 24*time.Hour, "how long the previous secret stays valid")
	rotate.RunE = func(cmd *cobra.Command, args []string) error {
		req := &fairlanev1.RotateKeyRequest{Name: args[0], FormerMs: proto.Int64(former.Milliseconds())}
		res, err := callOnce(cmd.Context(), a, keysOf, func(ctx context.Context, c keyService) (*fairlanev1.RotateKeyResponse, error) {
			return c.RotateKey(ctx, req)
		})
		if err != nil {
			return a.aboutFirstKey(err)
		}
		return a.printSecret(res, res.GetSecret(), fmt.Sprintf("rotated key %s; its previous secret expires in %v", args[0], *former))
	}
	return rotate
}

func newKeyRevokeCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "revoke NAME...", Short: "Revoke keys immediately, even for running workers", Args: cobra.MinimumNArgs(1),
		Long: `Revoke API keys immediately. Open streams and waiting claims that use the keys are closed. Jobs that
their workers were running return to their queues, and the attempt does not count toward
max_attempts. The keys' jobs and schedules remain, within the keys' quotas. The command lists those
schedules.

The command does not ask for confirmation and cannot be undone. To restore access, create a new key.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var last *fairlanev1.RevokeKeyResponse
			for i, name := range args {
				res, err := a.revokeKey(cmd.Context(), name)
				if err != nil {
					return clierr.After(fmt.Sprintf("after %d of %d keys: ", i, len(args)), a.aboutFirstKey(err), i == 0)
				}
				last = res
			}
			return a.print(last, func(w io.Writer) { row(w, "revoked "+strings.Join(args, ", ")) })
		},
	}
}

func newKeyWhoamiCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "whoami", Short: "Show your identity and permissions", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd, a, keysOf, keyService.WhoAmI, &fairlanev1.WhoAmIRequest{}, func(w io.Writer, res *fairlanev1.WhoAmIResponse) {
				if res.GetName() == "" {
					row(w, "caller", "unknown: no API key or certificate was presented")
				} else {
					row(w, "caller", res.GetName())
				}
				row(w, "roles", rolesText(res.GetRoles()))
				for _, field := range keyFields[1:] {
					if text := field.text(res.GetKey()); text != "" {
						row(w, field.name, text)
					}
				}
				usageRow(w, res.GetKey())
				row(w, "auth", res.GetAuth())
			})
		},
	}
}

// keyService is what the verbs call.
type keyService = fairlanev1connect.KeyServiceClient
