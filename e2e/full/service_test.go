package full_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	usersPerTeam = 1000
	// callersPerTeam each submit a request, wait for its end, and submit the next. A smaller state
	// gets fewer, so that their unfinished jobs do not fill it.
	callersPerTeam = 16
	// fanOut is the number of children or members of an ordinary pipeline.
	fanOut = 8
	// untouched is how long a full state leaves a finished job alone.
	untouched = 10 * time.Second
)

// service is two teams' applications and workers. It is safe for concurrent use.
type service struct {
	t     *testing.T
	ctx   context.Context
	state int64
	teams []*team

	callers  sync.WaitGroup
	draining atomic.Bool

	numbers                 atomic.Uint64 // of prompts
	finished, failures      atomic.Int64  // model calls
	refusals, late, resumed atomic.Int64
	savedSteps              sync.Map // step keys
	problems                atomic.Int64
}

type team struct {
	*service
	prefix string
	app    *fairlane.Client
	// longParent and longBatch need their first results until the end of the test.
	longParent *fairlane.Handle
	longBatch  *fairlane.Batch
	failed     sync.Map // job ID to prompt number
}

func startService(ctx context.Context, t *testing.T, cluster *harness.Cluster, state int64) *service {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	s := &service{t: t, ctx: ctx, state: state}
	var workers sync.WaitGroup
	var clients []*fairlane.Client
	t.Cleanup(func() {
		cancel()
		s.callers.Wait()
		workers.Wait()
		for _, client := range clients {
			_ = client.Close()
		}
	})
	connect := func(prefix, name string, roles ...fairlanev1.Role) *fairlane.Client {
		secret, err := cluster.PutKey(ctx, &fairlanev1.Key{Name: prefix + name, Prefix: prefix, Roles: roles})
		if err != nil {
			t.Fatal(err)
		}
		logger := slog.New(slog.DiscardHandler) // the callers report every unexpected failure
		client, err := fairlane.Open(fairlane.Config{Endpoints: cluster.Addresses(), APIKey: secret, Logger: logger})
		if err != nil {
			t.Fatal(err)
		}
		clients = append(clients, client)
		return client
	}
	for _, prefix := range []string{"chat_", "docs_"} {
		m := &team{service: s, prefix: prefix, app: connect(prefix, "app", fairlanev1.Role_ROLE_CLIENT)}
		s.teams = append(s.teams, m)
		// Starting children needs the client role.
		worker := fairlane.NewWorker(connect(prefix, "workers", fairlanev1.Role_ROLE_WORKER, fairlanev1.Role_ROLE_CLIENT),
			fairlane.WorkerName(prefix+"worker"), fairlane.Lanes(prefix+"q:32"))
		s.handle(worker)
		workers.Go(func() { s.check("a worker", worker.Run(ctx)) })
		if err := m.startLongPipelines(); err != nil {
			t.Fatal(err)
		}
	}
	seed := testenv.Seed(t)
	for i := range uint64(max(4, int(callersPerTeam*state>>30)) * len(s.teams)) {
		s.callers.Go(func() { s.teams[i%2].call(rand.New(rand.NewPCG(seed, i))) })
	}
	return s
}

// check fails the test if err is not nil. It prints only the first errors, because they come in crowds.
func (s *service) check(what string, err error) {
	if err != nil && s.ctx.Err() == nil && s.problems.Add(1) <= 20 {
		s.t.Errorf("%s: %v", what, err)
	}
}

func (s *service) progress() float64 {
	return float64(s.finished.Load()*2*valueBytes) / float64(s.state)
}

func (s *service) String() string {
	return fmt.Sprintf("%d model calls, %d failures, %d resumed steps, %d refused requests, %d results read too late, %d problems",
		s.finished.Load(), s.failures.Load(), s.resumed.Load(), s.refusals.Load(), s.late.Load(), s.problems.Load())
}

// drain returns when every request has ended.
func (s *service) drain() {
	s.draining.Store(true)
	s.callers.Wait()
}

// isTemporary includes a full state, which a load of more than its size in 10 s causes.
func isTemporary(err error) bool {
	for _, reason := range []error{fairlane.ErrStateFull, fairlane.ErrBusy, fairlane.ErrUnknownOutcome, fairlane.ErrNoLeader} {
		if errors.Is(err, reason) {
			return true
		}
	}
	return false
}

// retry repeats an idempotent request while it fails temporarily.
func (s *service) retry(request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(s.ctx, hangLimit)
	defer cancel()
	for {
		if err := request(ctx); !isTemporary(err) || ctx.Err() != nil {
			return err
		}
		s.refusals.Add(1)
		time.Sleep(500 * time.Millisecond)
	}
}

func (m *team) options(user int, number uint64) []fairlane.EnqueueOption {
	return []fairlane.EnqueueOption{
		fairlane.To(m.prefix + "q"), fairlane.AsUser(m.prefix + strconv.Itoa(user)), fairlane.IdempotencyKey("request-" + strconv.FormatUint(number, 10)),
	}
}

// call is one caller. Of ten requests, one is a parent with children, and one a batch.
func (m *team) call(rng *rand.Rand) {
	for !m.draining.Load() && m.ctx.Err() == nil {
		switch user := rng.IntN(usersPerTeam); rng.IntN(10) {
		case 0:
			job, err := m.enqueue(parentTask, user, m.newRequest(fanOut))
			if err == nil {
				_, err = m.wait(job, time.Now())
			}
			m.check("a parent", err)
		case 1:
			batch, err := m.fillBatch(user, fanOut)
			if err == nil {
				err = m.sealBatch(batch)
			}
			m.check("a batch", err)
		default:
			m.check("a single job", m.callOnce(user))
		}
	}
}

// newRequest reserves the numbers of its parts too.
func (s *service) newRequest(parts int) request {
	return request{number: s.numbers.Add(uint64(parts)+1) - uint64(parts), parts: parts}
}

func (m *team) enqueue(task modelTask, user int, r request) (job *fairlane.Handle, err error) {
	err = m.retry(func(ctx context.Context) (err error) {
		job, err = m.app.Enqueue(ctx, task.Kind(), r.prompt(), m.options(user, r.number)...)
		return err
	})
	return job, err
}

// wait returns a finished job, and an error unless it succeeded. Nothing needs its result, so that can
// be evicted once the job is old enough; the job is then nil.
func (m *team) wait(job *fairlane.Handle, enqueued time.Time) (info *fairlane.JobInfo, err error) {
	err = m.retry(func(ctx context.Context) (err error) {
		info, err = job.Wait(ctx)
		return err
	})
	if time.Since(enqueued) > untouched && errors.Is(err, fairlane.ErrUnknownJob) {
		m.late.Add(1)
		return nil, nil
	}
	if err == nil && info.GetState() != fairlane.StateSucceeded {
		err = &fairlane.JobError{ID: job.ID, State: info.GetState(), Message: info.GetError()}
	}
	return info, err
}

// callOnce runs one job. One model call in a hundred is such a job that fails.
func (m *team) callOnce(user int) error {
	r, began, failures := m.newRequest(0), time.Now(), m.failures.Load()
	r.fails = failures*100 < m.finished.Load() && m.failures.CompareAndSwap(failures, failures+1)
	job, err := m.enqueue(answerTask, user, r)
	if err != nil {
		return err
	}
	if r.fails {
		m.failed.Store(job.ID, r)
	}
	info, err := m.wait(job, began)
	switch {
	case r.fails && errors.Is(err, fairlane.ErrFailed):
		return nil
	case info == nil || err != nil:
		return err
	}
	return r.checkResult(info.GetResult())
}

// fillBatch returns an open batch with its members.
func (m *team) fillBatch(user, members int) (batch *fairlane.Batch, err error) {
	r := m.newRequest(members)
	err = m.retry(func(ctx context.Context) (err error) {
		batch, err = m.app.OpenBatch(ctx, summaryTask.New(r.prompt(), m.options(user, r.number)...))
		return err
	})
	for i := 0; i < members && err == nil; i++ {
		err = m.retry(func(ctx context.Context) error {
			_, err := partTask.Enqueue(ctx, batch, r.part(i).prompt(), m.options(user, r.part(i).number)...)
			return err
		})
	}
	return batch, err
}

func (m *team) sealBatch(batch *fairlane.Batch) error {
	began := time.Now()
	err := m.retry(func(ctx context.Context) error {
		_, err := batch.Seal(ctx)
		return err
	})
	if err == nil {
		_, err = m.wait(batch.Job, began)
	}
	return err
}

// startLongPipelines gives each 100 parts in the default state. Their users soon hold more than any
// other, and their results are the oldest.
func (m *team) startLongPipelines() (err error) {
	r := m.newRequest(max(fanOut, int(100*m.state>>30)))
	r.pauses = true
	if m.longParent, err = m.enqueue(parentTask, 0, r); err == nil {
		m.longBatch, err = m.fillBatch(1, r.parts)
	}
	return err
}

func (s *service) checkLongPipelines() {
	for _, m := range s.teams {
		began := time.Now()
		err := m.retry(func(ctx context.Context) error {
			_, err := m.longParent.Signal(ctx, resumeSignal, true)
			return err
		})
		if err == nil {
			_, err = m.wait(m.longParent, began)
		}
		if err = errors.Join(err, m.sealBatch(m.longBatch)); err != nil {
			s.t.Errorf("the long pipelines of %s: %v", m.prefix, err)
		}
	}
	if s.resumed.Load() == 0 {
		s.t.Error("no job resumed after a saved step")
	}
}

// checkFailures requires every failed job to be there, with the prompt that a retry needs.
func (s *service) checkFailures() {
	var lost []error
	for _, m := range s.teams {
		for id, r := range m.failed.Range {
			info, err := m.app.Get(s.ctx, id.(fairlane.JobID))
			if err == nil && (info.GetState() != fairlane.StateFailed || string(info.GetData()) != string(r.(request).prompt())) {
				err = fmt.Errorf("job %d is %v, with a prompt of %d bytes", id, info.GetState(), len(info.GetData()))
			}
			if err != nil {
				lost = append(lost, err)
			}
		}
	}
	if len(lost) > 0 {
		s.t.Errorf("%d of %d failed jobs are lost, for example: %v", len(lost), s.failures.Load(), lost[0])
	}
}
