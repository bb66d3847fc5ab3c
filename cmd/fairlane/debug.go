package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"runtime"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/owner"
	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// password before the host of an endpoint.
var password = regexp.MustCompile(`//[^/@\s]*@`)

// mostBundled of one answer, in bytes.
const mostBundled = 16 << 20

func newDebugCmd(a *app) *cobra.Command {
	group := &cobra.Command{Use: "debug", Short: "Collect diagnostics for a bug report"}
	group.AddCommand(newDebugBundleCmd(a))
	return group
}

func newDebugBundleCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "bundle", Short: "Write a diagnostics bundle that contains no job data", Args: cobra.NoArgs,
		Long: `Write a tar.gz file with diagnostics: the status and state digests of all nodes, the cluster
settings, queues, worker counts, version information, and /readyz and /metrics from every endpoint.
With --operator, it also includes goroutine and heap profiles of that process. Anything that cannot
be collected is listed in errors.txt with the reason, and the rest is still written.

The bundle contains queue names, node addresses and node IDs. It contains no payloads, results,
output, user names, labels, idempotency keys, environment variables or file contents.`,
	}
	path := cmd.Flags().StringP("file", "f", "", "output `file`, or - for stdout (default: fairlane-debug-TIME.tar.gz in the current directory)")
	place := cmd.Flags().String("operator", "", "the --operator-listen `address` or unix:PATH of a node on this machine, to collect profiles from")
	noVerify := cmd.Flags().Bool("no-verify", false, "skip the state digests, which require a leader and append a marker to the log")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := serverpkg.CheckOperatorListen(*place); err != nil {
			return err
		}
		now := time.Now().UTC()
		b := &bundle{folder: "fairlane-debug-" + now.Format("20060102T150405Z"), at: now}
		b.collect(cmd.Context(), a, *place, !*noVerify)
		name := *path
		if name == "" {
			name = b.folder + ".tar.gz"
		}
		if name == "-" {
			return b.write(a.out)
		}
		return b.save(a, name)
	}
	return cmd
}

// bundle of parts in memory: each is bounded, and there are few.
type bundle struct {
	folder string
	at     time.Time
	parts  []part
	errors bytes.Buffer
}

type part struct {
	name string
	text []byte
}

func (b *bundle) add(name string, text []byte, err error) {
	if err != nil {
		fmt.Fprintf(&b.errors, "%s: %s\n", name, password.ReplaceAllString(describe(err).Message, "//"))
	}
	if len(text) > 0 {
		b.parts = append(b.parts, part{name, text})
	}
}

func (b *bundle) collect(ctx context.Context, a *app, place string, verify bool) {
	about, err := json.MarshalIndent(map[string]string{
		"version": version, "revision": buildinfo.Revision(), "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
		"collected": b.at.Format(time.RFC3339),
	}, "", "  ")
	b.add("bundle.json", about, err)
	service := fairlanev1connect.ClusterServiceClient.Status
	status, err := call(ctx, a, clusterOf, service, &fairlanev1.StatusRequest{})
	b.message("status.json", status, err)
	if err == nil {
		b.fromCluster(ctx, a, verify)
	}
	for i, endpoint := range a.endpoints {
		for _, path := range []string{"/readyz", "/metrics"} {
			text, err := getPlain(ctx, a, endpoint, path)
			b.add(fmt.Sprintf("endpoint-%d%s.txt", i+1, path), text, err)
		}
	}
	if place == "" {
		return
	}
	for name, path := range map[string]string{"goroutines.txt": "/debug/pprof/goroutine?debug=1", "heap.pprof": "/debug/pprof/heap", "loglevel.txt": "/loglevel"} {
		limited, cancel := context.WithTimeout(ctx, a.timeout)
		text, err := serverpkg.OperatorGet(limited, place, path, mostBundled)
		cancel()
		b.add("process/"+name, text, err)
	}
}

// fromCluster is what needs a node that answers.
func (b *bundle) fromCluster(ctx context.Context, a *app, verify bool) {
	nodes, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.ListNodes, &fairlanev1.ListNodesRequest{})
	b.message("nodes.json", nodes, err)
	settings, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.GetSettings, &fairlanev1.GetSettingsRequest{})
	b.message("settings.json", settings, err)
	queues, err := allQueues(ctx, a)
	b.message("queues.json", queues, err)
	workers, err := allWorkers(ctx, a)
	counts, wrong := json.MarshalIndent(countWorkers(workers.GetWorkers()), "", "  ")
	if err == nil {
		err = wrong
	}
	b.add("workers.json", counts, err)
	if verify {
		digests, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Verify, &fairlanev1.VerifyRequest{WaitMs: 5000})
		b.message("verify.json", digests, err)
	}
}

// workerCounts instead of the workers: their names and users are the callers'.
type workerCounts struct {
	Workers  int `json:"workers"`
	Draining int `json:"draining"`
	ForUser  int `json:"for_one_user"`
	Lanes    int `json:"lanes"`
	Slots    int `json:"slots"`
	Running  int `json:"running"`
}

func countWorkers(workers []*fairlanev1.Worker) workerCounts {
	c := workerCounts{Workers: len(workers)}
	for _, w := range workers {
		if w.GetDraining() {
			c.Draining++
		}
		if w.GetUser() != "" {
			c.ForUser++
		}
		for _, lane := range w.GetLanes() {
			c.Lanes++
			c.Slots += int(lane.GetLane().GetSlots())
			c.Running += int(lane.GetRunning())
		}
	}
	return c
}

func (b *bundle) message(name string, m proto.Message, err error) {
	if err != nil {
		b.add(name, nil, err)
		return
	}
	text, err := protojson.MarshalOptions{Multiline: true, EmitDefaultValues: true}.Marshal(m)
	b.add(name, text, err)
}

// getPlain asks an endpoint for a path. Errors do not repeat the endpoint: it may carry a password.
func getPlain(ctx context.Context, a *app, endpoint, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, a.baseURL(endpoint)+path, nil)
	if err != nil {
		return nil, fmt.Errorf("the endpoint is not a valid address")
	}
	text, err := serverpkg.Fetch(a.httpClient, request, mostBundled)
	if failed, ok := err.(*url.Error); ok {
		err = failed.Err
	}
	return text, err
}

// save writes the file whole or not at all, readable by its owner alone.
func (b *bundle) save(a *app, name string) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(b.write(file), owner.Keep(file))
	if e := file.Close(); err == nil {
		err = e
	}
	if err != nil {
		_ = os.Remove(name) // the first error is the one to tell
		return err
	}
	if b.errors.Len() > 0 {
		a.note("the bundle is incomplete: its errors.txt lists what is missing and why")
	}
	return a.printJSON(map[string]any{"file": name, "whole": b.errors.Len() == 0}, func(w io.Writer) { row(w, name) })
}

func (b *bundle) write(out io.Writer) error {
	compressed := gzip.NewWriter(out)
	archive := tar.NewWriter(compressed)
	for _, p := range append(b.parts, part{"errors.txt", b.errors.Bytes()}) {
		head := &tar.Header{Name: b.folder + "/" + p.name, Mode: 0o600, Size: int64(len(p.text)), ModTime: b.at, Typeflag: tar.TypeReg}
		if err := archive.WriteHeader(head); err != nil {
			return err
		}
		if _, err := archive.Write(p.text); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return compressed.Close()
}
