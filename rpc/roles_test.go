package rpc

import (
	"bytes"
	"flag"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

var rewrite = flag.Bool("rewrite", false, "write docs/roles.md from a node's responses")

const rolesPage = "../docs/roles.md"

// What a caller got of a method.
const (
	refusedRole = "no"
	ownThings   = "own"
	everything  = "yes"
)

// nameOf a row as callers write it.
func nameOf(r route) string {
	if p, isPlain := r.(plain); isPlain {
		return p.pattern
	}
	return strings.TrimPrefix(r.path(), "/fairlane.v1.")
}

// notThere is what a caller is told of somebody else's jobs, schedules, coordinators and workers.
var notThere = regexp.MustCompile(`^UNKNOWN_(JOB|SCHEDULE|COORDINATOR|WORKER)$`)

var reasonIn = regexp.MustCompile(`"reason":"([A-Z_]+)"`)

// got sorts an answer: refused by the role; or whether it holds what an admin got of the same.
func got(name string, answer, asAdmin []byte, of *things) string {
	reason := func(text []byte) string {
		if found := reasonIn.FindSubmatch(text); found != nil {
			return string(found[1])
		}
		return ""
	}
	switch why := reason(answer); {
	case why == string(rpcerr.NotPermitted) || why == string(rpcerr.NoKey):
		return refusedRole
	case why != reason(asAdmin) && notThere.MatchString(why), bytes.Contains(answer, []byte("NOT_YOURS")), bytes.Contains(answer, []byte("OUTSIDE_KEY")):
		return "hidden"
	case strings.HasSuffix(name, "Many") && matched(asAdmin) != matched(answer):
		return "hidden"
	case bytes.Contains(asAdmin, []byte(of.user)) && !bytes.Contains(answer, []byte(of.user)):
		return "hidden"
	}
	return everything
}

// matched jobs of a dry run of CancelMany; RetryMany answers alike.
func matched(answer []byte) uint64 {
	r := &v1.CancelManyResponse{}
	_ = proto.Unmarshal(answer, r)
	return r.GetMatched()
}

// TestRolesPage calls each method with each role on the caller's own things and on somebody else's, against a node. What comes out is the page, and who is
// refused stands in the table of methods.
func TestRolesPage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana, ben := w.user(t, "uana"), w.user(t, "uben")
	key := func(role logv1.Role) *http.Client {
		name := strings.ToLower(strings.TrimPrefix(role.String(), "ROLE_"))
		return withKey(w.makeKey(t, &logv1.ApiKey{Name: name, Roles: []logv1.Role{role}, Users: []string{ana.user}}))
	}
	callers := []struct {
		name string
		role access.Role
		as   *http.Client
	}{
		{"viewer", access.Viewer, key(logv1.Role_ROLE_VIEWER)},
		{"client", access.Client, withKey(ana.client)},
		{"worker", access.Worker, withKey(ana.workerKey)},
		{"operator", access.Operator, key(logv1.Role_ROLE_OPERATOR)},
		{"admin", access.Admin, w.admin},
		{"nobody", access.Nobody, http.DefaultClient},
	}
	var page strings.Builder
	page.WriteString(`# Roles

This table shows which API methods each role can call, for callers that send an API key. A valid key is always limited
to its roles, but callers can omit the key unless ` + "`auth`" + ` is ` + "`on`" + `. [Authentication](authentication.md) describes what callers without
a key and callers with a client certificate can do.

- **yes**: access does not depend on the key's users. A prefix still hides the queues of other teams.
- **own**: access is limited to the jobs, schedules and coordinators of the key's users, and to the sessions and claims
  of its own workers. For other users' jobs, the key sees only the ID, queue, state and times. A key's queues, kinds
  and prefix limit this further; see [what a key sees](api-keys.md#what-a-key-sees).
- **no**: the request fails with ` + "`NOT_PERMITTED`" + `. The exception is a client key that is
  [allowed to pause its own queues](api-keys.md#let-a-team-pause-its-queues).

A key can have several roles. Changing the settings ` + "`auth` and `certificates_need_key`" + ` requires the admin role, although
operators can change the others. Methods that only nodes call are not listed.
A test generates this page from a running node's responses.

| Method | viewer | client | worker | operator | admin |
|---|---|---|---|---|---|
`)
	for _, row := range api {
		name := nameOf(row.route)
		if _, known := goodCalls[name]; !known && !strings.Contains(name, " ") {
			t.Errorf("%s has no request in goodCalls", name)
			continue
		}
		var references [2][]byte
		for k, of := range []*things{ana, ben} {
			_, references[k] = w.send(t, w.admin, name, of.request(name))
			w.renewAfter(t, name, of)
		}
		cells := make([]string, len(callers))
		for i, caller := range callers {
			var results [2]string
			for k, of := range []*things{ana, ben} {
				_, answer := w.send(t, caller.as, name, of.request(name))
				if results[k] = got(name, answer, references[k], of); results[k] == everything {
					w.renewAfter(t, name, of)
				}
			}
			cell := results[0]
			switch {
			case (name == alertsOfNow || name == kindsOfWorkers) && cell != refusedRole:
				if cell = ownThings; caller.role&access.Operators != 0 {
					cell = everything
				}
			case results == [2]string{everything, "hidden"}, results == [2]string{"hidden", "hidden"}:
				cell = ownThings
			case results[0] != results[1]:
				t.Errorf("%s for a %s: %s of its own things, %s of others'", name, caller.name, results[0], results[1])
			}
			// Nodes without certificates ask each other who they are before they know any key.
			if may := row.roles == access.Everybody || name == "ClusterService/Introduce" && caller.role == access.Nobody || row.roles&caller.role != 0; may == (cell == refusedRole) {
				t.Errorf("%s for a %s: %s, and the table of methods says %v", name, caller.name, cell, may)
			}
			if cell == everything && caller.role&access.Operators == 0 && !slices.Contains(ofNoUser, name) {
				t.Errorf("%s responds alike to a %s for its own things and for others': add a request about them to aboutThings, or the method to ofNoUser", name, caller.name)
			}
			cells[i] = cell
		}
		if row.roles != access.Node {
			fmt.Fprintf(&page, "| `%s` | %s |\n", name, strings.Join(cells[:len(cells)-1], " | "))
		}
	}
	if *rewrite {
		if err := os.WriteFile(rolesPage, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if written, _ := os.ReadFile(rolesPage); string(written) != page.String() {
		t.Errorf("%s is not what a node answers: go test ./rpc -run TestRolesPage -rewrite, and read the difference", rolesPage)
	}
}

// ofNoUser are the methods that are about no user's things. Without this list, a request that names
// nothing of either user would pass for full access.
var ofNoUser = []string{
	"JobService/OpenSession", "QueueService/ListQueues", "QueueService/GetQueue", "QueueService/WatchQueue", "KeyService/WhoAmI",
	"ClusterService/Status", "ClusterService/ListNodes", "ClusterService/ListLeaderChanges", "ClusterService/GetSettings", "ClusterService/Introduce",
	"LeaderService/WaitLeader", "HistoryService/GetHistory", "GET /metrics", "GET /healthz", "GET /readyz", "POST /v1/session", "DELETE /v1/session",
}

// alertsOfNow depend on how long jobs have waited, so two answers differ. TestNothingOfOthers looks at them.
const alertsOfNow = "ClusterService/ListAlerts"

// kindsOfWorkers name no user. TestListKinds checks whose they are.
const kindsOfWorkers = "KindService/ListKinds"

// TestTrusted: while no key is needed, who shows none may do and see what everybody could before there were keys. Only what is about keys is refused.
func TestTrusted(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ben := w.user(t, "uben")
	for _, auth := range []logv1.Auth{logv1.Auth_AUTH_OFF, logv1.Auth_AUTH_WARN} {
		w.setAuth(t, auth)
		for _, row := range api {
			name, want := nameOf(row.route), everything
			if rights()[row.route.path()].Known {
				want = refusedRole
			}
			if name == alertsOfNow || strings.HasPrefix(name, "WorkerService/") || strings.HasSuffix(name, "/v1/session") {
				continue // the session is that of a key; and nobody without one begins a browser's
			}
			_, reference := w.send(t, w.admin, name, ben.request(name))
			w.renewAfter(t, name, ben)
			_, answer := w.send(t, http.DefaultClient, name, ben.request(name))
			if got := got(name, answer, reference, ben); got != want {
				t.Errorf("%s without a key, auth %s: %s, want %s", name, auth, got, want)
			}
			w.renewAfter(t, name, ben)
		}
	}
}

// renewAfter a call that may have changed somebody's things.
func (w *world) renewAfter(t *testing.T, name string, of *things) {
	t.Helper()
	if about, known := aboutThings[name]; known && strings.Contains(about, "{") && !methods()["/fairlane.v1."+name].Get && !methods()["/fairlane.v1."+name].Streams {
		w.renew(t, of)
	}
}
