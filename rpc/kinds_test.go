package rpc

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestListKinds(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	as := func(name string, role logv1.Role, key *logv1.ApiKey) *http.Client {
		key.Name, key.Roles, key.AllUsers = name, []logv1.Role{role}, len(key.GetUsers()) == 0
		return withKey(w.makeKey(t, key))
	}
	// Each worker declares its name as its kind.
	for name, c := range map[string]struct {
		key   *logv1.ApiKey
		lanes string
	}{
		"shared":     {&logv1.ApiKey{}, "other>wiki_llm:1"},
		"general":    {&logv1.ApiKey{}, "*:1"},
		"elsewhere":  {&logv1.ApiKey{}, "other:1"},
		"restricted": {&logv1.ApiKey{Queues: []string{"other"}}, "*:1"},
		"wiki_own":   {&logv1.ApiKey{Prefix: "wiki_"}, "wiki_llm:1"},
		"mail_own":   {&logv1.ApiKey{Prefix: "mail_"}, "*:1"},
		"private":    {&logv1.ApiKey{Users: []string{"ana"}}, "wiki_llm:1"},
		"pair":       {&logv1.ApiKey{Users: []string{"ben", "cleo"}}, "wiki_llm:1"},
	} {
		w.must(t, as(name, logv1.Role_ROLE_WORKER, c.key), "WorkerService/Register", fmt.Sprintf(`{"name":%q,"nonce":"1","kinds":[%[1]q],"lanes":%q}`, name, c.lanes))
	}
	for name, c := range map[string]struct {
		key  *logv1.ApiKey
		want string
	}{
		"all":   {&logv1.ApiKey{}, "general* pair private shared wiki_own"},
		"ana":   {&logv1.ApiKey{Users: []string{"ana"}}, "general* private shared"},
		"ben":   {&logv1.ApiKey{Users: []string{"ben"}}, "general* pair shared"},
		"wiki":  {&logv1.ApiKey{Prefix: "wiki_"}, "general* shared wiki_own"},
		"mail":  {&logv1.ApiKey{Prefix: "mail_"}, ""},
		"kind":  {&logv1.ApiKey{Kinds: []string{"shared", "unserved"}}, "shared"},
		"queue": {&logv1.ApiKey{Queues: []string{"other"}}, ""},
	} {
		var got []string
		for _, kind := range ask[v1.ListKindsResponse](t, w, as(name, logv1.Role_ROLE_CLIENT, c.key), kindsOfWorkers, `{"queue":"wiki_llm"}`).GetKinds() {
			got = append(got, kind.GetName()+map[bool]string{true: "*"}[kind.GetWildcard()])
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("key %s sees %q, want %q", name, got, c.want)
		}
	}

	var many []string
	for i := range kindsPerPage {
		many = append(many, fmt.Sprintf(`"m%03d"`, i))
	}
	w.must(t, w.admin, "WorkerService/Register", `{"name":"many","nonce":"1","lanes":"big:1","kinds":[`+strings.Join(many, ",")+`]}`)
	first := ask[v1.ListKindsResponse](t, w, w.admin, kindsOfWorkers, `{"queue":"big"}`)
	last := ask[v1.ListKindsResponse](t, w, w.admin, kindsOfWorkers, `{"queue":"big","after":"`+first.GetNextAfter()+`"}`)
	if len(first.GetKinds()) != kindsPerPage || len(last.GetKinds()) != 1 || last.GetKinds()[0].GetName() != "m999" || last.GetNextAfter() != "" {
		t.Errorf("a page of %d kinds is followed by %v", len(first.GetKinds()), last)
	}
}
