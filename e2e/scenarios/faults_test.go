package scenarios

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// nodes that a word of a scenario means; none: it is no word for nodes.
func (r *run) nodes(ctx context.Context, word string) ([]*harness.Node, error) {
	switch word {
	case "nodes":
		return r.cluster.Nodes, nil
	case "leader", "follower", "majority":
	default:
		return nil, nil
	}
	leader, _, err := r.cluster.Leader(ctx)
	if err != nil || word == "leader" {
		return []*harness.Node{leader}, err
	}
	followers, err := r.cluster.Followers(ctx)
	if err != nil || len(followers) == 0 {
		return nil, errors.Join(err, errors.New("no other node runs"))
	}
	if word == "follower" {
		return followers[:1], nil
	}
	return []*harness.Node{leader, followers[0]}, nil
}

// fault does something to a process or to nodes.
func (r *run) fault(ctx context.Context, verb, target string) error {
	if p := r.processes[target]; p != nil && verb != "cut" {
		if err := p.signal(signals[verb]); err != nil {
			return err
		}
		if verb == "kill" {
			<-p.exited
		}
		return nil
	}
	nodes, err := r.nodes(ctx, target)
	if err != nil {
		return err
	}
	if len(nodes) == 0 {
		return fmt.Errorf("%s is no process, and not leader, follower, majority or nodes", target)
	}
	for _, node := range nodes {
		switch verb {
		case "kill":
			node.Kill()
		case "freeze":
			err = node.Freeze()
		case "thaw":
			err = node.Thaw()
		case "cut":
			err = r.cluster.Cut(node)
		default:
			err = fmt.Errorf("nodes don't take %s", verb)
		}
		if err != nil {
			return err
		}
	}
	if verb == "kill" && target != "follower" {
		r.kills++
	}
	return nil
}

// doom makes another node the leader, which is killed when it has committed the next command of this kind and before it answers.
func (r *run) doom(ctx context.Context, command string) error {
	followers, err := r.cluster.Followers(ctx)
	if err != nil {
		return err
	}
	if len(followers) < 2 {
		return errors.New("this needs all nodes: restart them first")
	}
	heir := followers[0]
	heir.Kill()
	if err := r.cluster.Restart(ctx, heir, "FAIRLANE_FAILPOINT=after_commit:"+command+":1"); err != nil {
		return err
	}
	r.doomed = heir // It may reach its failpoint at once; mend verifies that it did.
	return r.cluster.MakeLeader(ctx, heir)
}

// mend starts and thaws all nodes and heals their network. A node that was to be killed by a call has to be dead by then.
func (r *run) mend(ctx context.Context) error {
	if doomed := r.doomed; doomed != nil {
		r.doomed = nil
		if code, err := doomed.WaitExit(ctx); err != nil || code != 137 {
			return fmt.Errorf("the leader was not killed before an answer: exit code %d, %w", code, err)
		}
		r.kills++
	}
	if err := r.cluster.Heal(); err != nil {
		return err
	}
	var restarts sync.WaitGroup // No node is ready before a majority runs.
	errs := make([]error, len(r.cluster.Nodes))
	for i, node := range r.cluster.Nodes {
		if node.Running() {
			errs[i] = node.Signal(syscall.SIGCONT)
		} else {
			restarts.Go(func() { errs[i] = r.cluster.Restart(ctx, node) })
		}
	}
	restarts.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return r.cluster.WaitVoters(ctx)
}

// moveClock sets the wall clocks of the nodes ahead of those of the clients. They stay so: the cluster's time never goes back.
func (r *run) moveClock(ctx context.Context, text string) error {
	ahead, err := time.ParseDuration(text)
	if err != nil {
		return err
	}
	if err := os.WriteFile(r.clock, fmt.Appendf(nil, "%d 1", ahead.Milliseconds()), 0o600); err != nil {
		return err
	}
	session, err := r.cluster.OpenSession(ctx, rand.Uint64()|1)
	if err != nil {
		return err
	}
	for { // until a job says so that comes at the new time
		probe, err := r.cluster.Enqueue(ctx, session, &fairlanev1.NewJob{Kind: "clock", Queue: "probe"})
		if err != nil {
			return err
		}
		job, err := r.cluster.Get(ctx, probe.GetId())
		if err != nil {
			return err
		}
		if _, err := r.cluster.Cancel(ctx, session, probe.GetId()); err != nil {
			return err
		}
		if time.Until(time.UnixMilli(job.GetEnqueuedMs())) > ahead/2 {
			return nil
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// addresses of the nodes as they are now, for clients that know one alone.
func (r *run) addresses(ctx context.Context) error {
	for _, name := range []string{"leader", "follower"} {
		nodes, err := r.nodes(ctx, name)
		if err != nil {
			return err
		}
		if err := r.save(name, r.via.toNode[nodes[0]]); err != nil {
			return err
		}
	}
	return nil
}

// clean up after a scenario: the next one finds all nodes, and none of these jobs.
func (r *run) clean(ctx context.Context) error {
	r.doomed = nil
	if err := r.mend(ctx); err != nil {
		return err
	}
	for name := range r.schedules {
		err := r.cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
			_, err := api.Schedules.DeleteSchedule(ctx, &fairlanev1.DeleteScheduleRequest{Name: name})
			return err
		})
		if err != nil && harness.Reason(err) != "UNKNOWN_SCHEDULE" {
			return err
		}
	}
	for queue := range r.queues {
		err := r.cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
			_, err := api.Jobs.CancelMany(ctx, &fairlanev1.CancelManyRequest{Filter: &fairlanev1.JobFilter{Queue: queue}})
			return err
		})
		if err != nil && harness.Reason(err) != "UNKNOWN_QUEUE" {
			return err
		}
	}
	return nil
}
