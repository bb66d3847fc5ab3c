package rpc

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// streamNames lists every method and path that responds with a stream.
func streamNames() []string {
	names := []string{"GET /v1/events", "GET /v1/jobs/{id}", "GET /v1/jobs/{id}/output"}
	for path, method := range methods() {
		if method.Streams {
			names = append(names, strings.TrimPrefix(path, "/fairlane.v1."))
		}
	}
	return names
}

// openKeyless opens every kind of stream and long poll without a key on each node. The channel gets
// the name and the last bytes of each when it ends.
func openKeyless(t *testing.T, nodes []*testNode, of *things) (ended chan [2]string, count int) {
	ctx, transport := limited(t), h2c(t).Transport
	ended = make(chan [2]string, 100)
	for _, node := range nodes {
		for _, name := range streamNames() {
			response := (&world{testNode: node}).openStream(ctx, t, transport, name, of)
			count++
			go func() {
				text, _ := io.ReadAll(response.Body)
				ended <- [2]string{name, string(readable(text[max(0, len(text)-2000):]))}
			}()
		}
		keyless := withKey("")
		for name, wait := range map[string]func() error{
			"Claim": claiming(t, keyless, node.url), "a claim on a stream": working(t, keyless, node.url),
		} {
			count++
			go func() {
				reason, _, _ := rpcerr.ReasonOf(wait())
				ended <- [2]string{name, string(reason)}
			}()
		}
	}
	waitUntil(t, ctx, "all claims wait", func() bool { return nodes[0].Status().Parked == 2*len(nodes) })
	return ended, count
}

func TestAuthOnEndsKeylessStreams(t *testing.T) {
	t.Parallel()
	nodes, ctx := startThree(t), limited(t)
	w := worldOf(t, nodes[0])
	ana := w.user(t, "uana")
	w.must(t, w.admin, "QueueService/PauseQueue", `{"name":"spare"}`) // so that no claim gets a job
	for range 2 {                                                     // turning auth off admits such callers again
		w.setAuth(t, logv1.Auth_AUTH_WARN)
		for _, node := range nodes {
			waitUntil(t, ctx, "a caller needs no key", func() bool { return reasonAt(t, node.url+getPath) == "MALFORMED" })
		}
		ended, count := openKeyless(t, nodes, ana)
		withAKey := make(chan error, 1)
		watch := watching(t, withKey(ana.client), nodes[1].url)
		go func() { withAKey <- watch() }()
		w.setAuth(t, logv1.Auth_AUTH_OFF)
		if len(ended) > 0 {
			t.Fatalf("ended while no key was needed: %q", <-ended)
		}
		w.setAuth(t, logv1.Auth_AUTH_ON)
		for range count {
			if end := <-ended; !strings.Contains(end[1], string(rpcerr.NoKey)) {
				t.Errorf("%s ended with %q", end[0], end[1])
			}
		}
		waitUntil(t, ctx, "no claim waits", func() bool { return w.Status().Parked == 0 })
		if len(withAKey) > 0 {
			t.Errorf("the stream of a key ended: %v", <-withAKey)
		}
	}
}

// The followers get the mode in a snapshot.
func TestRestoreEndsKeylessStreams(t *testing.T) {
	t.Parallel()
	strict := newWorld(t)
	_, backup := strict.download(t, strict.admin)
	nodes, ctx := startThree(t), limited(t)
	ended := make(chan error, len(nodes))
	for _, node := range nodes {
		watch := watching(t, withKey(""), node.url)
		go func() { ended <- watch() }()
	}
	if text := nodes[1].restoreAs(t, "", "?from_cluster="+strict.clusterID(), bytes.NewReader(backup)); !strings.Contains(text, `"auth_after":"on"`) {
		t.Fatal(text)
	}
	for range nodes {
		select {
		case err := <-ended: // a node that is catching up asks for a retry
			if reason := reasonOf(err); reason != rpcerr.NoKey && reason != rpcerr.NotLeader {
				t.Errorf("ended with %v", err)
			}
		case <-ctx.Done():
			t.Fatal("a stream is still open")
		}
	}
}

func (n *testNode) download(t *testing.T, as *http.Client) (status int, backup []byte) {
	t.Helper()
	response, err := as.Get(n.url + "/v1/snapshot")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if backup, err = io.ReadAll(response.Body); err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, backup
}

// A request is admitted before its body is read, and its sender decides how long that takes.
func TestAuthOnStopsAdmittedRequests(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana := w.user(t, "uana")
	handler, release := NewHandler(w.Node, Config{})
	defer release()
	for _, name := range []string{"JobService/Enqueue", "JobService/Get", "EventService/WatchEvents"} {
		w.setAuth(t, logv1.Auth_AUTH_OFF)
		request, response := w.newRequest(limited(t), t, name, ana.request(name)), httptest.NewRecorder()
		request.Body = io.NopCloser(&lateReader{request.Body, func() { w.setAuth(t, logv1.Auth_AUTH_ON) }})
		handler.ServeHTTP(response, request)
		if text := string(readable(response.Body.Bytes())); !strings.Contains(text, string(rpcerr.NoKey)) || strings.Contains(text, ana.user) {
			t.Errorf("%s: %q", name, text)
		}
	}
}

// certificateWorld is a node with TLS and auth on, and a client for each kind of certificate.
type certificateWorld struct {
	*world
	url string
	as  map[string]*http.Client
}

func newCertificateWorld(t *testing.T) *certificateWorld {
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	authority, err := certs.NewAuthority("fairlane", time.Hour)
	must(err)
	must(authority.Write(dir))
	w := &certificateWorld{as: map[string]*http.Client{}}
	var bundle *certs.Bundle
	for _, role := range append(slices.Clone(certs.Roles), certs.RoleKey+"bound") {
		name := strings.TrimPrefix(role, certs.RoleKey)
		must(authority.Issue(dir, "fairlane", certs.Party{Name: name, Role: role, Hosts: []string{"127.0.0.1"}, For: time.Hour}))
		files := certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
		settings, err := certs.Client(files)
		must(err)
		w.as[name] = &http.Client{Transport: &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}}
		if role == certs.RoleNode {
			bundle, err = certs.Load(files, "fairlane")
			must(err)
		}
	}
	node := startNode(t, func(c *cluster.Config, r *Config) { c.Certs, r.Certs = bundle, bundle })
	w.world, w.url = worldOf(t, node), "https://"+serveTLS(t, node, bundle)
	return w
}

func (w *certificateWorld) require(t *testing.T, as *http.Client, on bool) error {
	_, err := fairlanev1connect.NewClusterServiceClient(as, w.url).SetSettings(limited(t), &v1.SetSettingsRequest{Settings: &v1.Settings{CertificatesNeedKey: &on}})
	return err
}

func (w *certificateWorld) whoAmI(t *testing.T, as *http.Client, header ...string) error {
	ctx, call := connect.NewClientContext(limited(t))
	for pair := range slices.Chunk(header, 2) {
		call.RequestHeader().Set(pair[0], pair[1])
	}
	_, err := fairlanev1connect.NewKeyServiceClient(as, w.url).WhoAmI(ctx, &v1.WhoAmIRequest{})
	return err
}

func TestCertificatesNeedKey(t *testing.T) {
	t.Parallel()
	w := newCertificateWorld(t)
	secret, operatorKey := w.makeKey(t, clientKey("bound")), w.makeKey(t, roleKey("ops", logv1.Role_ROLE_OPERATOR))
	bare := []string{certs.RoleClient, certs.RoleWorker, certs.RoleViewer}
	ends := []func() error{claiming(t, w.as[certs.RoleWorker], w.url)}
	for _, role := range bare {
		ends = append(ends, watching(t, w.as[role], w.url))
	}
	ended, stays := make(chan error, len(ends)), make(chan error, 2)
	for _, wait := range ends {
		go func() { ended <- wait() }()
	}
	for _, name := range []string{certs.RoleOperator, "bound"} {
		watch := watching(t, w.as[name], w.url)
		go func() { stays <- watch() }()
	}
	waitUntil(t, limited(t), "the claim waits", func() bool { return w.Status().Parked == 1 })

	asOperatorKey := &http.Client{Transport: overHTTP2{bearer(operatorKey), w.as[certs.RoleClient].Transport}}
	for _, as := range []*http.Client{w.as[certs.RoleClient], asOperatorKey} {
		wantReason(t, w.require(t, as, false), rpcerr.NotPermitted)
	}
	if err := w.require(t, w.as[certs.RoleOperator], true); err != nil {
		t.Fatal(err)
	}
	for range ends {
		if err := <-ended; reasonOf(err) != rpcerr.NoKey || !strings.Contains(err.Error(), "certificates_need_key") {
			t.Errorf("a stream ended with %v", err)
		}
	}
	for _, role := range bare {
		wantReason(t, w.whoAmI(t, w.as[role]), rpcerr.NoKey)
		if err := w.whoAmI(t, w.as[role], "Authorization", "Bearer "+secret); err != nil {
			t.Errorf("a %s certificate with a key: %v", role, err)
		}
	}
	for _, name := range []string{certs.RoleOperator, certs.RoleAdmin, certs.RoleNode, "bound"} {
		if err := w.whoAmI(t, w.as[name]); err != nil {
			t.Errorf("the certificate %s: %v", name, err)
		}
	}
	forwarded := auth.WriteCaller(&access.Caller{Name: "certificate:client", Trusted: true}) // by a follower that lags
	wantReason(t, w.whoAmI(t, w.as[certs.RoleNode], auth.CallerHeader, forwarded), rpcerr.NoKey)
	if len(stays) > 0 {
		t.Errorf("a permitted stream ended: %v", <-stays)
	}

	w.setAuth(t, logv1.Auth_AUTH_WARN)
	if err := w.whoAmI(t, w.as[certs.RoleClient]); err != nil {
		t.Errorf("while auth is not on: %v", err)
	}
}

func TestCertificateBypassAlert(t *testing.T) {
	t.Parallel()
	w := newCertificateWorld(t)
	prometheus := w.makeKey(t, &logv1.ApiKey{Name: "prometheus", Roles: []logv1.Role{logv1.Role_ROLE_VIEWER}, AllUsers: true})
	withSecret := func(secret string) fairlanev1connect.ClusterServiceClient {
		return fairlanev1connect.NewClusterServiceClient(&http.Client{Transport: overHTTP2{bearer(secret), w.as[certs.RoleViewer].Transport}}, w.url)
	}
	alerts := func(secret string) []*v1.Alert {
		t.Helper()
		list, err := withSecret(secret).ListAlerts(limited(t), &v1.ListAlertsRequest{Kinds: []string{"certificate_bypass"}})
		if err != nil {
			t.Fatal(err)
		}
		return list.GetAlerts()
	}
	for _, role := range []string{certs.RoleWorker, certs.RoleOperator} {
		if err := w.whoAmI(t, w.as[role]); err != nil {
			t.Fatal(err)
		}
	}
	if got := alerts(prometheus); len(got) != 0 {
		t.Errorf("without a restricted key: %v", got)
	}
	team := w.makeKey(t, &logv1.ApiKey{Name: "shop", Roles: []logv1.Role{logv1.Role_ROLE_VIEWER}, AllUsers: true, Prefix: "shop_"})
	if got := alerts(prometheus); len(got) != 1 || !strings.HasSuffix(got[0].GetTitle(), ": worker.") {
		t.Errorf("beside a restricted key: %v", got)
	}
	status, err := withSecret(team).Status(limited(t), &v1.StatusRequest{})
	if got := alerts(team); len(got)+len(status.GetKeylessCertificates()) != 0 || err != nil {
		t.Errorf("a team sees %v and %v, %v", got, status.GetKeylessCertificates(), err)
	}
	if err := w.require(t, w.as[certs.RoleAdmin], true); err != nil {
		t.Fatal(err)
	}
	if got := alerts(prometheus); len(got) != 0 {
		t.Errorf("once certificates need a key: %v", got)
	}
}

func TestRestoreNeverClearsCertificatesNeedKey(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	admin, operator := string(w.admin.Transport.(bearer)), w.makeKey(t, roleKey("ops", logv1.Role_ROLE_OPERATOR))
	backups := map[bool][]byte{}
	set := func(on string) {
		w.must(t, w.admin, "ClusterService/SetSettings", `{"settings":{"certificates_need_key":`+on+`}}`)
	}
	_, backups[false] = w.download(t, w.admin)
	set("true")
	_, backups[true] = w.download(t, w.admin)
	for _, c := range []struct {
		before             string
		backup             bool
		secret, from, text string
		want               bool
	}{
		{"true", false, admin, "cluster", `"equal":true`, true},
		{"true", false, admin, "backup", `"equal":true`, true},
		{"false", true, admin, "cluster", `"equal":true`, false},
		{"false", true, operator, "backup", "NOT_PERMITTED", false},
		{"false", true, admin, "backup", `"certificates_need_key":true`, true},
	} {
		set(c.before)
		text := w.restoreAs(t, c.secret, "?keys_from="+c.from, bytes.NewReader(backups[c.backup]))
		w.View(func(m *fsm.Machine) {
			if m.CertificatesNeedKey() != c.want || !strings.Contains(text, c.text) {
				t.Errorf("%s before, %v in the backup, keys from the %s: %v after %s", c.before, c.backup, c.from, m.CertificatesNeedKey(), text)
			}
		})
	}
}

// openStream starts a request that stays open until ctx ends.
func (w *world) openStream(ctx context.Context, t *testing.T, as http.RoundTripper, name string, of *things) *http.Response {
	t.Helper()
	body := strings.TrimSuffix(of.request(name), "?follow=false")
	switch name {
	case "JobService/StreamOutput":
		body = of.fill(`{"id":"{held}","follow":true}`)
	case "ClusterService/RecordTrace":
		body = `{"for_ms":"600000"}`
	}
	request := w.newRequest(ctx, t, name, body)
	request.Header.Set("Accept", "text/event-stream")
	if name == "WorkerService/Work" { // it ends with its request
		silent, end := io.Pipe()
		context.AfterFunc(ctx, func() { _ = end.Close() })
		request.Body, request.ContentLength, request.GetBody = silent, -1, nil
	}
	response, err := as.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { _ = response.Body.Close() })
	return response
}
