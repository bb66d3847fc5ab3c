package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Fixtures are written and reopened at fixed times, so that no job expires and no schedule fires,
// however old the files are.
var (
	fixtureWritten  = time.Date(2026, time.June, 1, 12, 0, 0, 0, time.UTC)
	fixtureReopened = fixtureWritten.Add(fixtureDeadline)
)

const fixtureDeadline = 2 * time.Minute

// The format versions that introduced API keys; limits, dependencies and quotas; and checkpoints
// and callbacks.
const keysFormat, flowFormat, resumeFormat = 7, 8, 9

// fixtureParts name the two halves of a fixture's content: one is in its snapshot, and the other
// is only in the log after the snapshot.
var fixtureParts = []string{"snapshot", "log"}

// fixtureRecord is stored beside each data directory.
type fixtureRecord struct {
	Jobs      map[string]uint64 `json:"jobs"`      // IDs by "part/kind"
	Claims    []fixtureClaim    `json:"claims"`    // of the running jobs
	Responses map[string]any    `json:"responses"` // of the release, by "Service/Method request"
}

type fixtureClaim struct {
	Job     uint64 `json:"job"`
	Session uint64 `json:"session"`
	Fence   uint64 `json:"fence"`
}

// fixture is a single node whose data directory is being written or reopened.
type fixture struct {
	t       *testing.T
	ctx     context.Context
	cluster *harness.Cluster
	node    *harness.Node
	path    string // of the two files, without an extension
	format  uint32 // the newest version that its release writes
	record  fixtureRecord
}

// prepareFixture returns a node that is not started and whose clock begins at now.
func prepareFixture(t *testing.T, commit, store string, now time.Time) *fixture {
	clock := sharedClock{newClocks(t.TempDir())}
	cluster := harness.Prepare(t, harness.Options{
		Keyless: "the fixture holds its own keys, if its release has any",
		Nodes:   1, LogStore: store, NoGossip: true, Env: []string{clock.env()},
	})
	clock.jumpTo(t, now)
	ctx, cancel := context.WithTimeout(context.Background(), fixtureDeadline)
	t.Cleanup(cancel)
	cluster.UseKey(fixtureSecret("admin"))
	return &fixture{t: t, ctx: ctx, cluster: cluster, node: cluster.Nodes[0],
		path: filepath.Join("testdata", commit+"-"+store), format: releases[commit]}
}

// fixtureSecret returns the secret of a key in the fixtures.
func fixtureSecret(name string) string {
	return fmt.Sprintf("flk_%x", sha256.Sum256([]byte(name)))[:47]
}

// TestReleasedDataOpens starts this version on data directories that the releases wrote. It must
// respond as they did, enforce their keys, and finish their jobs.
func TestReleasedDataOpens(t *testing.T) {
	t.Parallel()
	for commit := range releases {
		for _, store := range logStores() {
			t.Run(commit+"/"+store, func(t *testing.T) {
				t.Parallel()
				if *writeFixtures {
					prepareFixture(t, commit, store, fixtureWritten).write(buildFormer(t, commit))
				}
				f := prepareFixture(t, commit, store, fixtureReopened)
				f.open()
				f.checkResponses()
				f.checkKeys()
				f.checkWorkContinues()
				f.checkResumes()
			})
		}
	}
}

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// post sends a JSON request with the secret of a key.
func (f *fixture) post(key, method, body string) (status int, response []byte) {
	f.t.Helper()
	url := f.node.URL() + "/fairlane.v1." + method
	request, err := http.NewRequestWithContext(f.ctx, http.MethodPost, url, strings.NewReader(body))
	f.check(err)
	request.Close = true
	request.Header.Set("Content-Type", "application/json")
	if key != "" {
		request.Header.Set("Authorization", "Bearer "+fixtureSecret(key))
	}
	result, err := http.DefaultClient.Do(request)
	f.check(err)
	defer result.Body.Close()
	response, err = io.ReadAll(result.Body)
	f.check(err)
	return result.StatusCode, response
}

// call sends "Service/Method request", which must succeed.
func (f *fixture) call(call string) (response map[string]any) {
	f.t.Helper()
	method, body, _ := strings.Cut(call, " ")
	status, text := f.post("admin", method, body)
	if status != http.StatusOK {
		f.t.Fatalf("%s: status %d, %s", call, status, text)
	}
	f.check(json.Unmarshal(text, &response))
	return response
}

func (f *fixture) open() {
	text, err := os.ReadFile(f.path + ".json")
	f.check(err)
	f.check(json.Unmarshal(text, &f.record))
	f.check(extractArchive(f.path+".tar.gz", filepath.Join(f.node.Dir, "data")))
	if count, err := f.node.Snapshots(); count == 0 || len(f.record.Responses) == 0 {
		f.t.Fatalf("the fixture has %d snapshots and %d responses: %v", count, len(f.record.Responses), err)
	}
	f.check(f.cluster.Restart(f.ctx, f.node))
}

func (f *fixture) checkResponses() {
	for call, recorded := range f.record.Responses {
		compareRecorded(f.t, call+": ", recorded, f.call(call))
	}
	for _, part := range fixtureParts {
		for _, kind := range []string{"succeeded", "failed"} {
			request := &fairlanev1.StreamOutputRequest{Id: f.record.Jobs[part+"/"+kind]}
			stream, err := f.node.Dial().Jobs.StreamOutput(f.ctx, request)
			f.check(err)
			var output []byte
			for stream.Receive() {
				output = append(output, stream.Msg().GetData()...)
			}
			f.check(errors.Join(stream.Err(), stream.Close()))
			if string(output) != "output of "+kind {
				f.t.Errorf("the output of %s/%s is %q", part, kind, output)
			}
		}
	}
}

// compareRecorded reports every recorded value that has changed. Fields may have been added.
func compareRecorded(t *testing.T, path string, recorded, got any) {
	switch recorded := recorded.(type) {
	case map[string]any:
		if got, ok := got.(map[string]any); ok {
			for name, value := range recorded {
				compareRecorded(t, path+"."+name, value, got[name])
			}
			return
		}
	case []any:
		if got, ok := got.([]any); ok && len(got) == len(recorded) {
			for i, value := range recorded {
				compareRecorded(t, fmt.Sprintf("%s[%d]", path, i), value, got[i])
			}
			return
		}
	default:
		if recorded == got {
			return
		}
	}
	t.Errorf("%s is %v, but the release returned %v", path, got, recorded)
}

func (f *fixture) checkKeys() {
	if f.format < keysFormat {
		return
	}
	want := map[string]int{"": http.StatusUnauthorized}
	for _, part := range fixtureParts {
		want[part+"-valid"], want[part+"-revoked"] = http.StatusOK, http.StatusUnauthorized
	}
	for key, want := range want {
		if status, text := f.post(key, "QueueService/ListQueues", "{}"); status != want {
			f.t.Errorf("key %q: status %d, want %d: %s", key, status, want, text)
		}
	}
}

func (f *fixture) checkWorkContinues() {
	var finished []uint64
	for _, claim := range f.record.Claims {
		f.call(fmt.Sprintf(`WorkerService/Finish {"session":%d,"fence":%d,"number":100,"lowest":100,"success":{}}`,
			claim.Session, claim.Fence))
		finished = append(finished, claim.Job)
	}
	for _, part := range fixtureParts {
		if id := f.enqueue(part, "succeeded", keyedJob); id != f.record.Jobs[part+"/succeeded"] {
			f.t.Errorf("the idempotency key in the %s returned job %d", part, id)
		}
		f.call(`QueueService/ResumeQueue {"name":"` + part + `_night"}`)
		for _, kind := range []string{"picture", "second", "first", "triggered"} {
			finished = append(finished, f.record.Jobs[part+"/"+kind])
		}
		if f.format >= flowFormat {
			if id := f.enqueue(part, "limited", `"queue":"PART_flow","user":"PART_cy","options":{"unique":"PART"}`); id != f.record.Jobs[part+"/limited"] {
				f.t.Errorf("the unique key in the %s returned job %d", part, id)
			}
			f.call(`LimitService/ResumeLimit {"name":"` + part + `_api"}`)
			for _, kind := range []string{"limited", "member", "batch"} {
				finished = append(finished, f.record.Jobs[part+"/"+kind])
			}
		}
	}
	worker, err := f.cluster.Register(f.ctx, "new", "*:1")
	f.check(err)
	for range len(finished) - len(f.record.Claims) {
		_, err := worker.Succeed(f.ctx, f.claim(worker).GetFence(), "")
		f.check(err)
	}
	for _, id := range finished {
		job, err := f.cluster.Get(f.ctx, id)
		if job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED || job.GetAttempt() != 1 {
			f.t.Errorf("job %d: %v in attempt %d, %v", id, job.GetState(), job.GetAttempt(), err)
		}
	}
}

func (f *fixture) claim(worker *harness.Worker) *fairlanev1.Claim {
	f.t.Helper()
	response, err := worker.Claim(f.ctx, 0, 30*time.Second)
	if response.GetClaim() == nil {
		f.t.Fatalf("worker %s received no job: %v", worker.Name, err)
	}
	return response.GetClaim()
}

func extractArchive(path, dir string) error {
	compressed, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	plain, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return err
	}
	for archive := tar.NewReader(plain); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		content := make([]byte, header.Size)
		if _, err := io.ReadFull(archive, content); err != nil {
			return err
		}
		// Truncate restores the zeros that raft-wal preallocates without writing them.
		name := filepath.Join(dir, header.Name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700),
			os.WriteFile(name, bytes.TrimRight(content, "\x00"), 0o600), os.Truncate(name, header.Size)); err != nil {
			return err
		}
	}
}
