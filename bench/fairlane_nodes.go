package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	fairlaneCount = 3
	probeQueue    = "probe"
)

// fairlaneNodes is a cluster with the default settings.
type fairlaneNodes struct {
	binary, store, dir string
	count              int
	tls                bool
	key                string // the API key that call sends, if any

	addresses []string // of the API, then of raft, then of the gossip
	processes []*process
	http      *http.Client
}

// startFairlane starts three nodes. The caller must stop them, even after an error.
func startFairlane(ctx context.Context, binary, store, dir string) (*fairlaneNodes, error) {
	n := &fairlaneNodes{binary: binary, store: store, dir: dir, count: fairlaneCount}
	return n, n.form(ctx)
}

// runningFairlane returns a cluster that was started elsewhere, from the API addresses of all its nodes.
func runningFairlane(addresses []string) *fairlaneNodes {
	return &fairlaneNodes{count: len(addresses), addresses: addresses, http: &http.Client{}}
}

// form starts all nodes and waits until they are ready.
func (n *fairlaneNodes) form(ctx context.Context) (err error) {
	// With HTTP/1.1, a probe would open a connection for each enqueue that waits during an outage.
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	n.processes, n.http = make([]*process, n.count), &http.Client{Transport: transport}
	if n.addresses, err = freeAddresses(3 * n.count); err != nil {
		return err
	}
	if n.tls {
		if transport.TLSClientConfig, err = n.createCerts(ctx); err != nil {
			return err
		}
	}
	for i := range n.processes {
		if err := n.start(i); err != nil {
			return err
		}
	}
	for i, node := range n.processes {
		if err := node.await(ctx, n.ready(i)); err != nil {
			return err
		}
	}
	return nil
}

func (n *fairlaneNodes) cert(file string) string { return filepath.Join(n.dir, "certs", file) }

// createCerts creates the cluster's certificates, and returns an operator's configuration.
func (n *fairlaneNodes) createCerts(ctx context.Context) (*tls.Config, error) {
	args := []string{"tls", "init", "--dir", n.cert("")}
	for i := range n.count {
		args = append(args, "--node", fmt.Sprintf("node-%d,127.0.0.1", i+1))
	}
	if err := n.command(ctx, args...); err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(n.cert("operator.pem"), n.cert("operator.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(n.cert("ca.pem"))
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config, err
}

// start starts a node, for the first time or again.
func (n *fairlaneNodes) start(i int) error {
	name := fmt.Sprintf("node-%d", i+1)
	dir := filepath.Join(n.dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	args := []string{"server", "--data", filepath.Join(dir, "data"), "--log-store", n.store,
		"--listen", n.addresses[i], "--raft", n.addresses[n.count+i], "--gossip", n.addresses[2*n.count+i],
		"--bootstrap-expect", fmt.Sprint(n.count), "--join", n.api(",")}
	if n.tls {
		args = append(args, "--tls-ca", n.cert("ca.pem"), "--tls-cert", n.cert(name+".pem"), "--tls-key", n.cert(name+".key"))
	}
	node, err := startProcess(filepath.Join(dir, "output"), exec.Command(n.binary, args...))
	n.processes[i] = node
	return err
}

// api returns the API addresses of all nodes.
func (n *fairlaneNodes) api(separator string) string {
	return strings.Join(n.addresses[:n.count], separator)
}

func (n *fairlaneNodes) servers() []int { return pids(n.processes) }

func (n *fairlaneNodes) nodeProcesses() []*process { return n.processes }

func (n *fairlaneNodes) stop() {
	for _, node := range n.processes {
		if node != nil {
			node.signal(syscall.SIGKILL) // the data is deleted anyway, and the node may be frozen
			<-node.ended
		}
	}
	n.http.CloseIdleConnections()
}

// call posts a request as JSON, or sends a GET if it is nil, and decodes the response.
func (n *fairlaneNodes) call(ctx context.Context, node int, path string, in, out any) error {
	url, method, body := "http://"+n.addresses[node]+path, http.MethodGet, []byte(nil)
	if n.tls {
		url = "https://" + n.addresses[node] + path
	}
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return err
		}
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if n.key != "" {
		request.Header.Set("Authorization", "Bearer "+n.key)
	}
	response, err := n.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %s: %s", url, response.Status, oneLine(string(body)))
	}
	return json.Unmarshal(body, out)
}

// fairlaneHealth is the response of /readyz.
type fairlaneHealth struct {
	Role    string
	Voter   bool
	Applied uint64 `json:"applied_index"`
}

// health fails unless the node is ready.
func (n *fairlaneNodes) health(ctx context.Context, node int) (h fairlaneHealth, err error) {
	err = n.call(ctx, node, "/readyz", nil, &h)
	return h, err
}

func (n *fairlaneNodes) ready(node int) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := n.health(ctx, node)
		return err
	}
}

// fairlaneStatus is part of the response of Status.
type fairlaneStatus struct {
	Term   uint64 `json:",string"`
	Totals struct {
		Finished uint64 `json:",string"`
	}
}

func (n *fairlaneNodes) status(ctx context.Context, node int) (s fairlaneStatus, err error) {
	err = n.call(ctx, node, "/fairlane.v1.ClusterService/Status", struct{}{}, &s)
	return s, err
}

func (n *fairlaneNodes) leader(ctx context.Context) (int, error) {
	const maxBehind = 100 // entries; the nodes are asked one at a time, while the log grows
	var leaders []int
	var lowest, highest uint64
	for i := range n.count {
		h, err := n.health(ctx, i)
		if err != nil {
			return 0, err
		}
		if !h.Voter {
			return 0, fmt.Errorf("node %d is not a voter", i+1)
		}
		if h.Role == "leader" {
			leaders, highest = append(leaders, i), h.Applied
		}
		if i == 0 || h.Applied < lowest {
			lowest = h.Applied
		}
	}
	if len(leaders) != 1 || lowest+maxBehind < highest {
		return 0, fmt.Errorf("%d leaders, at index %d, and a node at index %d", len(leaders), highest, lowest)
	}
	return leaders[0], nil
}

// awaitLeader returns the leader once all nodes are voters and have caught up.
func (n *fairlaneNodes) awaitLeader(ctx context.Context) (int, error) {
	for limit := time.Now().Add(recoveryLimit); ; pause(ctx, 20*time.Millisecond) {
		leader, err := n.leader(ctx)
		if err == nil || ctx.Err() != nil || time.Now().After(limit) {
			return leader, err
		}
	}
}

// elected polls the other nodes until one reports that it leads.
func (n *fairlaneNodes) elected(ctx context.Context, previous int) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryLimit)
	defer cancel()
	for ; ctx.Err() == nil; pause(ctx, 5*time.Millisecond) {
		for i := range n.count {
			if i == previous {
				continue
			}
			var status struct{ Role string } // not /readyz, which also waits for the first commit
			if n.call(ctx, i, "/fairlane.v1.ClusterService/Status", struct{}{}, &status) == nil && status.Role == "leader" {
				return nil
			}
		}
	}
	return errors.New("no leader was elected")
}

// probeJob has its ID in a label, because lists omit payloads.
type probeJob struct {
	Queue   string `json:"queue"`
	Kind    string `json:"kind"`
	Payload []byte `json:"data"`
	Labels  struct {
		ID time.Duration `json:"id,string"`
	} `json:"labels"`
}

func (n *fairlaneNodes) put(ctx context.Context, via int, id time.Duration) error {
	job := probeJob{Queue: probeQueue, Kind: "job", Payload: make([]byte, payloadBytes)}
	job.Labels.ID = id
	return n.call(ctx, via, "/fairlane.v1.JobService/Enqueue", map[string]any{"job": job}, &struct{}{})
}

func (n *fairlaneNodes) read(ctx context.Context, found func(time.Duration)) error {
	leader, err := n.awaitLeader(ctx) // a follower's list may be stale
	for before := "0"; before != "" && err == nil; {
		var page struct {
			Jobs         []probeJob
			NextBeforeID string
		}
		request := map[string]any{"filter": map[string]string{"queue": probeQueue}, "limit": 1000, "beforeId": before}
		err = n.call(ctx, leader, "/fairlane.v1.JobService/List", request, &page)
		for _, job := range page.Jobs {
			found(job.Labels.ID)
		}
		if before = page.NextBeforeID; before == "0" {
			break
		}
	}
	return err
}
