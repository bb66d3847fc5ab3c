package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
)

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
		for _, s := range config.All() {
			if table, _, _ := strings.Cut(s.Key, "."); slices.Contains(strings.Fields(section.tables), table) {
				usage, value := describeFlag(flagOf(root, s.Flag))
				_, _ = fmt.Fprintf(out, "| `--%s`<br>`%s`<br>`%s` | %s | %s | %s |\n", s.Flag, s.Env, s.Key, usage, value, s.Reason)
			}
		}
	}
}

func TestEveryDefaultHasAReason(t *testing.T) {
	for _, s := range config.All() {
		if s.Reason == "" {
			t.Errorf("--%s: add the reason for its default to its row", s.Flag)
		}
	}
}

// TestDocumentedKeysSetTheirFlags writes each key of the manual with the TOML type that its flag
// suggests, and expects the same value as from the command line.
func TestDocumentedKeysSetTheirFlags(t *testing.T) {
	page, err := os.ReadFile(commandsPage)
	documented := regexp.MustCompile("`--([a-z-]+)`<br>`\\w+`<br>`([a-z_.]+)`").FindAllStringSubmatch(string(page), -1)
	if err != nil || len(documented) != len(config.Keys()) {
		t.Fatalf("%d keys are documented, and the file accepts %d: %v", len(documented), len(config.Keys()), err)
	}
	samples := map[string]string{ // by the flag's name, or else its type
		"string": `"a:7"`, "bool": "true", "int": "7", "uint32": "7", "duration": `"7s"`, "stringArray": `["a:7"]`, "stringSlice": `["a:7"]`,
		"output": `"json"`, "resource": `["gpu=7"]`, "capacity": "7",
	}
	for _, names := range documented {
		name, key := names[1], names[2]
		a := newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false })
		root, verb := newRoot(a), "server"
		if strings.HasPrefix(key, "worker.") {
			verb = "work"
		}
		cmd, _, _ := root.Find([]string{verb})
		flag, want := flagOf(root, name), flagOf(newRoot(newApp(nil, nil, nil, nil)), name).Value
		sample := cmp.Or(samples[name], samples[want.Type()])
		a.configPath = file(t, "f.toml", key+" = "+sample)
		read, err := a.file()
		err = errors.Join(err, cmd.ParseFlags(nil), a.fill(cmd, read), want.Set(strings.Trim(sample, `["]`)))
		got := flag.Value.String()
		if name == "lanes" || name == "capacity" { // work reads these itself
			got, _ = a.lanesOf(cmd, "", "")
			got = strings.TrimPrefix(got, "manual>*:")
		}
		if err != nil || got != want.String() || got == flag.DefValue {
			t.Errorf("%s = %s: --%s is %q, want %q: %v", key, sample, name, got, want, err)
		}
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
