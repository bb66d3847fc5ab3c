package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestNamedCommandsExist checks the spelling of every command that a message names. These tests run those
// that "job why" and the cluster's errors suggest, on a real node.

// suggestedIn returns the commands in a text, each up to the first word that is prose.
func suggestedIn(text string) (commands [][]string) {
	root := newRoot(newApp(nil, io.Discard, io.Discard, nil))
	isArgument := regexp.MustCompile(`^--|^[A-Z0-9{"]|^true$|[=_]`).MatchString
	for _, rest := range strings.Split(text, "fairlane ")[1:] {
		verb, command := root, []string(nil)
		for _, word := range strings.Fields(rest) {
			bare := strings.TrimRight(word, ".,;:)][")
			next, _, err := verb.Find([]string{bare})
			isVerb := err == nil && next != verb
			if !isVerb && !isArgument(bare) && bare != "-o" && (len(command) == 0 || command[len(command)-1] != "-o") {
				break
			}
			if isVerb {
				verb = next
			}
			if command = append(command, strings.Trim(bare, `"`)); bare != word {
				break
			}
		}
		commands = append(commands, command)
	}
	return commands
}

// operator runs commands with the admin key, at a terminal that confirms everything.
type operator struct{ scripts }

func (o operator) run(args ...string) (code int, text string) {
	code, out, errs := cli{env: map[string]string{"FAIRLANE_API_KEY": o.keys["root"], "FAIRLANE_ENDPOINTS": o.api}, in: "y\n", terminal: true}.run(o.t, args...)
	return code, out + errs
}

// do runs commands that are separated by semicolons.
func (o operator) do(commands string) {
	o.t.Helper()
	for command := range strings.SplitSeq(commands, ";") {
		if code, text := o.run(words(command)...); code != exitOK && !strings.Contains(command, "job wait") {
			o.t.Fatalf("%s: exit code %d: %s", command, code, text)
		}
	}
}

func newOperator(t *testing.T) operator {
	s := newScripts(t)
	s.keys["root"] = strings.TrimSpace(must(t, "key", "create", "root", "--role", "admin", "--data", filepath.Join(s.dir, "data")))
	return operator{s}
}

func TestWhySuggestsWhatWorks(t *testing.T) {
	// A job's payload is its script. Each case ends with a job that cannot run, and must then succeed.
	const busy, fails = "enqueue k @busy --raw --queue q_1 --user u_1 ", "enqueue k @fails-once --raw --queue q_1 --max-attempts 1 "
	const job, paused = "enqueue k true --queue q_1 --user u_1 ", "queue set q_1; queue pause q_1;"
	cases := map[string]string{
		"queue resume":                paused + job,
		"queue set":                   "queue set q_1 --max-running 1;" + busy + ";" + job,
		"queue set, per user":         "queue set q_1 --max-running-per-user 1;" + busy + ";" + job,
		"cluster settings set":        "cluster settings set max_running_per_user=1;" + busy + ";" + job,
		"limit set":                   "limit set l_1 --max-running 1 --per user;" + busy + "--limit l_1;" + job + "--limit l_1",
		"limit resume":                "limit set l_1 --max-running 1; limit pause l_1;" + job + "--limit l_1",
		"job seal":                    job + "--open",
		"job seal, for a dependent":   job + "--open;" + job + "--after 1",
		"job signal":                  "enqueue k @approval --raw --queue q_1",
		"job why, then job signal":    "enqueue k @approval --raw --queue q_1 --user u_1;" + job + "--after 1",
		"job repair":                  fails + "--user u_1;" + job + "--after 1; job wait 2",
		"job repair, on purpose":      paused + job + "; job cancel 1;" + job + "--after 1; queue resume q_1",
		"job repair, cancelled batch": paused + job + "--open;" + job + "--batch 1;" + job + "--after 2; job seal 1; job cancel 1; job wait 3; queue resume q_1",
		"job repair, failed child":    "enqueue k @parent --raw --queue q_1 --user ana; job wait 1",
		"job retry, deleted":          fails + "--user u_1;" + job + "--after 1; job wait 2; job delete 1 --yes",
	}
	covered := map[string]bool{}
	for name, setup := range cases {
		covered[strings.Join(words(strings.ReplaceAll(name, ",", ""))[:2], " ")] = true
		t.Run(name, func(t *testing.T) {
			o := newOperator(t)
			for name, script := range map[string]string{
				"busy": "sleep 600", "fails-once": "[ -e once ] || { touch once; exit 1; }", "approval": `[ "$(fairlane run wait-signal ok_1 --within 1h)" = true ]`,
				"parent": `fairlane run enqueue c k '[ -e once ] || { touch once; exit 100; }' --raw --queue q_1; fairlane run wait c`,
			} {
				setup = strings.ReplaceAll(setup, "@"+name, "@"+file(t, name, script))
			}
			o.keys["both"] = strings.TrimSpace(must(t, "key", "create", "both", "--role", "worker,client", "--user", "*", "--data", filepath.Join(o.dir, "data")))
			o.work("both", "--lanes", "q_1:4", "--grace", "1s", "--pass-api-key")
			o.do(setup)
			id := fmt.Sprint(strings.Count(setup, "enqueue"))
			why, ran := []string{"job", "why", id}, 0
			eventually(t, "the job succeeds", func() bool {
				_, text := o.run(why...)
				if commands := suggestedIn(text); len(commands) > 0 && slices.Equal(commands[0][:2], why[:2]) {
					if _, text = o.run(commands[0]...); !strings.Contains(text, "job signal") {
						return false
					}
				}
				if commands := suggestedIn(text); len(commands) > 0 && ran == 0 {
					if code, said := o.run(commands[0]...); code != exitOK {
						t.Fatalf("%v failed with %s after this advice:\n%s", commands[0], said, text)
					}
					ran++
				}
				_, text = o.run("job", "get", id, "--current")
				return regexp.MustCompile(`state +succeeded`).MatchString(text)
			})
			if ran == 0 {
				t.Error("the job succeeded without any advice")
			}
		})
	}
	for _, source := range []string{"why", "dependencies", "resume", "retry"} {
		text, err := os.ReadFile("../../rpc/explain/" + source + ".go")
		if err != nil {
			t.Fatal(err)
		}
		for _, command := range suggestedIn(string(text)) {
			if name := strings.Join(command[:2], " "); !covered[name] {
				t.Errorf("%s.go suggests fairlane %s, and no case runs it", source, name)
			}
		}
	}
}

// errorTexts returns the template of every error, and the text for every limit and quota.
func errorTexts(t *testing.T) (texts []string) {
	var source []byte
	for _, name := range []string{"capacity", "children", "pause", "table"} {
		text, err := os.ReadFile("../../rpc/rpcerr/" + name + ".go")
		if source = append(source, text...); err != nil {
			t.Fatal(err)
		}
	}
	for _, literal := range regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"`).FindAll(source, -1) {
		if text, _ := strconv.Unquote(string(literal)); strings.Contains(text, "{") { // a template
			texts = append(texts, text)
		}
	}
	refused := func(reason logv1.Reason, pairs ...string) {
		refusal := &logv1.Refusal{Reason: reason}
		for pair := range slices.Chunk(append(pairs, "value", "100000000", "most", "100000000"), 2) {
			refusal.Params = append(refusal.Params, &logv1.Param{Key: pair[0], Value: pair[1]})
		}
		texts = append(texts, rpcerr.Refused(refusal).Message())
	}
	for _, found := range regexp.MustCompile(`case "(\w+)"`).FindAllSubmatch(source, -1) {
		name := string(found[1])
		if name != "max_bytes" && name != "max_keys" && name != "max_bytes_for_checkpoints" && name != "max_new_users_per_minute" {
			refused(logv1.Reason_REASON_STATE_FULL, "limit", name)
		}
		if strings.HasPrefix(name, "max_") && name != "max_state_bytes" {
			refused(logv1.Reason_REASON_QUOTA_EXCEEDED, "quota", name, "of", "key", "name", "key_1", "limit", "L_1")
		}
		if name == "max_jobs" || name == "max_bytes" {
			refused(logv1.Reason_REASON_QUOTA_EXCEEDED, "quota", name, "of", "queue", "name", "Q_1")
			refused(logv1.Reason_REASON_QUOTA_EXCEEDED, "quota", name, "of", "user", "name", "U_1")
		}
	}
	return texts
}

func TestErrorsSuggestWhatWorks(t *testing.T) {
	o := newOperator(t)
	names := map[string]string{
		"{job}": "1", "{queue}": "Q_1", "QUEUE": "Q_2", "{schedule}": "S_1", "SCHEDULE": "S_2", "{limit}": "L_1", "LIMIT": "L_2", "USER": "U_1",
		"{key}": "key_1", "{team_key}": "key_2", "NAME": "key_3", "N": "100", "SIZE": "1GiB",
	}
	o.do("enqueue k --queue Q_1; job cancel 1; schedule put S_1 --spec @hourly --kind k; limit set L_1 --max-running 1 --per key;" +
		"key create key_1 --role worker; key create key_2 --role client --prefix Q_; key create key_3 --role client")
	// These need other nodes or a backup, and e2e runs them. A command without arguments can also be just a name.
	elsewhere := regexp.MustCompile(`^(server|snapshot|cluster remove|tls) `)
	seen := map[string]bool{}
	for _, text := range errorTexts(t) {
		for _, command := range suggestedIn(text) {
			line, isName := strings.Join(command, " "), len(command) <= 2
			if seen[line] || elsewhere.MatchString(line+" ") {
				continue
			}
			seen[line] = true
			for i, word := range command {
				if name, ok := names[word]; ok {
					command[i] = name
				}
			}
			if strings.Contains(line, "delete") || strings.Contains(line, "limit get") {
				o.do("queue set Q_2; schedule put S_2 --spec @hourly --kind k; limit set L_2 --max-running 1 --per user; limit set L_2 --user U_1 --max-running 2")
			}
			if code, said := o.run(command...); code != exitOK && (!isName || code != exitUsage) {
				t.Errorf("fairlane %s: exit code %d: %s\nsuggested by: %s", line, code, said, text)
			}
		}
	}
	if len(seen) < 40 {
		t.Errorf("only %d commands were found: %v", len(seen), seen)
	}
}
