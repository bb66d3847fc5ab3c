package windows

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// devPort returns a port for which those of three development nodes are free. It is below the
// ranges from which Windows and Linux assign ports.
func (w *world) devPort() int {
next:
	for port := 9171; port < 9999; port += 3 {
		for _, offset := range []int{0, 1, 2, 100, 101, 102} {
			if listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port+offset)); err != nil || listener.Close() != nil {
				continue next
			}
		}
		return port
	}
	w.Fatal("no port is free")
	return 0
}

func TestWindowsDev(t *testing.T) {
	w := newOfflineWorld(t)
	port := w.devPort()
	var nodes []string
	for i := range 3 {
		nodes = append(nodes, fmt.Sprint("127.0.0.1:", port+i))
	}
	listening := func() (n int) {
		for _, node := range nodes {
			if isListening(node) {
				n++
			}
		}
		return n
	}
	startDev := func() *process {
		dev := w.start("", "dev", "--port", fmt.Sprint(port), "--data", w.path("data"))
		dev.awaitOutput("Next:")
		return dev
	}
	dev := startDev()
	w.contains(w.cli("", 1, "dev", "--port", fmt.Sprint(port)), "--port")
	client, err := fairlane.Open(fairlane.Config{Endpoints: nodes})
	w.must(err)
	defer client.Close()
	payload := make([]byte, 900<<10) // large payloads are kept in files
	_, _ = rand.Read(payload)
	job, err := client.Enqueue(w.ctx, "cat", fairlane.Raw(payload))
	w.must(err)

	res, err := http.Post("http://"+nodes[0]+"/v1/dev/kill", "application/json", strings.NewReader("{}"))
	w.must(err)
	res.Body.Close()
	w.await("the leader is dead", func() bool { return listening() == 2 })
	w.await("it has restarted", func() bool { return listening() == 3 })

	dev.pressCtrlC()
	dev.wantExit(0)
	if n := listening(); n > 0 {
		t.Fatalf("%d nodes outlived the command", n)
	}
	dev = startDev()
	if info, err := job.Get(w.ctx); err != nil || !bytes.Equal(info.GetData(), payload) {
		t.Errorf("after a restart, the payload has %d bytes: %v", len(info.GetData()), err)
	}
	w.must(dev.Process.Kill())
	w.await("the nodes exit", func() bool { return listening() == 0 })
}

func TestWindowsServer(t *testing.T) {
	w := newOfflineWorld(t)
	node, api := w.server()
	w.contains(node.output(), "run production nodes on Linux or macOS")
	w.contains(w.cli("", 1, w.serverArgs()...), w.path("data")+" is in use")

	// Windows cannot delete a file that is open in the usual way, and payloads are read from the log.
	client, err := fairlane.Open(fairlane.Config{Endpoints: []string{api}})
	w.must(err)
	defer client.Close()
	segments, err := filepath.Glob(w.path(`data\wal\*.wal`))
	w.must(err)
	payload := make([]byte, 1000<<10)
	_, _ = rand.Read(payload)
	first, err := client.Enqueue(w.ctx, "k", fairlane.Raw(payload))
	w.must(err)
	for range 300 { // more than the log between two snapshots
		job, err := client.Enqueue(w.ctx, "k", fairlane.Raw(payload))
		w.must(err)
		_, err = job.Cancel(w.ctx)
		w.must(err)
		w.must(job.Delete(w.ctx))
	}
	w.await("the log is compacted", func() bool { return !exists(segments[0]) })
	if info, err := first.Get(w.ctx); err != nil || !bytes.Equal(info.GetData(), payload) {
		t.Errorf("after compaction, the payload has %d bytes: %v", len(info.GetData()), err)
	}

	w.cli("", 0, "snapshot", "save", w.path("backup"), "-e", api)
	if info, err := os.Stat(w.path("backup")); err != nil || info.Size() < int64(len(payload)) {
		t.Errorf("the backup: %v, %v", info, err)
	}
	node.pressCtrlC()
	node.wantExit(0)
	w.cli("", 0, "tls", "init", "--dir", w.path("certs"), "--node", "localhost")
}
