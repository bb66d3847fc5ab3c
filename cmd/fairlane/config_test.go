package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
)

// TestConfigShowOrigin: each value with whoever gave it, the strongest first.
func TestConfigShowOrigin(t *testing.T) {
	path := file(t, "f.toml", "[node]\nlisten = '127.0.0.1:1'\nraft = '127.0.0.1:2'\n[client]\nendpoints = ['a:1', 'b:2']\n[worker]\nlanes = 'x:3'\n")
	env := map[string]string{"FAIRLANE_RAFT": "127.0.0.1:3", "FAIRLANE_CONFIG": path, "FAIRLANE_LANES": ""}
	code, out, errs := cli{env: env}.run(t, "config", "show", "--origin", "--data", "/d", "--log-level", "debug")
	if code != 0 {
		t.Fatal(code, errs)
	}
	for _, want := range [][]string{
		{"node.data", "/d", "--data"}, {"log.level", "debug", "--log-level"}, {"node.raft", "127.0.0.1:3", "FAIRLANE_RAFT"},
		{"node.listen", "127.0.0.1:1", path + ": node.listen"}, {"client.endpoints", "a:1,b:2", path + ": client.endpoints"},
		{"node.log_store", "raft-wal", "default"}, {"worker.lanes", "x:3", path + ": worker.lanes"}, {"gossip.keys", "-", "default"},
	} {
		if !hasRow(out, want) {
			t.Errorf("no row %q in\n%s", want, out)
		}
	}
	if code, out, _ := (cli{env: env}).run(t, "config", "show", "-o", "json"); code != 0 || !strings.Contains(out, `"origin": "FAIRLANE_RAFT"`) {
		t.Errorf("%d %s", code, out)
	}
}

func hasRow(table string, cells []string) bool {
	for line := range strings.Lines(table) {
		if strings.Join(strings.Fields(line), " ") == strings.Join(cells, " ") {
			return true
		}
	}
	return false
}

// TestConfigValidate: a file is refused by what a node, a worker or a verb would refuse, with code 2; a file for callers needs no node.
func TestConfigValidate(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"", ""},
		{"[client]\nendpoints = ['10.0.0.1:7171']\n", ""},
		{"[node]\ndata = '/d'\n", ""},
		{"[node]\ndata = '/d'\n[worker]\nlanes = 'fast:1 *:2'\n", ""},
		{"[node]\ndata = '/d'\nlisen = 'x'\n", `:3:1: unknown key "node.lisen"; did you mean "node.listen"?`},
		{"[node]\nlisten = '127.0.0.1:1'\n", "--data is not set"},
		{"[node]\ndata = '/d'\nlisten = '10.0.0.1:1'\n", "is not a loopback address"},
		{"[node]\ndata = '/d'\nlisten = 'nonsense'\n", "expected host:port"},
		{"[node]\ndata = '/d'\nlog_store = 'disk'\n", "expected raft-wal or raft-boltdb"},
		{"[node]\ndata = '/d'\npromote_after = 'soon'\n", "node.promote_after"},
		{"[node]\ndata = '/d'\noperator_listen = '10.0.0.1:9'\n", "is not a loopback address"},
		{"[node]\ndata = '/d'\nlisten = '10.0.0.1:1'\nraft = '10.0.0.1:2'\n[tls]\nca = '/a'\ncert = '/b'\nkey = '/c'\n", "--gossip 10.0.0.1:3 is not a loopback"},
		{"[node]\ndata = '/d'\nlisten = '10.0.0.1:1'\nraft = '10.0.0.1:2'\n[tls]\nca = '/a'\ncert = '/b'\nkey = '/c'\n", "Set --gossip-keys"},
		{"[node]\ndata = '/d'\nlisten = '10.0.0.1:1'\nraft = '10.0.0.1:2'\n[tls]\nca = '/a'\ncert = '/b'\nkey = '/c'\n[gossip]\nkeys = '/k'\n", ""},
		{"[node]\ndata = '/d'\n[tls]\nca = '/a'\n", "a node needs all three"},
		{"[log]\nlevel = 'loud'\n[node]\ndata = '/d'\n", `--log-level "loud"`},
		{"[client]\noutput = 'xml'\n", "expected table or json"},
		{"[client]\ntimeout = 'long'\n", "client.timeout"},
		{"[node]\ndata = '/d'\ninitial_admin_key_file = '/not/read'\n", ""},
		{"[worker]\nwarm = -1\n", `worker.warm = "-1": expected a whole number`},
		{"[worker]\nlanes = ''\n", "lanes"},
		{"[worker]\nlanes = 'a:1'\ncapacity = 3\n", "cannot be used together"},
	} {
		path := file(t, "f.toml", c.text)
		env := map[string]string{"FAIRLANE_LISTEN": "10.0.0.9:1", "FAIRLANE_OUTPUT": "table"}
		code, out, errs := cli{env: env}.run(t, "config", "validate", path)
		if c.want == "" && (code != 0 || out != path+" is valid\n") || c.want != "" && (code != exitUsage || !strings.Contains(errs, c.want)) {
			t.Errorf("%q: %d %s%s", c.text, code, out, errs)
		}
	}
	good := file(t, "f.toml", "\uFEFF[node]\ndata = '/d'\n")
	if code, out, errs := (cli{}).run(t, "config", "validate", "--config", good); code != exitOK || out != good+" is valid\n" {
		t.Errorf("--config: %d %s%s", code, out, errs)
	}
	if code, _, errs := (cli{}).run(t, "config", "validate"); code != exitUsage || !strings.Contains(errs, "specify a file") {
		t.Errorf("no file: %d %s", code, errs)
	}
	if code, _, errs := (cli{}).run(t, "config", "validate", "/no/such/file"); code != exitUsage || !strings.Contains(errs, "no such file") {
		t.Errorf("%d %s", code, errs)
	}
}

// TestSettingsAreDocumented: the page of the commands has each setting with its three names.
func TestSettingsAreDocumented(t *testing.T) {
	page, err := os.ReadFile(commandsPage)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range config.All() {
		for _, name := range []string{"`--" + s.Flag + "`", "`" + s.Env + "`", "`" + s.Key + "`"} {
			if !strings.Contains(string(page), name) {
				t.Errorf("%s does not name %s", commandsPage, name)
			}
		}
	}
}

// TestEverySettingIsAVariable: each flag of server, of work and of the connection has a variable of its name, except what is said for
// one start; what describes one job has none, since a command of work finds such variables in its environment.
func TestEverySettingIsAVariable(t *testing.T) {
	variables := map[string]string{}
	for _, s := range config.All() {
		variables[s.Flag] = s.Env
		if slices.Contains(jobVariables, s.Env) || slices.Contains(jobVariables, s.Other) {
			t.Errorf("%s describes one job and is a setting", s.Env)
		}
	}
	oneStart := []string{"help", "config", "rejoin", "take-over"}
	root := newRoot(newApp(nil, nil, nil, nil))
	verb := func(name string) *pflag.FlagSet {
		cmd, _, err := root.Find([]string{name})
		if err != nil {
			t.Fatal(err)
		}
		return cmd.LocalNonPersistentFlags()
	}
	for _, flags := range []*pflag.FlagSet{root.PersistentFlags(), verb("server"), verb("work")} {
		flags.VisitAll(func(f *pflag.Flag) {
			want := "FAIRLANE_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
			if f.Name == "kind" { // FAIRLANE_KIND describes one job
				want = "FAIRLANE_WORKER_KINDS"
			}
			if variables[f.Name] != want && !slices.Contains(oneStart, f.Name) {
				t.Errorf("--%s has the variable %q, want %s", f.Name, variables[f.Name], want)
			}
		})
	}
	verb("enqueue").VisitAll(func(f *pflag.Flag) {
		if slices.ContainsFunc(config.Settings, func(s config.Setting) bool { return s.Flag == f.Name }) { // config.WorkSettings apply only to work
			t.Errorf("enqueue --%s is a setting", f.Name)
		}
	})
}

// TestMisnamedVariables: one that looks like a setting is told and ends nothing; those of Kubernetes and Docker for a service of that name are
// neither settings nor told.
func TestMisnamedVariables(t *testing.T) {
	for name, want := range map[string]string{
		"FAIRLANE_ONLY_USR": "FAIRLANE_ONLY_USER", "FAIRLANE_ENDPONITS": "FAIRLANE_ENDPOINTS", "FAIRLANE_LOGLEVEL": "FAIRLANE_LOG_LEVEL", "FAIRLANE_TLS_CA_FILE": "FAIRLANE_TLS_CA",
		"FAIRLANE_NODE_LISTEN": "FAIRLANE_LISTEN", "FAIRLANE_GOSSIP_LISTEN": "FAIRLANE_GOSSIP", "FAIRLANE_DATA_DIR": "FAIRLANE_DATA", "FAIRLANE_WORKER_LANES": "FAIRLANE_LANES",
		"FAIRLANE_CLIENT_ENDPOINTS": "FAIRLANE_ENDPOINTS",

		"FAIRLANE_PORT": "", "FAIRLANE_SERVICE_HOST": "", "FAIRLANE_SERVICE_PORT": "", "FAIRLANE_SERVICE_PORT_API": "", "FAIRLANE_PORT_7171_TCP": "", "FAIRLANE_PORT_7171_TCP_PROTO": "",
		"FAIRLANE_PORT_7171_TCP_PORT": "", "FAIRLANE_PORT_7171_TCP_ADDR": "", "FAIRLANE_RAFT_PORT": "", "FAIRLANE_RAFT_SERVICE_HOST": "", "FAIRLANE_DATA_PORT_7172_TCP_ADDR": "", "FAIRLANE_GOSSIP_PORT_7173_UDP": "",
		"FAIRLANE_NAME": "", "FAIRLANE_VERSION": "", "FAIRLANE_HOME": "", "FAIRLANE_USER": "", "FAIRLANE_JOB_ID": "", "FAIRLANE_LANE": "", "FAIRLANE_CONFIG": "", "FAIRLANE_WORKLOOPS": "", "FAIRLANEX": "", "PATH": "",
	} {
		value := "tcp://10.0.0.1:7171"
		if name == "FAIRLANE_CONFIG" {
			value = ""
		}
		code, _, errs := cli{env: map[string]string{name: value}}.run(t, "version")
		if code != exitOK || want == "" && errs != "" || want != "" && !strings.Contains(errs, name+" is not a setting and is ignored; did you mean "+want+"?") {
			t.Errorf("%s: exit code %d, %q; want %q", name, code, errs, want)
		}
	}
}

// TestVariables: the value arrives, with what clings to it in files of variables taken off.
func TestVariables(t *testing.T) {
	env := map[string]string{"FAIRLANE_ONLY_USER": "ana", "FAIRLANE_WORKLOOPS": "a:1", "FAIRLANE_GRACE": "1d\r", "FAIRLANE_DATA": `"/d"`, "FAIRLANE_ENDPOINTS": `["a", "b:1"]`, "FAIRLANE_STREAM": "true"}
	code, out, errs := cli{env: env}.run(t, "config", "show", "--origin")
	for _, want := range [][]string{
		{"worker.only_user", "ana", "FAIRLANE_ONLY_USER"}, {"worker.lanes", "a:1", "FAIRLANE_WORKLOOPS"}, {"worker.grace", "1d", "FAIRLANE_GRACE"}, {"node.data", "/d", "FAIRLANE_DATA"},
		{"client.endpoints", "a:7171,b:1", "FAIRLANE_ENDPOINTS"}, {"worker.stream", "true", "FAIRLANE_STREAM"},
	} {
		if code != exitOK || errs != "" || !hasRow(out, want) {
			t.Errorf("exit code %d, %q, no row %q in\n%s", code, errs, want, out)
		}
	}
	for name, want := range map[string]string{"FAIRLANE_BOOTSTRAP": "expected true or false", "FAIRLANE_BACKUP_KEEP": "expected a whole number", "FAIRLANE_TIMEOUT": "expected a duration such as"} {
		if _, _, errs := (cli{env: map[string]string{name: "perhaps"}}).run(t, "server"); !strings.Contains(errs, name+` = "perhaps": `+want) {
			t.Errorf("%s: %q, want %q", name, errs, want)
		}
	}
	for _, name := range []string{"FAIRLANE_ENDPOINTS", "FAIRLANE_ENDPOINT", "FAIRLANE_JOIN"} {
		if _, _, errs := (cli{env: map[string]string{name: "::1:7171"}}).run(t, "server"); !strings.Contains(errs, name+`: address "::1:7171": expected host:port`) {
			t.Errorf("%s: %q does not say where the address was given", name, errs)
		}
	}
}
