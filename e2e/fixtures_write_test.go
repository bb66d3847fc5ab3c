package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var writeFixtures = flag.Bool("fixtures.write", false, "rewrite testdata with the binaries of the releases")

// keyedJob has an idempotency key. In the requests of this file, PART stands for the part's name.
const keyedJob = `"queue":"PART_work","user":"ana","json":"{\"day\":1}","idempotencyKey":"PART:1","labels":{"team":"a"}`

// write runs the binary of a release, kills it, and stores its data directory and its responses.
// It uses the API directly, because the CLI would store the host name in its sessions.
func (f *fixture) write(binary string) {
	f.record = fixtureRecord{Jobs: map[string]uint64{}, Responses: map[string]any{}}
	f.node.Binary = binary
	f.check(f.cluster.Restart(f.ctx, f.node, harness.SnapshotEvery(1)))
	await(f.ctx, f.t, "the format version rises", func() bool { return f.status().GetClusterRules() > 2 })
	if f.format >= keysFormat {
		f.putKey("admin", fairlanev1.Role_ROLE_ADMIN)
		f.check(f.cluster.SetAuth(f.ctx, fairlanev1.Auth_AUTH_ON))
	}
	f.fill(fixtureParts[0])
	filled := f.status().GetLastIndex()
	await(f.ctx, f.t, "the node writes a snapshot", func() bool { return f.status().GetSnapshotIndex() >= filled })
	f.node.Kill()

	f.check(f.cluster.Restart(f.ctx, f.node))
	restarted := f.status().GetLastIndex()
	f.fill(fixtureParts[1])
	f.recordResponses()
	if f.status().GetSnapshotIndex() > restarted {
		f.t.Fatal("a snapshot includes what should only be in the log")
	}
	f.node.Kill()

	text, err := json.MarshalIndent(f.record, "", "\t")
	f.check(err)
	archive, err := createArchive(filepath.Join(f.node.Dir, "data"))
	f.check(err)
	f.check(os.WriteFile(f.path+".json", append(text, '\n'), 0o600))
	f.check(os.WriteFile(f.path+".tar.gz", archive, 0o600))
}

func (f *fixture) status() *fairlanev1.StatusResponse {
	_, status, err := f.cluster.Leader(f.ctx)
	f.check(err)
	return status
}

func (f *fixture) putKey(name string, role fairlanev1.Role) {
	hash := sha256.Sum256([]byte(fixtureSecret(name)))
	request := &fairlanev1.PutKeyRequest{SecretSha256: hex.EncodeToString(hash[:]),
		Key: &fairlanev1.Key{Name: name, Roles: roles(role), CallsPerSecond: -1}}
	f.check(f.cluster.Admin(f.ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Keys.PutKey(ctx, request)
		return err
	}))
}

func (f *fixture) enqueue(part, kind, fields string) uint64 {
	f.t.Helper()
	job := fmt.Sprintf(`{"kind":%q,%s}`, kind, strings.ReplaceAll(fields, "PART", part))
	id, err := strconv.ParseUint(fmt.Sprint(f.call(`JobService/Enqueue {"job":` + job + `}`)["id"]), 10, 64)
	f.check(err)
	return id
}

// fill stores queue settings, jobs in every state, schedules and keys.
func (f *fixture) fill(part string) {
	call := func(call string) map[string]any { return f.call(strings.ReplaceAll(call, "PART", part)) }
	add := func(kind, fields string) uint64 {
		id := f.enqueue(part, kind, fields)
		f.record.Jobs[part+"/"+kind] = id
		return id
	}
	call(`QueueService/SetQueue {"name":"PART_bulk","settings":{"mode":"QUEUE_MODE_FIFO","maxRunning":3,"retentionMs":172800000}}`)
	call(`QueueService/SetQueue {"name":"PART_night","settings":{"maxRunningPerUser":1,"limits":{"leaseMs":300000}}}`)
	add("picture", `"queue":"PART_bulk","user":"bo","data":"iVBORwD/","priority":7,"memoryBytes":1073741824`)
	add("scheduled", `"delayMs":3600000000,"coordinator":"PART_books"`)
	add("second", `"queue":"PART_night","user":"ana"`)
	add("first", `"queue":"PART_night","user":"ana","insertFront":true`)
	call(fmt.Sprintf(`JobService/Cancel {"id":%d}`, add("cancelled", `"queue":"PART_bulk"`)))
	call(`QueueService/PauseQueue {"name":"PART_night"}`)

	call(`ScheduleService/PutSchedule {"schedule":{"name":"PART_yearly","spec":"0 3 1 1 *","zone":"Europe/Berlin",
		"job":{"kind":"report","queue":"PART_night","json":"{\"all\":true}"}}}`)
	call(`ScheduleService/PutSchedule {"schedule":{"name":"PART_books","spec":"@every 8000h","overlap":"OVERLAP_QUEUE",
		"job":{"kind":"triggered","coordinator":"PART_books"}}}`)
	call(`ScheduleService/PauseSchedule {"name":"PART_yearly"}`)
	call(`ScheduleService/TriggerSchedule {"name":"PART_books"}`)
	f.record.Jobs[part+"/triggered"] = f.record.Jobs[part+"/cancelled"] + 1

	add("succeeded", keyedJob)
	worker, err := f.cluster.Register(f.ctx, part, part+"_work:2")
	f.check(err)
	finish := func(kind string, request *fairlanev1.FinishRequest) {
		request.Fence = f.claim(worker).GetFence()
		request.Rest = &fairlanev1.OutputRest{Data: []byte("output of " + kind)}
		_, err := worker.Finish(f.ctx, request)
		f.check(err)
	}
	finish("succeeded", &fairlanev1.FinishRequest{Outcome: harness.Succeeded("done")})
	add("failed", `"queue":"PART_work","limits":{"maxAttempts":1}`)
	finish("failed", &fairlanev1.FinishRequest{Outcome: &fairlanev1.FinishRequest_Failure{Failure: &fairlanev1.Failure{Error: "broken"}}})
	late := add("timed-out", `"queue":"PART_work","limits":{"maxRunMs":1000,"onTimeout":"ON_TIMEOUT_FAIL"}`)
	f.claim(worker)
	await(f.ctx, f.t, "the job times out", func() bool {
		job, _ := f.cluster.Get(f.ctx, late)
		return job.GetState() == fairlanev1.JobState_JOB_STATE_TIMED_OUT
	})
	running := add("running", `"queue":"PART_work","limits":{"leaseMs":3600000}`)
	f.record.Claims = append(f.record.Claims, fixtureClaim{running, worker.ID, f.claim(worker).GetFence()})

	if f.format >= keysFormat {
		f.putKey(part+"-valid", fairlanev1.Role_ROLE_OPERATOR)
		f.putKey(part+"-revoked", fairlanev1.Role_ROLE_OPERATOR)
		f.check(f.cluster.RevokeKey(f.ctx, part+"-revoked"))
	}
	if f.format < flowFormat {
		return
	}
	call(`UserService/SetUser {"name":"PART_cy","settings":{"maxJobs":50,"weight":3}}`)
	call(`QueueService/SetQueue {"name":"PART_flow","settings":{"mode":"QUEUE_MODE_SHARE"}}`)
	call(`LimitService/SetLimit {"name":"PART_api","settings":{"numbers":{"maxRunning":2,"costRate":{"amount":900,"periodMs":60000}}}}`)
	call(`LimitService/PauseLimit {"name":"PART_api"}`)
	const flow = `"queue":"PART_flow","user":"PART_cy","options":`
	batch := add("batch", flow+`{"open":true}`)
	limited := add("limited", fmt.Sprintf(flow+`{"batch":%d,"limitedBy":["PART_api"],"cost":7,"unique":"PART"}`, batch))
	add("member", fmt.Sprintf(flow+`{"batch":%d,"after":[%d]}`, batch, limited))
	call(fmt.Sprintf(`DependencyService/SealBatch {"id":%d}`, batch))
	call(fmt.Sprintf(`JobControlService/UpdateJob {"id":%d,"update":{"priority":4}}`, limited))
	if f.format >= resumeFormat {
		f.fillResumable(part)
	}
}

func (f *fixture) recordResponses() {
	calls := []string{
		`JobService/List {"filter":{"user":"ana"}}`,
		`JobService/List {"filter":{"states":["JOB_STATE_FAILED"]}}`,
		`ScheduleService/ListSchedules {}`,
		`QueueService/GetQueue {"name":"PART_bulk"}`,
		`QueueService/GetQueue {"name":"PART_night"}`,
		`QueueService/ListQueueUsers {"name":"PART_night"}`,
		`QueueService/PreviewOrder {"queue":"PART_bulk"}`,
		`ScheduleService/GetSchedule {"name":"PART_yearly"}`,
		`ScheduleService/GetSchedule {"name":"PART_books"}`,
		`ScheduleService/ListTicks {"name":"PART_books"}`,
		`ScheduleService/GetCoordinator {"name":"PART_books"}`,
	}
	if f.format >= keysFormat {
		calls = append(calls, `KeyService/ListKeys {}`)
	}
	if f.format >= flowFormat {
		calls = append(calls, `LimitService/GetLimit {"name":"PART_api"}`, `UserService/ListUsers {}`)
	}
	if f.format >= resumeFormat {
		for _, part := range fixtureParts {
			calls = append(calls, fmt.Sprintf(`ResumeService/ListCheckpoints {"id":%d,"values":true}`, f.record.Jobs[part+"/suspended"]))
		}
	}
	for _, id := range f.record.Jobs {
		calls = append(calls, fmt.Sprintf(`JobService/Get {"id":%d}`, id))
	}
	for _, call := range calls {
		for _, part := range fixtureParts {
			call := strings.ReplaceAll(call, "PART", part)
			response := f.call(call)
			delete(response, "index") // the log index of the read
			deleteVolatile(response)
			f.record.Responses[call] = response
		}
	}
}

// deleteVolatile removes the fields that change with the time of the request.
func deleteVolatile(value any) {
	switch value := value.(type) {
	case map[string]any:
		for _, name := range []string{"waitMs", "oldestWaitMs", "lastUsedMs", "clockMs"} {
			delete(value, name)
		}
		for _, field := range value {
			deleteVolatile(field)
		}
	case []any:
		for _, element := range value {
			deleteVolatile(element)
		}
	}
}

// createArchive packs the regular files without their owners and times. It omits the disk reserve,
// which holds no data.
func createArchive(dir string) ([]byte, error) {
	var packed bytes.Buffer
	compressor := gzip.NewWriter(&packed)
	archive := tar.NewWriter(compressor)
	files := os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || name == "reserve" {
			return err
		}
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		if err := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))}); err != nil {
			return err
		}
		_, err = archive.Write(content)
		return err
	})
	err = errors.Join(err, archive.Close(), compressor.Close())
	return packed.Bytes(), err
}
