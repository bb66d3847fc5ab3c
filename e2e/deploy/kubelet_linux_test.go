package deploy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

// kubelet runs every pod of the control plane, and implements its Services.
type kubelet struct {
	*machine
	t       *testing.T
	running sync.WaitGroup
	cancels map[string]context.CancelFunc // by the pod's UID
	proxied sync.Map                      // a Service's name by its address, which a later Service can get again

	mu       sync.Mutex
	backends map[string][]string  // by the Service's name
	pods     map[string]podRecord // by name
	held     map[string]bool      // pods that stay pending, by name
}

type podRecord struct {
	container
	process *process
	exits   []int // statuses after which a pod of this name was restarted
}

func startKubelet(t *testing.T, m *machine) *kubelet {
	k := &kubelet{machine: m, t: t, cancels: map[string]context.CancelFunc{}, pods: map[string]podRecord{}, held: map[string]bool{}}
	k.running.Go(func() {
		for pause(t.Context(), 500*time.Millisecond) {
			if err := errors.Join(k.syncPods(), k.syncServices()); err != nil {
				t.Log(err)
			}
		}
	})
	t.Cleanup(k.running.Wait)
	return k
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (k *kubelet) pod(name string) podRecord {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.pods[name]
}

// hold keeps new pods of this name pending, as a slow image pull does.
func (k *kubelet) hold(name string, held bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.held[name] = held
}

func (k *kubelet) syncPods() error {
	var list struct{ Items []pod }
	if err := api("GET", "/api/v1/pods", nil, &list); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	wanted := map[string]bool{}
	for _, p := range list.Items {
		uid := p.Metadata.UID
		if wanted[uid] = p.Metadata.DeletionTimestamp == ""; k.cancels[uid] != nil || k.held[p.Metadata.Name] {
			continue
		}
		ctx, cancel := context.WithCancel(k.t.Context())
		k.cancels[uid] = cancel
		k.running.Go(func() {
			if err := k.runPod(ctx, p); err != nil {
				k.t.Errorf("pod %s: %v", p.Metadata.Name, err)
			}
			api("DELETE", p.Metadata.path("pods", p.Metadata.Name), object{"gracePeriodSeconds": 0, "preconditions": object{"uid": uid}}, nil)
		})
	}
	for uid, cancel := range k.cancels {
		if !wanted[uid] {
			cancel()
		}
	}
	return nil
}

// runPod returns when the pod has been deleted and its container has stopped.
func (k *kubelet) runPod(ctx context.Context, p pod) error {
	name, volumes := p.Metadata.Name, map[string]string{}
	for _, v := range p.Spec.Volumes {
		for volumes[v.Name] == "" { // the pod is pending until its Secrets and claims exist
			if dir, err := p.prepare(k.dir, v); err == nil {
				volumes[v.Name] = dir
			} else if !pause(ctx, time.Second) {
				return nil
			}
		}
	}
	// The UID keeps a pod that was deleted while pending from binding its replacement.
	binding := object{"metadata": object{"name": name, "uid": p.Metadata.UID}, "target": object{"name": "machine"}}
	if err := api("POST", p.Metadata.path("pods", name)+"/binding", binding, nil); err != nil {
		if !pause(ctx, patience) { // the next sync notices the deletion
			return nil
		}
		return err
	}
	ip, err := k.attach()
	if err != nil {
		return err
	}
	defer detach(ip)
	// Kubernetes can run init containers again in the same pod.
	for _, spec := range slices.Repeat(p.Spec.InitContainers, 2) {
		c, err := p.resolve(spec, ip, volumes)
		if err == nil {
			_, err = output(c.command(slices.Concat(c.entrypoint, c.cmd)...))
		}
		if err != nil {
			return err
		}
	}
	c, err := p.resolve(p.Spec.Containers[0], ip, volumes)
	if err != nil {
		return err
	}
	for again := true; again; again = pause(ctx, time.Second) {
		started, err := k.start(c)
		if err != nil {
			return err
		}
		k.mu.Lock()
		k.pods[name] = podRecord{c, started, k.pods[name].exits}
		k.mu.Unlock()
		p.probeUntilExit(ctx, ip, started)
		if k.t.Context().Err() != nil {
			started.kill()
			return nil
		}
		if ctx.Err() != nil {
			preStop := time.Duration(p.Spec.Containers[0].Lifecycle.PreStop.Sleep.Seconds) * time.Second
			pause(k.t.Context(), preStop)
			return started.stop(time.Duration(p.Spec.TerminationGracePeriodSeconds)*time.Second - preStop)
		}
		k.mu.Lock()
		k.pods[name] = podRecord{c, nil, append(k.pods[name].exits, started.ProcessState.ExitCode())}
		k.mu.Unlock()
	}
	return nil
}

// probeUntilExit reports the pod's readiness until its process exits or ctx ends.
func (p pod) probeUntilExit(ctx context.Context, ip string, running *process) {
	spec, reported := p.Spec.Containers[0], ""
	report := func(ready string) {
		condition := object{"type": "Ready", "status": ready, "lastTransitionTime": time.Now().UTC().Format(time.RFC3339)}
		status := object{"phase": "Running", "podIP": ip, "podIPs": []object{{"ip": ip}}, "conditions": []object{condition}}
		if ready != reported && api("PATCH", p.Metadata.path("pods", p.Metadata.Name)+"/status", object{"status": status}, nil) == nil {
			reported = ready
		}
	}
	report("False")
	defer report("False")
	for started, failures := false, 0; ; {
		select {
		case <-time.After(time.Second):
		case <-running.exited:
			return
		case <-ctx.Done():
			return
		}
		// A failed liveness probe kills nothing here: the test's machine may stall.
		if started = started || spec.passes(spec.StartupProbe, ip) && spec.passes(spec.LivenessProbe, ip); !started {
			continue
		}
		if failures++; spec.passes(spec.ReadinessProbe, ip) {
			failures = 0
			report("True")
		} else if failures >= spec.ReadinessProbe.FailureThreshold*spec.ReadinessProbe.PeriodSeconds {
			report("False")
		}
	}
}

// syncServices derives names and proxies from the endpoints that the real controller publishes.
func (k *kubelet) syncServices() error {
	var services, endpoints struct {
		Items []struct {
			Metadata metadata
			Spec     struct {
				ClusterIP string
				Ports     []struct{ Port int }
			}
			Subsets []struct {
				Addresses []struct{ IP, Hostname string }
				Ports     []struct{ Port int }
			}
		}
	}
	if err := errors.Join(api("GET", "/api/v1/services", nil, &services), api("GET", "/api/v1/endpoints", nil, &endpoints)); err != nil {
		return err
	}
	var hosts []string
	backends := map[string][]string{}
	for _, e := range endpoints.Items {
		name := e.Metadata.Name + "." + e.Metadata.Namespace + ".svc."
		for _, subset := range e.Subsets {
			for _, a := range subset.Addresses {
				backends[e.Metadata.Name] = append(backends[e.Metadata.Name], fmt.Sprintf("%s:%d", a.IP, subset.Ports[0].Port))
				if a.Hostname != "" { // only for a StatefulSet's headless Service
					for _, domain := range []string{"cluster.local", longestDomain} {
						hosts = append(hosts, a.IP+" "+name+domain+" "+a.Hostname+"."+name+domain)
					}
				}
			}
		}
	}
	k.mu.Lock()
	k.backends = backends
	k.mu.Unlock()
	for _, s := range services.Items {
		ip, name := s.Spec.ClusterIP, s.Metadata.Name
		if ip == "None" {
			continue
		}
		hosts = append(hosts, ip+" "+name+" "+name+"."+s.Metadata.Namespace+".svc")
		address := fmt.Sprintf("%s:%d", ip, s.Spec.Ports[0].Port)
		if _, known := k.proxied.Swap(address, name); !known {
			target := func() string {
				current, _ := k.proxied.Load(address)
				return k.backend(current.(string))
			}
			_, err := run("ip", "address", "replace", ip+"/32", "dev", "bridge0")
			if err = errors.Join(err, forward(address, target)); err != nil {
				return err
			}
		}
	}
	return publishNames(hosts)
}

func (k *kubelet) backend(service string) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if all := k.backends[service]; len(all) > 0 {
		return all[rand.IntN(len(all))]
	}
	return ""
}
