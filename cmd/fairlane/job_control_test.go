package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestJobControl(t *testing.T) {
	t.Parallel()
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	check := func(c cli, wantCode int, args, want string) {
		t.Helper()
		code, out, errs := c.run(t, append(strings.Fields(args), "-e", api)...)
		if code != wantCode || !regexp.MustCompile(want).MatchString(out+errs) {
			t.Fatalf("%s: exit code %d, want %d and %s in\n%s%s", args, code, wantCode, want, out, errs)
		}
	}
	ok := func(args, want string) { t.Helper(); check(cli{}, exitOK, args, want) }
	ok("queue set default --priority-ceiling 3 --backoff 1h", "")
	ok("enqueue k 1 --idempotency-key order --max-attempts 2", "1")
	ok("enqueue k --delay 1h", "2")
	ok("schedule put nightly --spec @yearly --kind k --max-attempts 1", "")
	ok("schedule trigger nightly", "3")
	start(t, "work", "-e", api, "--worker-name", "w1", "--lanes", "default:1", "--", "sh", "-c", `printf 'Refused \033[2J' >&2; exit 1`)
	check(cli{}, exitJobFailed, "job wait 3", "") // the only slot has run job 1 before

	ok("queue list", `RETRYING +DEMAND\ndefault .* 1 +0\n`)
	ok("cluster status", `2 scheduled \(1 retrying\)`)
	ok("schedule list", `FAILED_IN_A_ROW\nnightly .* 1\n`)
	ok("schedule get nightly", `failed in a row +1\n`)
	for _, filter := range []string{"--id 1,99", "--idempotency-key order", "--worker w1", "--error REFUSED", "--retrying"} {
		ok("job list --state scheduled "+filter, `^ID.*\n1 [^\x1b\n]*\n$`)
	}
	ok("job list --retrying --max-scan 1", "partial result.*\nnext page: --before 2")
	ok("job list --retrying --max-scan 1 -o json", `"partial": true`)

	ok("job update 2 --priority 9 --at 2099-01-01T00:00:00Z", "now scheduled for 2099-01-01T00:00:00.000Z with priority 3\n.*priority_ceiling")
	ok("job update --all-matching --kind k --priority 0 --yes", "^1 job updated")
	ok("job run-now --all-matching --retrying --dry-run", "1 job would be")
	ok("job run-now --all-matching --retrying --yes", "1 job made pending")
	check(cli{}, exitJobFailed, "job wait 1", "")
	ok("job attempts 1", `\n1 +w1 .*s +failed .*Refused[^\x1b]*\n2 +w1 `)
	ok("queue pause default", "")
	check(cli{}, exitFailed, "job run-now 1 2", "(?s)job 2 is now pending.*WRONG_STATE")

	check(cli{in: `{"a":2}`}, exitOK, "job retry 1 --payload -", "^4\n")
	ok("job get 4", `payload +{"a":2}`)
	for args, want := range map[string]string{
		"retry 1 --payload {": "not valid JSON", "retry 1 --payload -": "is empty", "retry 1 3 --payload 2": "exactly one", "retry 1 --raw": "requires --payload",
		"retry --all-matching --kind k --yes --payload 2": "exactly one", "update 2": "specify --priority", "update 2 --at=": "--at",
		"update 2 --delay 1h --at 2099-01-01T00:00:00Z": "together", "delete 1": "pass --yes", "delete 1 --yes --dry-run": "--all-matching",
		"delete --all-matching --kind k --yes --id=": "is empty", "delete --all-matching --kind k --yes --error=": "is empty",
		"delete --all-matching --kind k --yes --retrying=false": "not narrow", "list --state retrying": "use --retrying",
	} {
		check(cli{}, exitUsage, "job "+args, want)
	}
	check(cli{terminal: true, in: "n\n"}, exitFailed, "job delete 1", "nothing was deleted")
	ok("job delete 1 --yes", "deleted job 1\n.*Raft log or from backups")
	check(cli{terminal: true, in: "y\n"}, exitOK, "job delete --all-matching --kind k", `(?s)1 job deleted.*backups.*delete 1 job\?`)
	ok("job list", `^ID.*\n4 .*\n2 .*\n$`)
}

func TestOverridesAreReported(t *testing.T) {
	t.Parallel()
	_, api := server(t, filepath.Join(t.TempDir(), "data"), "raft-wal")
	check := func(wantCode int, args, want string) string {
		t.Helper()
		code, out, errs := cli{}.run(t, append(strings.Fields(args), "-e", api)...)
		if code != wantCode || !regexp.MustCompile(want).MatchString(out+errs) {
			t.Fatalf("%s: exit code %d, want %d and %s in\n%s%s", args, code, wantCode, want, out, errs)
		}
		return errs
	}
	check(exitOK, "queue set default --priority-ceiling 3 --max-run-ceiling 5m", "")
	check(exitOK, "enqueue k --backoff 1h --priority 9", "1")
	check(exitOK, "job get 1", `effective .*max_run 5m, backoff 1h, .*max_backoff 1h.*
adjusted +max_run is 5m, lowered from unlimited by the queue's max_run_ceiling
adjusted +max_backoff is 1h, raised from 10m by backoff
adjusted +priority is 3, lowered from 9 by the queue's priority_ceiling
`)

	check(exitOK, "limit set llm --max-running 1", "")
	check(exitOK, "limit set other --max-running 1", "")
	check(exitOK, "enqueue k --limit other", "2")
	check(exitOK, "enqueue k --delay 1h", "3")
	_, command, _ := strings.Cut(check(exitOK, "queue set default --limit llm", "3 jobs waiting, and 0 running"), "  fairlane ")
	check(exitFailed, command, "^2 jobs updated\n.*job 2.*other already applies")
	check(exitOK, "job update 1 --add-limit llm", "job 1 already has the limit llm")
	check(exitOK, "job update --all-matching --queue default --add-limit llm --dry-run", "^1 job would be")
	check(exitUsage, "job update 1 --add-limit=", "expected one limit")
	check(exitUsage, "job update 1 --add-limit a --add-limit b", "expected one limit")
	check(exitOK, "log tail", "add_limit=llm")

	check(exitOK, "cluster settings set multi_user=false", "")
	check(exitOK, "queue set default --mode share", "no effect while the cluster setting multi_user is false")
}
