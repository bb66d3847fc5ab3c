package scenarios

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestCertificateReload replaces the TLS files of running clients and workers, which authenticate
// with their certificate. The node restarts after each change, so that every connection is new.
func TestCertificateReload(t *testing.T) {
	testenv.Long(t)
	programs, err := chosen(t.TempDir())
	cluster := harness.Start(t, harness.Options{Nodes: 1, TLS: true})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	r := &rotation{t: t, ctx: ctx, cluster: cluster, mount: t.TempDir()}
	other := t.TempDir()
	r.must(err, harness.InitCerts(other, 1))
	previous, next := r.readAll(cluster.CertDir()), r.readAll(other)
	bothCAs := previous["ca.pem"] + next["ca.pem"]
	r.swap(previous)
	r.start(programs)
	r.runJobs()

	t.Log("unusable files, written in place")
	r.write(r.mount, map[string]string{"ca.pem": next["ca.pem"] + previous["ca.pem"][:100], "operator.pem": next["operator.pem"]})
	r.restart(previous["ca.pem"], previous)
	r.runJobs()
	r.waitLogs(`cannot reload a TLS file.*incomplete`)
	r.waitLogs(`(?is)cannot reload a TLS file.*(mismatch|does not match)`)

	t.Log("the node changes its CA before the clients, which get it as a Kubernetes Secret")
	r.restart(next["ca.pem"], next)
	r.waitLogs(`cannot reach the cluster.*(waited=|failing for )\d+.*untrusted certificate`)
	r.swap(next)
	r.waitLogs(`(?s)untrusted certificate.*connected to the cluster`)
	r.runJobs()

	t.Log("the removed CA is not trusted until a rename brings it back")
	r.restart(bothCAs, previous)
	r.waitLogs(`(?s)untrusted certificate.*connected to the cluster.*untrusted certificate`)
	r.write(r.mount, map[string]string{"ca.new": bothCAs})
	r.must(os.Rename(filepath.Join(r.mount, "ca.new"), filepath.Join(r.mount, "ca.pem")))
	r.runJobs()
}

type rotation struct {
	t       *testing.T
	ctx     context.Context
	cluster *harness.Cluster
	mount   string              // the clients' files
	workers []*process          // the adapters, and then fairlane work
	clients map[string]*process // who enqueues in each queue
}

func (r *rotation) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		for _, p := range r.workers {
			r.t.Log(p.story())
		}
		r.t.Fatal(err)
	}
}

func (r *rotation) readAll(dir string) map[string]string {
	files := map[string]string{}
	for _, name := range []string{"ca.pem", "operator.pem", "operator.key", "node0.pem", "node0.key"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		r.must(err)
		files[name] = string(text)
	}
	return files
}

func (r *rotation) write(dir string, files map[string]string) {
	for name, text := range files {
		r.must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
}

// swap replaces all of the clients' files through one symbolic link, as Kubernetes does.
func (r *rotation) swap(files map[string]string) {
	version := r.t.TempDir()
	r.write(version, files)
	link := filepath.Join(r.mount, "..data")
	r.must(os.Symlink(version, link+"_tmp"), os.Rename(link+"_tmp", link))
	for name := range files {
		if err := os.Symlink(filepath.Join("..data", name), filepath.Join(r.mount, name)); !errors.Is(err, os.ErrExist) {
			r.must(err)
		}
	}
}

func (r *rotation) restart(ca string, files map[string]string) {
	node := r.cluster.Nodes[0]
	node.Kill()
	r.write(r.cluster.CertDir(), map[string]string{"ca.pem": ca, "node0.pem": files["node0.pem"], "node0.key": files["node0.key"]})
	r.must(node.Start())
}

func (r *rotation) start(programs []language) {
	env := []string{
		"FAIRLANE_ENDPOINTS=" + r.cluster.Nodes[0].API, "FAIRLANE_TLS_CA=" + filepath.Join(r.mount, "ca.pem"),
		"FAIRLANE_TLS_CERT=" + filepath.Join(r.mount, "operator.pem"), "FAIRLANE_TLS_KEY=" + filepath.Join(r.mount, "operator.key"),
	}
	spawn := func(l language, name string) *process {
		l.env = append(env[:len(env):len(env)], l.env...)
		p, err := startProcess(l, name, r.t.TempDir())
		r.must(err)
		r.t.Cleanup(func() {
			_ = p.command.Process.Kill()
			<-p.exited
		})
		r.workers = append(r.workers, p)
		return p
	}
	r.clients = map[string]*process{}
	for _, l := range programs {
		for mode, other := range map[string]bool{"default": false, "unary_or_processes": true} {
			name := l.name + "_" + mode
			p := spawn(l, name)
			r.call(p, "client", map[string]any{"timeoutMs": 60_000})
			r.call(p, "worker", map[string]any{"name": name, "lanes": name + ":1", "kinds": []string{"echo"}, "singleCalls": other, "processes": other})
			r.clients[name] = p
		}
	}
	binary, err := harness.Binary()
	r.must(err)
	spawn(language{command: []string{binary, "work", "--lanes", "cli:1", "--", "cat"}}, "cli")
	r.clients["cli"] = r.workers[0]
}

func (r *rotation) call(p *process, name string, with map[string]any) any {
	r.t.Helper()
	result, err := p.call(r.ctx, name, with)
	r.must(err)
	return result
}

func (r *rotation) runJobs() {
	r.t.Helper()
	for queue, p := range r.clients {
		job := r.call(p, "enqueue", map[string]any{"kind": "echo", "queue": queue, "json": `{"do": [["return", 1]]}`})
		r.call(p, "wait", map[string]any{"id": job.(map[string]any)["id"], "timeoutMs": 60_000})
	}
}

// waitLogs waits until the log of every worker matches.
func (r *rotation) waitLogs(pattern string) {
	r.t.Helper()
	want := regexp.MustCompile(pattern)
	for _, p := range r.workers {
		for {
			text, err := os.ReadFile(p.log)
			r.must(err)
			if want.Match(text) {
				break
			}
			select {
			case <-r.ctx.Done():
				r.must(errors.New(p.name + " did not log " + pattern))
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
}
