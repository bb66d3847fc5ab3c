package deploy

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// project is the output of docker-compose config.
type project struct {
	Services map[string]struct {
		Build            struct{ Target string }
		Command, Tmpfs   []string
		Environment      map[string]string
		Secrets, Volumes []struct{ Source, Target string }
		Healthcheck      struct{ Test []string }
		Ports            []struct {
			HostIP    string `json:"host_ip"`
			Published string
			Target    int
		}
		DependsOn map[string]struct{ Condition string } `json:"depends_on"`
		Grace     string                                `json:"stop_grace_period"`
	}
	Secrets map[string]struct{ File string }
}

// engine takes the place of Docker.
type engine struct {
	*machine
	project
	t       *testing.T
	running map[string]podRecord
	ips     sync.Map // by service, for the published ports
}

// up starts the services that are not running, each after its dependencies.
func (e *engine) up() {
	names := slices.Sorted(maps.Keys(e.Services))
	for _, name := range names {
		if len(e.Services[name].DependsOn) == 0 {
			e.create(name)
		}
	}
	for _, name := range names {
		e.create(name)
	}
}

func (e *engine) create(name string) {
	t, s := e.t, e.Services[name]
	if e.running[name].process != nil {
		return
	}
	for other, need := range s.DependsOn {
		if e.create(other); need.Condition == "service_healthy" {
			eventually(t, func() error {
				_, err := output(e.running[other].command(e.Services[other].Healthcheck.Test[1:]...))
				return err
			})
		} else {
			check(t, e.running[other].process.succeeds(patience))
		}
	}
	c, err := fromImage(s.Build.Target)
	check(t, err)
	c.name, c.cmd = name, s.Command
	for variable, value := range s.Environment {
		c.env = append(c.env, variable+"="+value)
	}
	for _, secret := range s.Secrets {
		c.mounts = append(c.mounts, mount{e.Secrets[secret.Source].File, secret.Target, true})
	}
	for _, target := range s.Tmpfs {
		s.Volumes = append(s.Volumes, struct{ Source, Target string }{name + "-tmp", target})
	}
	for _, v := range s.Volumes {
		dir := filepath.Join(e.dir, v.Source)
		must(t, "sh", "-ec", `mkdir -p "$0"; chown $1 "$0"`, dir, c.user)
		c.mounts = append(c.mounts, mount{dir, v.Target, false})
	}
	c.ip, err = e.attach()
	check(t, err)
	e.ips.Store(name, c.ip)
	var hosts []string
	for service, ip := range e.ips.Range {
		hosts = append(hosts, fmt.Sprintf("%s %s", ip, service))
	}
	check(t, publishNames(hosts))
	p, err := e.start(c)
	check(t, err)
	t.Cleanup(p.kill)
	e.running[name] = podRecord{container: c, process: p}
}

func (e *engine) remove(name string) {
	grace, _ := time.ParseDuration(e.Services[name].Grace)
	check(e.t, e.running[name].process.stop(grace))
	detach(e.running[name].ip)
	delete(e.running, name)
}

func TestCompose(t *testing.T) {
	if !isolated(t, "docker-compose", "curl") {
		return
	}
	dir := t.TempDir()
	must(t, "cp", "../../deploy/compose/compose.yaml", "../../deploy/compose/setup.sh", dir)
	must(t, dir+"/setup.sh")
	admin := caller{ca: dir + "/secrets/tls/ca.pem", key: must(t, "cat", dir+"/secrets/admin.key")}
	must(t, dir+"/setup.sh") // must keep that key
	if mode := must(t, "stat", "--format=%a", dir+"/secrets"); mode != "700" {
		t.Errorf("the secrets' directory has the mode %s", mode)
	}
	if services := must(t, "docker-compose", "--project-directory", dir, "config", "--services"); strings.Contains(services, "gateway") {
		t.Error("the gateway runs without its profile")
	}
	config := must(t, "docker-compose", "--project-directory", dir, "--profile=gateway", "config", "--format=json")
	e := &engine{machine: newMachine(t), project: decode[project](t, config), t: t, running: map[string]podRecord{}}
	e.up()
	var published []string
	for name, s := range e.Services {
		for _, port := range s.Ports {
			address := port.HostIP + ":" + port.Published
			if name != "gateway" {
				published = append(published, address)
			}
			check(t, forward(address, func() string { ip, _ := e.ips.Load(name); return fmt.Sprintf("%s:%d", ip, port.Target) }))
		}
	}
	admin.endpoints = strings.Join(published, ",")
	founders := admin.settled(t, 3)
	admin.checkAuthIsOn(t)
	load := startLoad(t, admin)
	load.progresses(t, "first start")

	for name := range e.Services {
		e.remove(name)
		e.up()
		if now := admin.settled(t, 3); !slices.Equal(now, founders) {
			t.Fatalf("the voters %v became %v", founders, now)
		}
		load.progresses(t, "recreate "+name)
	}

	e.running["node1"].process.kill()
	detach(e.running["node1"].ip)
	delete(e.running, "node1")
	check(t, os.RemoveAll(filepath.Join(e.dir, "node1")))
	e.up()
	admin.replacedOne(t, founders)
	load.progresses(t, "lost volume")
	load.verify(t)

	gateway := e.running["gateway"]
	checkMountedFiles(t, gateway.container, "ca.pem")
	app := startChat(t, admin, "llm", "http://127.0.0.1:7180")
	app.streamAcross(func() {
		check(t, gateway.process.Process.Signal(syscall.SIGTERM))
		awaitClosedListener(t, gateway)
	})
	check(t, gateway.process.succeeds(patience))
}
