package scenarios

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"golang.org/x/sync/errgroup"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/otelfairlane"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// The values of TestAcrossLanguages. The larger text has 2 MB.
var (
	acrossIDs     = []any{int64(1305412393043492864), int64(1 - 1<<63)}
	acrossRepeats = []int{1, 400_000}
)

// record is one line that a language's program prints: a result, or a span that has ended.
type record struct {
	Result                          string
	Name, Kind, Trace, Span, Parent string
	Attributes                      map[string]any
}

// TestAcrossLanguages: a job that any SDK enqueues runs in any other, in one trace of the real
// OpenTelemetry SDKs. Its 64-bit integers keep their digits, and large values pass through one store
// and one codec.
//
// Each language serves the queue with its name. Its handler creates a span, and appends that name and
// the first ID to the text. Inside one span, each language sends a small and a large job to every
// queue, and reports the results. It stops when stdin is closed.
func TestAcrossLanguages(t *testing.T) {
	testenv.Long(t)
	names := strings.Split(*languages, ",")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	commands := map[string]*exec.Cmd{"js": exec.CommandContext(ctx, "node", "../sdk/js/build/test/across.js")}
	if slices.Contains(names, "python") {
		python := cmp.Or(os.Getenv("PYTHON"), "../.cache/sdk-python/newest/bin/python")
		if exec.Command(python, "-c", "import opentelemetry.sdk").Run() != nil {
			testenv.Missing(t, "Python with opentelemetry-sdk", "run make sdk-python, or set PYTHON")
		}
		commands["python"] = exec.CommandContext(ctx, python, "-B", "../sdk/python/tests/across.py")
	}
	cluster, store := harness.Start(t, harness.Options{Nodes: 1}), t.TempDir()
	key := harness.Secret(harness.RoleAdmin) // one client both enqueues and works

	// No worker stops before every language has its results.
	group, failed := errgroup.WithContext(ctx)
	served, stop := context.WithCancel(failed)
	defer stop()
	reported, records := make(chan struct{}, len(names)), make([][]record, len(names))
	for i, name := range names {
		group.Go(func() (err error) {
			if name == "go" {
				records[i], err = acrossInGo(served, fairlane.Config{Endpoints: cluster.Addresses(), APIKey: key}, store, names, reported)
				return err
			}
			command := commands[name]
			command.Args = append(append(command.Args, store), names...)
			command.Env = append(os.Environ(), "PYTHONPATH=../sdk/python", "FAIRLANE_API_KEY="+key, "FAIRLANE_ENDPOINTS="+cluster.Addresses()[0])
			records[i], err = acrossInProgram(served, command, reported)
			return err
		})
	}
	for range names {
		select {
		case <-reported:
		case <-failed.Done():
		}
	}
	stop()
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}

	for i, name := range names {
		checkResults(t, name, names, records[i])
		checkTrace(t, name, names, slices.Concat(records...))
	}
	// The languages encode JSON differently, so they need not share objects.
	objects, _ := os.ReadDir(store)
	if len(objects) <= len(names) {
		t.Errorf("the store has %d objects, want the arguments and a result of each language", len(objects))
	}
	for _, object := range objects {
		if data, _ := os.ReadFile(store + "/" + object.Name()); !bytes.HasPrefix(data, []byte("\x00flc")) {
			t.Errorf("the object %s did not pass the codec: %.20q", object.Name(), data)
		}
	}
}

func resultLine(queue string, ids []any, text string) string {
	return fmt.Sprintf("%s %v %v %x", queue, ids[0], ids[1], sha256.Sum256([]byte(text)))
}

func checkResults(t *testing.T, producer string, queues []string, records []record) {
	t.Helper()
	var got, want []string
	for _, r := range records {
		if r.Result != "" {
			got = append(got, r.Result)
		}
	}
	for _, queue := range queues {
		for _, repeat := range acrossRepeats {
			want = append(want, resultLine(queue, acrossIDs, fmt.Sprint(strings.Repeat("é✓", repeat), " ", queue, " ", acrossIDs[0])))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s got the results\n%s\nwant\n%s", producer, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// checkTrace follows one producer's trace from its request to each handler.
func checkTrace(t *testing.T, producer string, queues []string, records []record) {
	t.Helper()
	children := func(parent record, name string, want int) []record {
		found := slices.DeleteFunc(slices.Clone(records), func(r record) bool {
			return r.Name != name || r.Parent != parent.Span || parent.Trace != "" && r.Trace != parent.Trace
		})
		if len(found) != want {
			t.Fatalf("in the trace of %s, %q has %d children %q, want %d", producer, parent.Name, len(found), name, want)
		}
		return found
	}
	request := children(record{}, "request in "+producer, 1)[0]
	for _, queue := range queues {
		for _, send := range children(request, "send "+queue, len(acrossRepeats)) {
			process := children(send, "process "+queue, 1)[0]
			children(process, "handler in "+queue, 1)
			id, _ := send.Attributes["messaging.message.id"].(string)
			for kind, span := range map[string]record{"producer": send, "consumer": process} {
				operation, _, _ := strings.Cut(span.Name, " ")
				want := map[string]any{"messaging.system": "fairlane", "messaging.operation.name": operation, "messaging.operation.type": operation,
					"messaging.destination.name": queue, "messaging.message.id": id, "fairlane.job.kind": "across"}
				if kind == "consumer" {
					want["fairlane.job.attempt"] = 1
				}
				if span.Kind != kind || fmt.Sprint(span.Attributes) != fmt.Sprint(want) {
					t.Errorf("from %s, %q is a %s span with %v, want %s and %v", producer, span.Name, span.Kind, span.Attributes, kind, want)
				}
			}
		}
	}
}

// acrossInProgram runs a language's program until served is done.
func acrossInProgram(served context.Context, command *exec.Cmd, reported chan<- struct{}) (records []record, err error) {
	var stderr bytes.Buffer
	command.Stderr = &stderr
	harness.KillWithParent(command)
	stdin, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(served, func() {
		_ = stdin.Close()
		time.AfterFunc(time.Minute, func() { _ = command.Process.Kill() }) // it may wait for a language that has failed
	})()
	for decoder := json.NewDecoder(stdout); ; {
		var r record
		if decoder.Decode(&r) != nil {
			break
		}
		if records = append(records, r); strings.HasPrefix(r.Name, "request in ") {
			reported <- struct{}{}
		}
	}
	rest, _ := io.ReadAll(stdout)
	if err := command.Wait(); err != nil || served.Err() == nil {
		return nil, fmt.Errorf("%v failed or exited early: %w\n%s%s", command.Args, err, rest, &stderr)
	}
	return records, nil
}

type reversed struct{}

func (c reversed) Decode(data []byte) ([]byte, error) { return c.Encode(data) }

func (reversed) Encode(data []byte) ([]byte, error) {
	data = bytes.Clone(data)
	slices.Reverse(data)
	return data, nil
}

func acrossInGo(ctx context.Context, cfg fairlane.Config, store string, queues []string, reported chan<- struct{}) (records []record, err error) {
	type value struct {
		IDs  []any  `json:"ids"` // the type in which encoding/json rounds them
		Text string `json:"text"`
	}
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	tracer, across := provider.Tracer("test"), fairlane.Define[value, value]("across")
	cfg.Store, cfg.Codec = fairlane.DirectoryStore(store), reversed{}
	cfg.Middleware = []fairlane.Middleware{otelfairlane.Tracing(otelfairlane.WithTracerProvider(provider))}
	client, err := fairlane.Open(cfg)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	worker := fairlane.NewWorker(client, fairlane.Lanes("go:1"))
	across.Handle(worker, func(ctx context.Context, job *fairlane.Job[value]) (value, error) {
		_, span := tracer.Start(ctx, "handler in go")
		defer span.End()
		return value{job.Args.IDs, fmt.Sprintf("%s go %v", job.Args.Text, job.Args.IDs[0])}, nil
	})
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return worker.Run(ctx) })
	group.Go(func() error {
		ctx, request := tracer.Start(ctx, "request in go")
		defer request.End()
		for _, queue := range queues {
			for _, repeat := range acrossRepeats {
				job, err := across.Enqueue(ctx, client, value{acrossIDs, strings.Repeat("é✓", repeat)}, fairlane.To(queue))
				if err != nil {
					return err
				}
				result, err := job.Wait(ctx)
				if err != nil {
					return err
				}
				records = append(records, record{Result: resultLine(queue, result.IDs, result.Text)})
			}
		}
		reported <- struct{}{}
		return nil
	})
	err = group.Wait()
	for _, span := range recorder.Ended() {
		r := record{Name: span.Name(), Kind: span.SpanKind().String(), Trace: span.SpanContext().TraceID().String(),
			Span: span.SpanContext().SpanID().String(), Attributes: map[string]any{}}
		if span.Parent().IsValid() {
			r.Parent = span.Parent().SpanID().String()
		}
		for _, a := range span.Attributes() {
			r.Attributes[string(a.Key)] = a.Value.AsInterface()
		}
		records = append(records, r)
	}
	return records, err
}
