package fairlane

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
)

func wantSameJob(t *testing.T, got NewJob, want ...EnqueueOption) {
	t.Helper()
	a, errA := got.message()
	b, errB := NewJob{Kind: got.Kind, Args: got.Args, Options: want}.message()
	if errA != nil || errB != nil || !proto.Equal(a, b) {
		t.Errorf("got %v, %v; want %v, %v", a, errA, b, errB)
	}
}

func TestZeroOptionsAreNotGiven(t *testing.T) {
	given := []EnqueueOption{MaxAttempts(2), Lease(time.Minute, time.Second), Backoff(time.Second, 100, time.Minute), RunAt(time.Unix(1, 0))}
	job := NewJob{Kind: "k", Options: append(given, nil, MaxAttempts(0), Lease(0, 0), Backoff(0, 0, 0), RunAt(time.Time{}))}
	wantSameJob(t, job, given...)
	if queue := (&OutgoingJob{NewJob: job}).Queue(); queue != "default" {
		t.Errorf("the queue is %q", queue)
	}
}

// Released programs use Define as a function value, and tasks as map keys.
var (
	_ func(string) Task[int, int] = Define[int, int]
	_ map[Task[int, int]]bool
)

func TestCallsOverrideATasksDefaults(t *testing.T) {
	at, team := time.Unix(1, 0), Labels(map[string]string{"team": "a"})
	plain := Define[int, int]("k")
	task := plain.WithDefaults(To("images"), AsUser("ana"), Priority(5), team).WithDefaults(Delay(time.Second), MaxAttempts(2))
	defaults := []EnqueueOption{To("images"), AsUser("ana"), Priority(5), team, Delay(time.Second), MaxAttempts(2)}
	for _, given := range []EnqueueOption{To("b"), AsUser("bo"), Priority(0), Delay(0), MaxAttempts(9), Labels(map[string]string{"x": "y"})} {
		wantSameJob(t, task.New(1, given), append(defaults, given)...)
	}
	wantSameJob(t, task.New(1, To(""), AsUser(""), MaxAttempts(0), nil), defaults...)
	wantSameJob(t, task.New(1, RunAt(at)), append(defaults, Delay(0), RunAt(at))...)
	wantSameJob(t, plain.WithDefaults(RunAt(at)).New(1, Delay(time.Second)), Delay(time.Second))
	wantSameJob(t, plain.New(1))
}

func TestDefaultsReachTheCluster(t *testing.T) {
	inOneWorld(t, true, func(t *testing.T, w *world) {
		ctx, task := t.Context(), Define[int, int]("k").WithDefaults(To("images"))
		producer := NewProducer(w.client)
		_, direct := task.Enqueue(ctx, w.client, 1)
		_, buffered := task.Enqueue(ctx, producer, 1)
		_, many := w.client.EnqueueMany(ctx, []NewJob{task.New(1)})
		batch, opened := w.client.OpenBatch(ctx, task.New(1))
		_, member := task.Enqueue(ctx, batch, 1)
		put, scheduled := task.Schedule(ctx, w.client, Schedule{Name: "s", Spec: "@daily"}, 1)
		if err := errors.Join(direct, buffered, many, opened, member, scheduled, producer.Close(ctx)); err != nil {
			t.Fatal(err)
		}
		for id := range JobID(5) {
			if queue := w.job(id + 1).Queue; queue != "images" {
				t.Errorf("job %d is in %q", id+1, queue)
			}
		}
		if queue := put.Info.GetSchedule().GetJob().GetQueue(); queue != "images" {
			t.Errorf("the schedule's jobs go to %q", queue)
		}
	})
}
