package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// declaredKeys is a file with keys.
type declaredKeys struct {
	Group string        `toml:"group"`
	Keys  []declaredKey `toml:"key"`
}

type declaredKey struct {
	Name           string   `toml:"name"`
	Roles          []string `toml:"roles"`
	Users          []string `toml:"users"`
	Queues         []string `toml:"queues"`
	Kinds          []string `toml:"kinds"`
	MaxSlots       int64    `toml:"max_slots"`
	CallsPerSecond int64    `toml:"calls_per_second"`
	Prefix         *string  `toml:"prefix"`
	AllowPause     bool     `toml:"allow_pause"`
	AllowChildren  bool     `toml:"allow_children"`
	Expires        *string  `toml:"expires"`
	Description    string   `toml:"description"`
	SHA256         string   `toml:"sha256"`

	MaxJobs              int64 `toml:"max_jobs"`
	MaxBytes             any   `toml:"max_bytes"` // a number, or a size in quotes
	MaxIdempotencyKeys   int64 `toml:"max_idempotency_keys"`
	MaxQueues            int64 `toml:"max_queues"`
	MaxSchedules         int64 `toml:"max_schedules"`
	MaxSessions          int64 `toml:"max_sessions"`
	MaxUsers             int64 `toml:"max_users"`
	MaxNewUsersPerMinute int64 `toml:"max_new_users_per_minute"`
}

// restrict copies the declared restrictions and quotas to a key, and reports the invalid ones.
func (d *declaredKey) restrict(k *fairlanev1.Key, bad func(format string, args ...any)) {
	for _, one := range []struct {
		field string
		empty bool
	}{
		{"prefix", d.Prefix != nil && *d.Prefix == ""}, {"users", d.Users != nil && len(d.Users) == 0},
		{"queues", d.Queues != nil && len(d.Queues) == 0}, {"kinds", d.Kinds != nil && len(d.Kinds) == 0},
		{"expires", d.Expires != nil && *d.Expires == ""},
	} {
		if one.empty {
			bad("%s is empty: specify a value, or remove the line %s", one.field, whenOmitted[one.field])
		}
	}
	k.Users, k.Queues, k.Kinds, k.MaxSlots, k.CallsPerSecond = d.Users, d.Queues, d.Kinds, d.MaxSlots, d.CallsPerSecond
	k.AllowPause, k.AllowChildren = d.AllowPause, d.AllowChildren
	if d.Prefix != nil {
		k.Prefix = *d.Prefix
	}
	if d.Expires != nil {
		var err error
		k.ExpiresMs, err = parseExpiry(*d.Expires, time.Unix(0, 0))
		if err != nil || k.ExpiresMs != 0 && k.ExpiresMs < time.Unix(0, 0).AddDate(10, 0, 0).UnixMilli() {
			bad("expires = %q: expected a time such as 2027-06-30; a duration would restart with each apply", *d.Expires)
		}
	}
	quotas := map[string]any{
		"max_jobs": d.MaxJobs, "max_bytes": d.MaxBytes, "max_idempotency_keys": d.MaxIdempotencyKeys, "max_queues": d.MaxQueues,
		"max_schedules": d.MaxSchedules, "max_sessions": d.MaxSessions, "max_users": d.MaxUsers, "max_new_users_per_minute": d.MaxNewUsersPerMinute,
	}
	for _, q := range keyQuotas {
		if value := quotas[q.name]; value != nil {
			if err := q.set(k, fmt.Sprint(value)); err != nil {
				bad("%s = %#v: %w", q.name, value, err)
			}
		}
	}
}

// declaredFields of a key, as a file has them.
var declaredFields = []string{
	"name", "roles", "prefix", "users", "queues", "kinds", "max_slots", "max_jobs", "max_bytes", "max_idempotency_keys", "max_queues", "max_schedules",
	"max_sessions", "max_users", "max_new_users_per_minute", "calls_per_second", "expires", "description", "sha256", "allow_pause", "allow_children",
}

func newKeyApplyCmd(a *app) *cobra.Command {
	var p keyPlan
	var dryRun, exitCode, yes bool
	apply := &cobra.Command{
		Use: "apply FILE", Short: "Create and update API keys from a TOML file", Args: cobra.ExactArgs(1),
		Long: `Create and update API keys to match a TOML file, or stdin if FILE is -. The command is idempotent:
keys that already match are left unchanged.

  group = "platform"

  [[key]]
  name = "web"
  roles = ["client"]
  users = ["*"]

Each key can also have prefix, queues, kinds, allow_pause, allow_children, max_slots, calls_per_second,
expires (a date or time), description, sha256, and the quotas max_jobs, max_bytes (such as "64MiB"),
max_idempotency_keys, max_queues, max_schedules, max_sessions, max_users and max_new_users_per_minute.
An empty restriction, such as queues = [], is refused: omit it to allow everything.

The file never contains a secret. sha256 is the hexadecimal SHA-256 of a secret that you generated
yourself: "flk_" followed by 43 letters and digits. For a new key without sha256, the cluster
generates the secret, and the command prints the key's name and secret on one line of stdout. The
secret cannot be shown again.

The command first shows the keys that it will add (+), change (~) and revoke (-), and asks for
confirmation. If stdin is not a terminal, --yes is required. --prune revokes the keys in the file's
group that are missing from the file.`,
		Example: `  fairlane key apply keys.toml --prune --dry-run
  fairlane key apply keys.toml --yes`,
	}
	flags := apply.Flags()
	flags.BoolVar(&p.prune, "prune", false, "revoke keys in the file's group that are missing from the file")
	flags.BoolVar(&dryRun, "dry-run", false, "show the changes without applying them")
	flags.BoolVar(&exitCode, "exit-code", false, "with --dry-run: exit with status 7 if there would be changes")
	flags.BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	apply.RunE = func(cmd *cobra.Command, args []string) error {
		if exitCode && !dryRun {
			return usagef("%s: --exit-code requires --dry-run", cmd.CommandPath())
		}
		if err := p.read(a, args[0]); err != nil {
			return &exitError{exitUsage, err}
		}
		if !yes && !dryRun && !a.terminal {
			return usagef("%s: stdin is not a terminal, so pass --yes to confirm, or --dry-run to preview the changes", cmd.CommandPath())
		}
		if err := p.look(cmd.Context(), a); err != nil {
			return a.aboutFirstKey(err)
		}
		if a.output != outputJSON {
			p.show(map[bool]io.Writer{true: a.out, false: a.err}[dryRun]) // secrets stand alone on the standard output
		}
		switch {
		case dryRun && p.changes() > 0 && exitCode:
			return errors.Join(p.print(a), &exitError{code: exitDiffers})
		case dryRun, p.changes() == 0:
			return p.print(a)
		case !yes && !a.ask(fmt.Sprintf("apply %s?", changesText(p.changes()))):
			return &exitError{exitFailed, errors.New("nothing was changed")}
		}
		err := p.apply(cmd.Context(), a)
		return errors.Join(err, p.print(a)) // the secrets that were made are shown in any case
	}
	return apply
}

// keyPlan is what an apply would do, and then what it did. With -o json it is the output.
type keyPlan struct {
	Group   string     `json:"group"`
	Applied int        `json:"applied"`
	Keys    []*keyStep `json:"keys"`

	prune    bool
	path     string
	desired  []*fairlanev1.PutKeyRequest
	declared map[string]bool // names in the file
	left     int             // keys of the group that are not in the file, when they are not pruned
}

type keyStep struct {
	Name        string           `json:"name"`
	Action      planAction       `json:"action"`
	Differences []planDifference `json:"differences,omitempty"`
	Warnings    []string         `json:"warnings,omitempty"`
	// Secret that the cluster made.
	Secret string `json:"secret,omitempty"`

	put *fairlanev1.PutKeyRequest
}

// hash of a secret.
var hash = regexp.MustCompile(`^[0-9a-f]{64}$`)

// keyFileLimit allows about 1,600 bytes for each of the 10,000 keys that a cluster holds.
var keyFileLimit = textfile.Limit{Bytes: 16 << 20, Remedy: "split the keys into several files, each with its own group"}

// read the file and check what can be known without the cluster.
func (p *keyPlan) read(a *app, path string) error {
	var raw []byte
	var err error
	if p.path = path; path == "-" {
		p.path = "stdin"
		raw, err = keyFileLimit.ReadAll(p.path, a.in)
	} else {
		raw, err = keyFileLimit.ReadFile(path)
	}
	if err != nil {
		return err
	}
	var file declaredKeys
	if err := config.Unmarshal(p.path, raw, &file, unknownKeyField); err != nil {
		return err
	}
	if p.Group = file.Group; p.prune && p.Group == "" {
		return fmt.Errorf(`%s: --prune revokes only keys in the file's group: start the file with group = "..."`, p.path)
	}
	var problems []error
	p.declared = make(map[string]bool, len(file.Keys))
	for i, d := range file.Keys {
		bad := func(format string, args ...any) {
			problems = append(problems, fmt.Errorf("%s: key %s: "+format, append([]any{p.path, d.Name}, args...)...))
		}
		roles, err := parseRoles(d.Roles)
		if d.Name == "" {
			problems = append(problems, fmt.Errorf("%s: key number %d: name is missing", p.path, i+1))
			continue
		}
		if err != nil {
			bad("%w", err)
		} else if len(roles) == 0 {
			bad("roles is missing: %s", wantRole)
		}
		if p.declared[d.Name] {
			bad("the name appears more than once")
		}
		p.declared[d.Name] = true
		key := &fairlanev1.Key{Name: d.Name, Roles: roles, Description: d.Description, Group: p.Group}
		d.restrict(key, bad)
		if d.SHA256 != "" && !hash.MatchString(d.SHA256) {
			bad("sha256: expected the SHA-256 of a secret, as 64 hexadecimal digits: printf %%s \"$SECRET\" | sha256sum")
		}
		p.desired = append(p.desired, &fairlanev1.PutKeyRequest{SecretSha256: d.SHA256, Key: key})
	}
	return errors.Join(problems...)
}

func unknownKeyField(key string) string {
	key = strings.TrimPrefix(key, "key.")
	if key == "secret" {
		return "the file must not contain a secret: remove it, or set sha256 to the hash of a secret that you generated"
	}
	if near, ok := config.Nearest(key, append([]string{"group", "key"}, declaredFields...)); ok {
		return fmt.Sprintf("unknown key %q; did you mean %q?", key, near)
	}
	return fmt.Sprintf("unknown key %q; valid keys are group and [[key]] tables with %s", key, strings.Join(declaredFields, ", "))
}

// look at what is there, and let the cluster judge each key.
func (p *keyPlan) look(ctx context.Context, a *app) error {
	p.Keys = []*keyStep{}
	for _, put := range p.desired {
		before, err := a.findKey(ctx, put.GetKey().GetName())
		if err != nil {
			return err
		}
		step, err := planKey(ctx, a, before, put)
		if err != nil {
			return clierr.After(fmt.Sprintf("%s: key %s: ", p.path, put.GetKey().GetName()), err, false)
		}
		p.Keys = append(p.Keys, step)
	}
	if p.Group == "" {
		return nil
	}
	all, err := a.allKeys(ctx)
	for _, k := range all.GetKeys() {
		switch {
		case k.GetGroup() != p.Group || p.declared[k.GetName()]:
		case !p.prune:
			p.left++
		default:
			p.Keys = append(p.Keys, &keyStep{Name: k.GetName(), Action: planPrune})
		}
	}
	return err
}

// planKey compares a declared key with the stored one, which is nil for a new key.
func planKey(ctx context.Context, a *app, before *fairlanev1.Key, put *fairlanev1.PutKeyRequest) (*keyStep, error) {
	put.CreateOnly = before == nil
	res, err := a.tryKey(ctx, put)
	if err != nil {
		return nil, err
	}
	step := &keyStep{Name: put.GetKey().GetName(), Action: planAdd, Warnings: res.GetWarnings(), put: put}
	for _, field := range keyFields {
		if from, to := field.text(before), field.text(res.GetKey()); from != to {
			step.Differences = append(step.Differences, planDifference{field.name, from, to})
		}
	}
	if before == nil {
		return step, nil
	}
	if len(res.GetKey().GetSecrets()) > len(before.GetSecrets()) {
		step.Differences = slices.Insert(step.Differences, 0, planDifference{"sha256", "", "a new secret; the previous one expires in 24 hours"})
	}
	step.Action, step.Warnings = planChange, append(lifted(before, res.GetKey(), "the plan lifts"), step.Warnings...)
	if len(step.Differences) == 0 {
		step.Action = planUnchanged
	}
	return step, nil
}

func (p *keyPlan) changes() (n int) {
	for _, step := range p.Keys {
		if step.Action != planUnchanged {
			n++
		}
	}
	return n
}

func (p *keyPlan) show(w io.Writer) {
	count := map[planAction]int{}
	for _, step := range p.Keys {
		count[step.Action]++
		if step.Action == planUnchanged {
			continue
		}
		terminal.Printf(w, "%s %s\n", map[planAction]string{planAdd: "+", planChange: "~", planPrune: "-"}[step.Action], step.Name)
		for _, d := range step.Differences {
			if step.Action == planAdd {
				terminal.Printf(w, "    %s: %s\n", d.Field, shownValue(d.To))
			} else {
				terminal.Printf(w, "    %s: %s -> %s\n", d.Field, shownKeyValue(d.Field, d.From), shownKeyValue(d.Field, d.To))
			}
		}
	}
	for _, step := range p.Keys {
		for _, warning := range step.Warnings {
			terminal.Printf(w, "warning: %s\n", warning)
		}
	}
	fmt.Fprintf(w, "Plan: %d to add, %d to change, %d to revoke, %d unchanged\n", count[planAdd], count[planChange], count[planPrune], count[planUnchanged])
	if p.left > 0 {
		terminal.Printf(w, "%d of the keys in group %s are not in the file; --prune revokes them\n", p.left, p.Group)
	}
}

// shownKeyValue is shownValue, except that no list of queues or kinds means all of them.
func shownKeyValue(field, text string) string {
	if text == "" && (field == "queues" || field == "kinds") {
		return "(all)"
	}
	return shownValue(text)
}

// apply the steps in their order, up to the first that is refused.
func (p *keyPlan) apply(ctx context.Context, a *app) error {
	for _, step := range p.Keys {
		var err error
		switch step.Action {
		case planUnchanged:
			continue
		case planPrune:
			_, err = a.revokeKey(ctx, step.Name)
		case planChange:
			_, err = call(ctx, a, keysOf, keyService.PutKey, step.put)
		case planAdd:
			var res *fairlanev1.PutKeyResponse
			res, err = callOnce(ctx, a, keysOf, func(ctx context.Context, c keyService) (*fairlanev1.PutKeyResponse, error) {
				return c.PutKey(ctx, step.put)
			})
			step.Secret = res.GetSecret()
		}
		if err != nil {
			return clierr.After(fmt.Sprintf("after %d of %s, at key %s: ", p.Applied, changesText(p.changes()), step.Name), err, false)
		}
		p.Applied++
	}
	return nil
}

// print the secrets that were made, or with -o json the plan.
func (p *keyPlan) print(a *app) error {
	if a.output == outputJSON {
		return a.printJSON(p, nil)
	}
	for _, step := range p.Keys {
		if step.Secret != "" {
			terminal.Printf(a.out, "%s %s\n", step.Name, step.Secret)
		}
	}
	return nil
}
