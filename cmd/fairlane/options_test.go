package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/schedulefile"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// optionWorld is a real node with authentication on. The key web is a client of the user ana, and
// ops is an operator.
type optionWorld struct {
	keyring
	jobs      fairlanev1connect.JobServiceClient
	schedules fairlanev1connect.ScheduleServiceClient
	queues    fairlanev1connect.QueueServiceClient
	cluster   fairlanev1connect.ClusterServiceClient
}

func startOptionWorld(t *testing.T) optionWorld {
	data := filepath.Join(t.TempDir(), "data")
	_, api := server(t, data, "raft-wal")
	k := keyring{t, api, map[string]string{}}
	k.make("", "root", "--role", "admin", "--data", data)
	k.make("root", "ops", "--role", "operator")
	k.make("root", "web", "--role", "client", "--user", "ana")
	k.as("root", exitOK, "auth", "on", "--yes")
	k.as("ops", exitOK, "limit", "set", "llm")
	k.as("ops", exitOK, "limit", "set", "site", "--per", "key")
	as := func(key string) connect.ClientOption {
		return connect.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
				r.Header().Set("Authorization", "Bearer "+k.keys[key])
				return next(ctx, r)
			}
		}))
	}
	url := "http://" + api
	return optionWorld{
		k, fairlanev1connect.NewJobServiceClient(http.DefaultClient, url, as("web")),
		fairlanev1connect.NewScheduleServiceClient(http.DefaultClient, url, as("ops")),
		fairlanev1connect.NewQueueServiceClient(http.DefaultClient, url, as("ops")),
		fairlanev1connect.NewClusterServiceClient(http.DefaultClient, url, as("root")),
	}
}

func callOK[Req, Res any](t *testing.T, method func(context.Context, *Req) (*Res, error), req *Req) *Res {
	t.Helper()
	res, err := method(t.Context(), req)
	if err != nil {
		t.Fatalf("%v: %v", req, err)
	}
	return res
}

// sampleOf returns a message in which every option of a scope has a value of its own that is not
// its default. Only options with a rule beyond their bounds are named here. Durations are hours
// long, so that no retention, delay or deadline expires during the test.
func sampleOf(scope options.Scope, without ...string) proto.Message {
	const hourMs = int64(3_600_000)
	special := map[string]any{"user": "ana", "zone": "Europe/Berlin", "lease": 1000 * hourMs, "auth": int64(v1.Auth_AUTH_ON)}
	m := scope.Message()
	for i, o := range options.In(scope) {
		n := int64(i + 2)
		value := map[options.Unit]any{
			options.Count: min(max(o.Min, 0)+100*n, o.Max), options.Duration: min(o.Min+hourMs*n+1001, o.Max), options.Time: 4_000_000_000_000 + n*86_400_000,
			options.Size: min(n<<20, o.Max), options.Bool: o.Default != "true", options.Text: "the_" + o.Name, options.Name: "the/" + o.Name,
			options.Labels: map[string]string{"team": "voice"}, options.Amounts: map[string]uint32{"gpu": 2, "nic": 1},
			options.List: []string{"llm", "site:a,b"}, options.JobID: n, options.JobIDs: []uint64{1, 2},
		}[o.Unit]
		if o.Unit == options.Word {
			value = int64(len(o.Words()))
		}
		if given, ok := special[o.Name]; ok {
			value = given
		}
		if !strings.Contains(" "+strings.Join(without, " ")+" ", " "+o.Name+" ") {
			o.Set(m, value)
		}
	}
	return m
}

// optionCase is what one writer sets: three jobs, since some options exclude each other.
type optionCase struct {
	jobs     []*v1.NewJob
	schedule *v1.Schedule
	queue    string
	settings *v1.QueueSettings
}

// droppedByRetry has the options that the retry of each job in a case lacks. The second keeps its
// place in a batch, and the third remains the newest debounced job.
var droppedByRetry = [][]string{{"unique", "unique_until", "when"}, {"unique", "unique_until"}, {}}

func (w optionWorld) newCase(t *testing.T, name string) optionCase {
	enqueue := func(o *v1.JobOptions) uint64 {
		return callOK(t, w.jobs.Enqueue, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "kind", Options: o}}).GetId()
	}
	batch := enqueue(&v1.JobOptions{Open: proto.Bool(true)})
	members := []uint64{enqueue(&v1.JobOptions{Batch: &batch}), enqueue(&v1.JobOptions{Batch: &batch})}
	c := optionCase{
		jobs: []*v1.NewJob{
			sampleOf(options.Job, "run_at", "insert_front", "debounce", "max_debounce", "after", "batch", "open").(*v1.NewJob),
			sampleOf(options.Job, "delay", "priority", "user", "debounce", "max_debounce").(*v1.NewJob), // the key supplies the user
			sampleOf(options.Job, "delay", "run_at", "insert_front", "unique_until", "after", "batch", "open").(*v1.NewJob),
		},
		schedule: sampleOf(options.Schedule).(*v1.Schedule), queue: name, settings: sampleOf(options.Queue).(*v1.QueueSettings),
	}
	for i, job := range c.jobs {
		job.Kind, job.IdempotencyKey, job.Options.Unique = "kind", fmt.Sprint(name, i), proto.String(fmt.Sprint("unique_", name, i))
	}
	c.jobs[1].Options.Batch, c.jobs[1].Options.After = &batch, members
	c.schedule.Name, c.schedule.Spec, c.schedule.Group, c.schedule.Job.Kind = name, "@daily", name, "kind"
	return c
}

// TestEveryOption sets every field of NewJob, Schedule, QueueSettings and Settings through each
// layer that can set it, and reads it back through each layer that can show it. TestTableCoversTheAPI
// in internal/options makes sure that the table has every field of the descriptors.
func TestEveryOption(t *testing.T) {
	t.Parallel()
	w := startOptionWorld(t)
	var again []func(*testing.T)
	for name, write := range optionWriters {
		t.Run(name, func(t *testing.T) {
			w, c := w, w.newCase(t, name)
			w.t = t
			write(t, w, c)
			again = append(again, w.checkCase(t, c))
		})
	}

	settings := sampleOf(options.Cluster).(*v1.Settings)
	w.as("root", exitOK, append([]string{"cluster", "settings", "set"}, flagsOf(options.Cluster, settings)...)...)
	checkSettings := func() {
		sameMessage(t, "cluster settings", callOK(t, w.cluster.GetSettings, &v1.GetSettingsRequest{}).GetSettings(), settings)
		out, _ := w.as("ops", exitOK, "cluster", "settings", "get")
		for _, o := range options.In(options.Cluster) {
			if want := fmt.Sprint(input.OptionValue(o, settings)); !hasRow(out, []string{o.Field, want}) {
				t.Errorf("cluster settings get does not show %s %s:\n%s", o.Field, want, out)
			}
		}
	}
	checkSettings()

	backup, _ := w.saveBackup()
	w.as("ops", exitOK, "snapshot", "restore", backup, "--yes")
	checkSettings()
	t.Run("after a snapshot", func(t *testing.T) {
		for _, check := range again {
			check(t)
		}
	})
}

// checkCase checks what a writer stored, and what a retry and a trigger make of it. It returns the
// checks that can be repeated.
func (w optionWorld) checkCase(t *testing.T, c optionCase) func(*testing.T) {
	made := map[uint64]*v1.NewJob{}
	for i, want := range c.jobs {
		// An idempotency key deduplicates only a job that is equal in every field.
		res := callOK(t, w.jobs.Enqueue, &v1.EnqueueRequest{Job: want})
		if !res.GetDeduplicated() {
			t.Fatalf("no job has the key %s", want.GetIdempotencyKey())
		}
		job := callOK(t, w.jobs.Get, &v1.GetRequest{Id: res.GetId()}).GetJob()
		if due := max(want.GetRunAtMs(), job.GetEnqueuedMs()+want.GetDelayMs()+want.GetOptions().GetDebounceMs()); job.GetDueMs() != due || job.GetPriority() <= 0 {
			t.Errorf("due at %d with priority %d, want %d and a priority above 0", job.GetDueMs(), job.GetPriority(), due)
		}
		callOK(t, w.jobs.Cancel, &v1.CancelRequest{Id: job.GetId()})
		retried := proto.CloneOf(want)
		retried.Options.StartWithinMs = proto.Int64(0) // a retry has no deadline
		for _, name := range droppedByRetry[i] {
			o, _ := options.Find(options.Job, func(o options.Option) bool { return o.Name == name })
			retried.GetOptions().ProtoReflect().Clear(o.Descriptor())
		}
		made[job.GetId()], made[callOK(t, w.jobs.Retry, &v1.RetryRequest{Id: job.GetId()}).GetId()] = want, retried
	}
	made[callOK(t, w.schedules.TriggerSchedule, &v1.TriggerScheduleRequest{Name: c.schedule.GetName()}).GetJob()] = c.schedule.GetJob()

	check := func(t *testing.T) {
		w.t = t
		for id, want := range made {
			w.checkJob(t, id, want)
		}
		schedule := callOK(t, w.schedules.GetSchedule, &v1.GetScheduleRequest{Name: c.schedule.GetName()}).GetStatus().GetSchedule()
		sameMessage(t, "schedule", schedule, c.schedule)
		out, _ := w.as("ops", exitOK, "schedule", "get", c.schedule.GetName())
		showsOptions(t, out, options.Schedule, c.schedule)

		sameMessage(t, "queue", callOK(t, w.queues.GetQueue, &v1.GetQueueRequest{Name: c.queue}).GetQueue().GetSettings(), c.settings)
		out, _ = w.as("ops", exitOK, "queue", "get", c.queue)
		for _, o := range options.In(options.Queue) {
			want := fmt.Sprint(input.OptionValue(o, c.settings))
			if value, _ := o.Get(c.settings); o.Unit == options.Duration {
				want = fmt.Sprint(value.Int(), " ms")
			}
			if !strings.Contains(strings.Join(strings.Fields(out), " ")+" ", " "+want+" ") {
				t.Errorf("queue get does not show %s %s:\n%s", o.Name, want, out)
			}
		}
	}
	check(t)
	return check
}

func (w optionWorld) checkJob(t *testing.T, id uint64, want *v1.NewJob) {
	t.Helper()
	job := callOK(t, w.jobs.Get, &v1.GetRequest{Id: id}).GetJob().ProtoReflect()
	kept := &v1.NewJob{}
	for field, value := range want.ProtoReflect().Range {
		same := job.Descriptor().Fields().ByName(field.Name())
		switch {
		case same != nil && job.Get(same).Equal(value):
			kept.ProtoReflect().Set(field, value)
		case same != nil:
			t.Errorf("job %d has %s %v, want %v", id, field.Name(), job.Get(same).Interface(), value.Interface())
		case field.Message() != nil:
			t.Errorf("a Job has no field %s", field.Name())
		}
	}
	out, _ := w.as("web", exitOK, "job", "get", fmt.Sprint(id))
	showsOptions(t, out, options.Job, kept)
}

// showsOptions checks that the output of a get command has the value of each option that is set.
func showsOptions(t *testing.T, out string, scope options.Scope, m proto.Message) {
	t.Helper()
	for _, o := range options.In(scope) {
		value := input.OptionValue(o, m)
		want := fmt.Sprint(value)
		switch {
		case value == nil:
			continue
		case o.Nested():
			want = o.Name + " " + want
		case o.Unit == options.Labels:
			want = "team=voice"
		case o.Unit == options.Time || o.Unit == options.Bool: // written in words
			want = o.Name
		}
		if !strings.Contains(out, want) {
			t.Errorf("get does not show %s as %q:\n%s", o.Name, want, out)
		}
	}
}

func sameMessage(t *testing.T, what string, got, want proto.Message) {
	t.Helper()
	if !proto.Equal(got, want) {
		t.Errorf("%s:\n got %v\nwant %v", what, protojson.Format(got), protojson.Format(want))
	}
}

// The table's defaults are those of a new cluster, and the API enforces its bounds.
func TestOptionDefaultsAndBounds(t *testing.T) {
	t.Parallel()
	w := startOptionWorld(t)
	fresh := callOK(t, w.cluster.GetSettings, &v1.GetSettingsRequest{}).GetSettings()
	for _, o := range options.In(options.Cluster) {
		if got := settingText(fresh, o); o.Default != "" && got != o.Default {
			t.Errorf("%s of a new cluster is %s, the table says %s", o.Name, got, o.Default)
		}
	}
	plain := &v1.Schedule{Name: "plain", Spec: "@daily", Job: &v1.NewJob{Kind: "kind"}}
	said, err := schedulefile.Of(callOK(t, w.schedules.PutSchedule, &v1.PutScheduleRequest{Schedule: plain}).GetNormal())
	if err != nil || len(said) != 2 {
		t.Errorf("a schedule without options differs from the table's defaults: %v, %v", said, err)
	}

	send := func(m proto.Message) (root string, err error) {
		switch m := m.(type) {
		case *v1.NewJob:
			m.Kind = "kind"
			_, err = w.jobs.Enqueue(t.Context(), &v1.EnqueueRequest{Job: m})
			return "job.", err
		case *v1.Schedule:
			proto.Merge(m, plain)
			_, err = w.schedules.PutSchedule(t.Context(), &v1.PutScheduleRequest{Schedule: m})
			return "schedule.", err
		case *v1.QueueSettings:
			_, err = w.queues.SetQueue(t.Context(), &v1.SetQueueRequest{Name: "q", Settings: m})
		case *v1.Settings:
			_, err = w.cluster.SetSettings(t.Context(), &v1.SetSettingsRequest{Settings: m})
		}
		return "settings.", err
	}
	refused := func(m proto.Message, field string) {
		root, err := send(m)
		if e := (*connect.Error)(nil); !errors.As(err, &e) || e.Code() != connect.CodeInvalidArgument && e.Code() != connect.CodeResourceExhausted ||
			!strings.Contains(e.Message(), root+field) {
			t.Errorf("%.200v: got %v, want a refusal that names %s", m, err, root+field)
		}
	}
	for _, scope := range []options.Scope{options.Job, options.Schedule, options.Queue, options.Cluster} {
		for _, o := range options.In(scope) {
			for _, value := range outOfBounds(o) {
				m := scope.Message()
				if o.Set(m, value); proto.Size(m) > 0 { // a field without presence takes 0 for not given
					refused(m, o.PathText())
				}
			}
		}
	}

	// An option of a later version is refused, not ignored.
	later := &v1.JobOptions{}
	later.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 1))
	refused(&v1.NewJob{Options: later}, "options")
	refused(&v1.Schedule{Job: &v1.NewJob{Options: later}}, "job.options")
	refused(&v1.QueueSettings{Options: later}, "options")
	refused(&v1.Settings{Options: later}, "options")
}

func outOfBounds(o options.Option) (values []any) {
	switch o.Unit {
	case options.Bool:
		return nil
	case options.Word:
		return []any{o.Min - 1, int64(len(o.Words()) + 1)}
	case options.Text, options.Name:
		return []any{strings.Repeat("x", int(o.Max)+1), "a\x00"}
	case options.Labels:
		labels := map[string]string{}
		for i := range o.Max + 1 {
			labels[fmt.Sprint(i)] = ""
		}
		return []any{labels}
	case options.List:
		return []any{[]string{"a", "b", "c", "d"}, []string{"a b"}, []string{"a:"}, []string{"a:b\nc"}, []string{"a", ""}}
	case options.JobID:
		return []any{int64(0)}
	case options.JobIDs:
		many := make([]uint64, o.Max+1)
		for i := range many {
			many[i] = uint64(i + 1)
		}
		return []any{many, []uint64{0}}
	case options.Amounts:
		many := map[string]uint32{}
		for i := range o.Max + 1 {
			many[fmt.Sprint("r", i)] = 1
		}
		type counts = map[string]uint32
		return []any{many, counts{"gpu": 0}, counts{"gpu": math.MaxInt32 + 1}, counts{"": 1}, counts{"a=1,b": 1}, counts{"memory": 1}}
	}
	if o.Min > math.MinInt32 {
		values = append(values, o.Min-1)
	}
	if o.Max < math.MaxInt64 && (o.Max < math.MaxInt32 || o.Descriptor().Kind() != protoreflect.Int32Kind) {
		values = append(values, o.Max+1)
	}
	return values
}
