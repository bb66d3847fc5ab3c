package main

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cluster"
)

// defaultReasons says why each setting has its default, by flag. docs/commands.md shows them.
var defaultReasons = map[string]string{
	"output":       "Tables are for people; scripts ask for JSON.",
	"endpoints":    "It is where a local `fairlane dev` or `fairlane server` listens.",
	"timeout":      "It outlasts a leader election, but a command does not hang on a cluster that is down.",
	"api-key-file": "A local cluster needs no key.",

	"data":                   "The node never guesses where to keep durable state.",
	"listen":                 "A node is not exposed to the network until you choose an address.",
	"advertise":              "It is correct unless the node listens on all interfaces or is behind NAT.",
	"raft":                   "Without TLS, anyone who can reach this port can act as a node.",
	"raft-advertise":         "It is correct unless the node listens on all interfaces or is behind NAT.",
	"bootstrap":              "A node that lost its data must not start a second cluster by accident.",
	"join":                   "Only you know the other nodes' addresses.",
	"log-store":              "It is the faster store, and its files shrink.",
	"insecure-listen":        "Exposing an unencrypted port must be a deliberate choice.",
	"allowed-origin":         "Other websites must not be able to call the API through a user's browser.",
	"allowed-host":           "Accepting any public host name would allow DNS rebinding attacks.",
	"cluster-name":           "One cluster on a network needs no distinct name.",
	"bootstrap-expect":       "Only you know how many nodes the cluster starts with.",
	"promote-after":          "A node that keeps failing should not count toward the quorum.",
	"dead-after":             "A voter that is only restarting should not be replaced.",
	"auto-shrink":            "Outside an orchestrator, a stopped node is expected to return.",
	"initial-admin-key-file": "The admin socket creates the first key without a secret on disk.",
	"repair":                 "Repair changes the cluster's membership, so it is opt-in.",
	"disk-low-water":         "Leadership moves before the disk is full, while the node can still write.",
	"disk-reserve":           "It gives a node with a full disk enough space to start again.",
	"operator-listen":        "Profiles expose process internals and use CPU time.",
	"ready-file":             "Only scripts need it; the same line is printed to stdout.",
	"log-level":              "The log shows only what may need attention.",

	"tls-ca":   "Loopback connections need no TLS.",
	"tls-cert": "Loopback connections need no TLS, and a client can use an API key instead.",
	"tls-key":  "It is needed only with a certificate.",

	"gossip":           "Gossip then needs no address configuration of its own.",
	"gossip-advertise": "Other nodes reach gossip on the same host as Raft.",
	"gossip-keys":      "Loopback gossip needs no encryption.",

	"backup-dir":   "Backups contain unencrypted payloads, so you choose where they go.",
	"backup-every": "Each backup is a full copy, and restoring the newest loses about an hour at most.",
	"backup-keep":  "With hourly backups, it covers one day.",

	"worker-name":  "Several workers on one host get distinct names.",
	"only-user":    "Workers are normally shared by all users.",
	"memory":       "Only you know how much of the machine's memory the jobs may use.",
	"resource":     "Fairlane does not detect hardware, and a resource can be anything that you count.",
	"warm":         "Most workers have room for one model, and a higher number than fits causes reloads.",
	"snooze":       "A job that is not ready does not retry in a tight loop.",
	"grace":        "It matches the Go SDK, and lets short jobs finish without holding up a deploy.",
	"kill-after":   "The command can clean up, but cannot hold its slot for long.",
	"stream":       "Streamed output is replicated through the log, which adds writes.",
	"pass-api-key": "The command may run untrusted code.",
	"lanes":        "The worker serves every queue without configuration, `manual` first.",
	"capacity":     "The default of `--lanes` applies, which has 5 slots.",
}

// statedDefault matches the default in the help of a flag whose zero value stands for something else.
var statedDefault = regexp.MustCompile(` \((?:default:? (.*)|(required))\)$`)

// describeFlag returns a flag's description and its default, as Markdown.
func describeFlag(flag *pflag.Flag) (usage, value string) {
	_, usage = pflag.UnquoteUsage(flag)
	switch stated := statedDefault.FindStringSubmatch(usage); {
	case stated != nil:
		usage, value = strings.TrimSuffix(usage, stated[0]), stated[1]+stated[2]
		if strings.Contains(stated[0], "(default ") {
			value = "`" + value + "`"
		}
	case slices.Contains([]string{"", "[]", "0"}, flag.DefValue):
		value = "not set"
	default:
		value = "`" + strings.Trim(flag.DefValue, "[]") + "`"
	}
	return plain(usage), value
}

func renderSettings(out io.Writer, root *cobra.Command) {
	_, _ = fmt.Fprint(out, "\n## Settings\n\nEach setting has a flag, an environment variable and a key in the configuration file, which take precedence in that\n"+
		"order. The options of jobs, queues and the whole cluster are in [Options](options.md).\n")
	for _, section := range []struct{ title, tables string }{
		{"Client settings", "client"}, {"TLS settings", "tls"}, {"Node settings", "node gossip backup log"}, {"Worker settings", "worker"},
	} {
		_, _ = fmt.Fprintf(out, "\n### %s\n\n| Flag, environment variable and key | Description | Default | Reason for the default |\n|---|---|---|---|\n", section.title)
		for _, s := range everySetting() {
			if table, _, _ := strings.Cut(s.Key, "."); slices.Contains(strings.Fields(section.tables), table) {
				usage, value := describeFlag(flagOf(root, s.Flag))
				_, _ = fmt.Fprintf(out, "| `--%s`<br>`%s`<br>`%s` | %s | %s | %s |\n", s.Flag, s.Env, s.Key, usage, value, defaultReasons[s.Flag])
			}
		}
	}
}

func TestEveryDefaultHasAReason(t *testing.T) {
	for _, s := range everySetting() {
		if defaultReasons[s.Flag] == "" {
			t.Errorf("--%s: add the reason for its default to defaultReasons", s.Flag)
		}
	}
	if len(defaultReasons) > len(everySetting()) {
		t.Error("defaultReasons has an entry for a setting that does not exist")
	}
}

// TestStatedTimingDefaults: these flags default to zero, so their help repeats what package cluster uses instead.
func TestStatedTimingDefaults(t *testing.T) {
	root := newRoot(newApp(nil, io.Discard, io.Discard, nil))
	timing := cluster.DefaultTiming()
	for name, want := range map[string]time.Duration{"promote-after": timing.PromoteAfter, "dead-after": timing.DeadAfter} {
		_, value := describeFlag(flagOf(root, name))
		if got, err := time.ParseDuration(strings.Trim(value, "`")); err != nil || got != want {
			t.Errorf("the help of --%s gives the default %s, want %v", name, value, want)
		}
	}
}
