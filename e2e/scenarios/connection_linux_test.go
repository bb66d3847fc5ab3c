package scenarios

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// connectionRows are the situations in which every client must find a live node, or say that there
// is none. The rows of one group share a cluster, and run in order.
var connectionRows = []struct {
	nodes int
	rows  []connectionRow
}{
	{1, []connectionRow{
		{"first endpoint refuses", firstEndpoint(func(t *testing.T, _ *site) string { return testenv.ReservedAddress(t) })},
		{"first endpoint is off", firstEndpoint(machineOff)},
		{"first endpoint is frozen", firstEndpoint(func(t *testing.T, _ *site) string { return listen(t, "127.0.0.1:0").Addr().String() })},
		{"first endpoint hangs up", firstEndpoint(hangsUp)},
		{"first endpoint is a web server", firstEndpoint(webServer)},
	}},
	{3, []connectionRow{
		{"first endpoint is a partitioned node", firstEndpoint(partitionedNode)},
		{"first endpoint is a frozen leader", firstEndpoint(frozenLeader)},
		{"cold start", coldStart},
	}},
	{1, []connectionRow{
		{"no cluster: refused", noCluster(func(t *testing.T, _ *site) string { return testenv.ReservedAddress(t) })},
		{"no cluster: off", noCluster(machineOff)},
	}},
	{1, []connectionRow{{"pause longer than the session", longPause}}},
}

type connectionRow struct {
	name string
	run  func(*testing.T, *site)
}

// TestConnections runs connectionRows against the CLI and the SDKs, with their default timeouts,
// with and without TLS.
func TestConnections(t *testing.T) {
	testenv.Long(t)
	sdks, err := chosen(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	var groups sync.WaitGroup
	defer groups.Wait()
	for _, group := range connectionRows {
		groups.Go(func() {
			for _, mode := range []string{"plain", "TLS"} {
				var s *site
				for _, row := range group.rows {
					t.Run(mode+"/"+row.name, func(rowTest *testing.T) {
						if s == nil {
							s = &site{Cluster: harness.Start(t, harness.Options{Nodes: group.nodes, TLS: mode == "TLS"}), tls: mode == "TLS", sdks: sdks}
						}
						row.run(rowTest, s)
					})
				}
			}
		})
	}
}

// site is a cluster and the clients under test.
type site struct {
	*harness.Cluster
	tls  bool
	sdks []language
	jobs int // queues that rows have used
}

// eachClient runs f concurrently for the CLI and each SDK. Each has a queue of its own.
func (s *site) eachClient(t *testing.T, endpoints []string, f func(context.Context, connectionClient) error) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var env []string
	if s.tls {
		env = []string{"FAIRLANE_TLS_CA=" + s.CertDir() + "/ca.pem"}
	}
	var all sync.WaitGroup
	for _, l := range append([]language{{name: "cli"}}, s.sdks...) {
		s.jobs++
		target := target{endpoints: endpoints, env: env, queue: fmt.Sprintf("%s%d", l.name, s.jobs)}
		all.Go(func() {
			t.Run(l.name, func(t *testing.T) {
				if err := f(ctx, newConnectionClient(t, l, target)); err != nil {
					t.Error(err)
				}
			})
		})
	}
	all.Wait()
}

// firstEndpoint puts a useless address before the nodes. Every operation has a new client.
func firstEndpoint(useless func(*testing.T, *site) string) func(*testing.T, *site) {
	return func(t *testing.T, s *site) {
		first := useless(t, s)
		others := slices.DeleteFunc(s.Addresses(), func(address string) bool { return address == first })
		s.eachClient(t, append([]string{first}, others...), func(ctx context.Context, c connectionClient) error {
			if err := c.work(ctx); err != nil {
				return err
			}
			return runJob(ctx, c)
		})
	}
}

func runJob(ctx context.Context, c connectionClient) error {
	id, err := c.enqueue(ctx)
	if err != nil {
		return fmt.Errorf("enqueue: %w", err)
	}
	return c.read(ctx, id)
}

func webServer(t *testing.T, _ *site) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("<html>It works</html>"))
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// partitionedNode responds, but from a state that lacks this row's jobs.
func partitionedNode(t *testing.T, s *site) string {
	followers, err := s.Followers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Cut(followers[0]), followers[0].WaitReason(t.Context(), "leader")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(s.Heal(), followers[0].WaitReady(context.Background())); err != nil {
			t.Error(err)
		}
	})
	return followers[0].API
}

func frozenLeader(t *testing.T, s *site) string {
	leader, _, err := s.Leader(t.Context())
	if err == nil {
		err = leader.Freeze()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = leader.Thaw() })
	return leader.API
}

// meeting runs an action once every client has arrived, and lets them continue after it.
type meeting struct {
	arrived sync.WaitGroup
	action  func() error
}

func (s *site) meeting(action func() error) *meeting {
	m := &meeting{}
	m.arrived.Add(1 + len(s.sdks))
	m.action = sync.OnceValue(func() error {
		m.arrived.Wait()
		return action()
	})
	return m
}

func (m *meeting) join() error {
	m.arrived.Done()
	return m.action()
}

// background starts f, and returns a function that waits for it.
func background(f func() error) func() error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return func() error { return <-done }
}

// coldStart starts the workers before any node, and the producers before there is a leader.
func coldStart(t *testing.T, s *site) {
	const outlastFirstContact = 3 * time.Second
	for _, node := range s.Nodes {
		node.Kill()
	}
	last := s.Nodes[2]
	oneNode := s.meeting(func() error {
		time.Sleep(outlastFirstContact)
		return errors.Join(last.Start(), last.WaitReason(t.Context()))
	})
	allNodes := s.meeting(func() error {
		time.Sleep(outlastFirstContact)
		return errors.Join(s.Nodes[0].Start(), s.Nodes[1].Start())
	})
	s.eachClient(t, s.Addresses(), func(ctx context.Context, c connectionClient) error {
		c.bePatient()
		worker := background(func() error { return c.work(ctx) })
		err := oneNode.join()
		job := background(func() error { return runJob(ctx, c) })
		return errors.Join(err, allNodes.join(), worker(), job())
	})
}

// noCluster expects an error or a warning that names the address, without any timeout of the caller.
func noCluster(useless func(*testing.T, *site) string) func(*testing.T, *site) {
	return func(t *testing.T, s *site) {
		address := useless(t, s)
		s.eachClient(t, []string{address}, func(ctx context.Context, c connectionClient) error { return c.complains(ctx, address) })
	}
}

// longPause stops each client until its session has expired. Meanwhile a firewall forgets its
// connections, so the first request on each gets no response.
func longPause(t *testing.T, s *site) {
	const outlastConfirm = 31 * time.Second
	err := s.Any(t.Context(), func(ctx context.Context, api harness.API) error {
		_, err := api.Cluster.SetSettings(ctx, &fairlanev1.SetSettingsRequest{Settings: &fairlanev1.Settings{
			Limits: &fairlanev1.JobLimits{LeaseMs: new(int64(9000)), HeartbeatMs: new(int64(2000))}}})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	wall := newFirewall(t, s.Nodes[0].API)
	expired := s.meeting(func() error {
		time.Sleep(outlastConfirm)
		for {
			_, status, err := s.Leader(t.Context())
			if err != nil || status.GetTotals().GetSessions() == 0 {
				wall.forget()
				return err
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
	s.eachClient(t, []string{wall.address}, func(ctx context.Context, c connectionClient) error {
		c.keepProducer()
		err := errors.Join(c.work(ctx), runJob(ctx, c), c.signal(syscall.SIGSTOP), expired.join(), c.signal(syscall.SIGCONT))
		return errors.Join(err, runJob(ctx, c))
	})
}
