package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// scalerBoot is the time from renting a worker to starting its process. It is longer than a job
	// may wait for a worker in a queue without a cold start.
	scalerBoot = 6 * time.Second
	// The scaler keeps as many workers as the highest value within scalerWindow asks for.
	scalerPoll, scalerWindow = 250 * time.Millisecond, time.Second
	scalerMaxWorkers         = 12
)

// scaledCommand sleeps for the seconds in its payload, and records its start and end.
const scaledCommand = `echo start >>"$0/$FAIRLANE_JOB_ID"; sleep "$(cat)" && echo end >>"$0/$FAIRLANE_JOB_ID"`

// TestAutoscaling scales worker processes from zero to zero by one metric, through two bursts, a
// rate limit and a leader kill. The slot times depend on the machine, so they are only logged.
func TestAutoscaling(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, metric := range []string{"fairlane_queue_demand", "fairlane_queue_backlog"} {
		t.Run(metric, func(t *testing.T) {
			t.Parallel()
			autoscale(t, metric)
		})
	}
}

func autoscale(t *testing.T, metric string) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cluster := harness.Start(t, harness.Options{})
	binary, err := harness.Binary()
	if err != nil {
		t.Fatal(err)
	}
	cli := example{t, cluster, binary}
	for _, line := range []string{"limit set api --rate 2/1s --burst 3", "queue set gpu --cold-start 1m --lease 10m"} {
		cli.run(ctx, harness.Secret(harness.RoleOperator), strings.Fields(line+" --timeout 2m")...)
	}
	session, err := cluster.OpenSession(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	s := &scaler{cli: cli, metric: metric, records: t.TempDir(), alerts: map[string]bool{}}
	defer s.exited.Wait()
	defer cancel()

	var ids []uint64
	enqueue := func(n int, seconds string, limits ...string) {
		for range n {
			job, err := cluster.Enqueue(ctx, session, &fairlanev1.NewJob{Kind: "k", Queue: "gpu", Payload: &fairlanev1.NewJob_Json{Json: seconds},
				Options: &fairlanev1.JobOptions{LimitedBy: limits}})
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, job.GetId())
		}
	}
	scaleFor := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); {
			s.step(ctx)
		}
	}
	scaleToZero := func() {
		for s.step(ctx); len(s.workers) > 0 || !s.ranAll(ids); {
			s.step(ctx)
		}
	}

	enqueue(24, "2")
	scaleToZero()
	enqueue(60, "1.4", "api")
	scaleFor(14 * time.Second)
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	s.killed = true
	scaleFor(4 * time.Second)
	enqueue(6, "4")
	scaleToZero()
	s.exited.Wait()

	var runs [][2]int64
	var busy time.Duration
	for _, id := range ids {
		job := ended(ctx, t, cluster, id)
		if record := s.record(id); record != "start\nend\n" || job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED {
			t.Errorf("job %d is %v, and its command recorded %q", id, job.GetState(), record)
		}
		runs = append(runs, [2]int64{job.GetStartedMs(), job.GetFinishedMs()})
		busy += time.Duration(job.GetFinishedMs()-job.GetStartedMs()) * time.Millisecond
	}
	for alert := range s.alerts {
		t.Errorf("an alert was raised: %s", alert)
	}
	best := leastSlotTime(runs, scalerBoot)
	t.Logf("slot time %.0f s, %.2f times the %.0f s of a scaler that knows the future; the jobs ran for %.0f s",
		s.slotTime.Seconds(), s.slotTime.Seconds()/best.Seconds(), best.Seconds(), busy.Seconds())
}

// A node of the previous release would drop a cold start, whether it receives the request or leads.
func TestColdStartDuringAnUpgrade(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Binary: buildFormer(t, "246fb86"), BinaryNodes: 1})
	binary, err := harness.Binary()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cli, old, operator := example{t, cluster, binary}, cluster.Nodes[0], harness.Secret(harness.RoleOperator)
	makeLeader(ctx, t, cluster, old)

	out, _ := cli.command(ctx, operator, "queue", "set", "gpu", "--cold-start", "1m", "-e", old.API).CombinedOutput()
	if !strings.Contains(string(out), "CLUSTER_TOO_OLD") {
		t.Errorf("the CLI at the old node: %s", out)
	}
	client, err := fairlane.Open(fairlane.Config{Endpoints: []string{old.API}, APIKey: operator})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.SetQueue(ctx, "gpu", fairlane.QueueColdStart(time.Minute)); !errors.Is(err, fairlane.ErrClusterTooOld) {
		t.Errorf("the SDK at the old node: %v", err)
	}
	request := &fairlanev1.SetQueueRequest{Name: "gpu", Settings: &fairlanev1.QueueSettings{ColdStartMs: new(int64(60_000))}}
	if _, err := cluster.At(cluster.Nodes[1]).Queues.SetQueue(ctx, request); harness.Reason(err) != "CLUSTER_TOO_OLD" {
		t.Errorf("a request at a new node: %v", err)
	}
}

// scaler runs workers with one slot each. It knows only a metric, not which of them are busy.
type scaler struct {
	cli     example
	metric  string
	records string // the directory in which commands record their runs

	values  []scalerValue
	workers []context.CancelFunc // oldest first
	rented  int
	killed  bool // a node is down
	alerts  map[string]bool

	exited   sync.WaitGroup
	mu       sync.Mutex
	slotTime time.Duration // of the workers that have exited
}

type scalerValue struct {
	at    time.Time
	slots int
}

// step reads the metric, starts or stops workers, and waits for the next poll.
func (s *scaler) step(ctx context.Context) {
	if slots, known := s.scrape(ctx); known {
		s.values = slices.DeleteFunc(s.values, func(v scalerValue) bool { return time.Since(v.at) > scalerWindow })
		s.values = append(s.values, scalerValue{time.Now(), min(slots, scalerMaxWorkers)})
		want := slices.MaxFunc(s.values, func(a, b scalerValue) int { return cmp.Compare(a.slots, b.slots) }).slots
		for len(s.workers) < want {
			s.workers = append(s.workers, s.rent(ctx))
		}
		for _, stop := range s.workers[want:] {
			stop()
		}
		s.workers = s.workers[:want]
	}
	if err := sleep(ctx, scalerPoll); err != nil {
		s.cli.t.Fatalf("the scaler has %d workers, and the latest values are %v: %v", len(s.workers), s.values, err)
	}
}

// rent starts a worker once it has booted. The returned function stops it gracefully.
func (s *scaler) rent(ctx context.Context) context.CancelFunc {
	s.rented++
	command := s.cli.command(ctx, harness.Secret(harness.RoleWorker), "work", "--worker-name", fmt.Sprint("w", s.rented), "--lanes", "gpu:1",
		"--grace", "5m", "--", "sh", "-c", scaledCommand, s.records)
	wanted, stop := context.WithCancel(ctx)
	began := time.Now()
	s.exited.Go(func() {
		if sleep(wanted, scalerBoot) == nil {
			if err := command.Start(); err != nil {
				s.cli.t.Error(err)
				return
			}
			<-wanted.Done()
			_ = command.Process.Signal(syscall.SIGTERM)
			_ = command.Wait() // the signal may come before the worker handles it
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.slotTime += time.Since(began)
	})
	return stop
}

var alertSample = regexp.MustCompile(`(?m)^fairlane_alerts\{kind="(\w+)".*`)

// scrape returns the leader's value of the metric, and notes the alerts of every node.
func (s *scaler) scrape(ctx context.Context) (slots int, known bool) {
	for _, node := range s.cli.cluster.Nodes {
		page := metricsPage(ctx, node)
		for _, alert := range alertSample.FindAllStringSubmatch(page, -1) {
			// The machine's disk and speed decide the first three.
			if kind := alert[1]; kind != "disk_low" && kind != "node_unhealthy" && kind != "no_leader" && (kind != "node_away" || !s.killed) {
				s.alerts[alert[0]] = true
			}
		}
		if _, rest, found := strings.Cut(page, "\n"+s.metric+`{queue="gpu"} `); found && strings.Contains(page, "\nfairlane_raft_is_leader 1\n") {
			value, _, _ := strings.Cut(rest, "\n")
			n, err := strconv.Atoi(value)
			slots, known = n, err == nil
		}
	}
	return slots, known
}

// metricsPage returns a node's metrics as a viewer gets them, or nothing if the node is down.
func metricsPage(ctx context.Context, node *harness.Node) string {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, node.URL()+"/metrics", nil)
	request.Header.Set("Authorization", "Bearer "+harness.Secret(harness.RoleViewer))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	page, _ := io.ReadAll(response.Body)
	return string(page)
}

func (s *scaler) record(job uint64) string {
	text, _ := os.ReadFile(filepath.Join(s.records, fmt.Sprint(job))) // missing until the job starts
	return string(text)
}

func (s *scaler) ranAll(jobs []uint64) bool {
	return !slices.ContainsFunc(jobs, func(id uint64) bool { return s.record(id) == "" })
}

// leastSlotTime returns the least slot time in which any scaler could serve these runs at the same
// instants, given in milliseconds. Such a scaler boots each worker just in time, stops it without
// delay, and keeps it through an idle period only if that is shorter than a boot.
func leastSlotTime(runs [][2]int64, boot time.Duration) time.Duration {
	var changes [][2]int64 // an instant, and the change in running jobs
	var totalMs int64
	for _, run := range runs {
		changes = append(changes, [2]int64{run[0], 1}, [2]int64{max(run[1], run[0]+1), -1})
		totalMs += run[1] - run[0]
	}
	slices.SortFunc(changes, func(a, b [2]int64) int { return slices.Compare(a[:], b[:]) })
	var idleSince []int64 // the latest is last
	for _, change := range changes {
		switch last := len(idleSince) - 1; {
		case change[1] < 0:
			idleSince = append(idleSince, change[0])
		case last < 0:
			totalMs += boot.Milliseconds()
		default:
			totalMs += min(change[0]-idleSince[last], boot.Milliseconds())
			idleSince = idleSince[:last]
		}
	}
	return time.Duration(totalMs) * time.Millisecond
}
