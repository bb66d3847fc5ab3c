package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	rabbitName  = "RabbitMQ"
	rabbitNodes = 3
	// rabbitPrefetch is how many jobs a worker is given ahead. RabbitMQ's guide calls 100 to 300 the best for throughput.
	rabbitPrefetch = 100
	// rabbitLoopback keeps the port between Erlang nodes on loopback.
	rabbitLoopback = "-kernel inet_dist_use_interface {127,0,0,1}"
)

// findRabbit looks for the server; apt-get install rabbitmq-server brings it.
func findRabbit(ctx context.Context, _ options, dir string) (system, error) {
	// Debian's script on the PATH changes the user; the one that it calls doesn't.
	server := "/usr/lib/rabbitmq/bin/rabbitmq-server"
	if _, err := os.Stat(server); err != nil {
		if server, err = exec.LookPath("rabbitmq-server"); err != nil {
			return system{}, errors.New("it is not installed here")
		}
	}
	if _, err := exec.LookPath("epmd"); err != nil {
		return system{}, errors.New("epmd, a part of Erlang, is not on the PATH")
	}
	// Three Erlang nodes take ten times as long to start as a measurement takes. So they are started once, and stopped by
	// a signal while other systems are measured.
	kept := make(map[bool]*rabbitCluster) // those with a slow disk are others
	first, err := startRabbit(ctx, server, filepath.Join(dir, "rabbit"))
	if err != nil {
		first.kill()
		return system{}, err
	}
	kept[false] = first
	first.freeze()
	return system{
		version: fmt.Sprintf("%s, client %s; three servers, a quorum queue on all three, publisher confirms, manual acks, prefetch %d",
			first.version, moduleVersion("github.com/rabbitmq/amqp091-go"), rabbitPrefetch),
		measure: func(ctx context.Context, s step, own string, length time.Duration) (outcome, error) {
			if s.memory != "" || s.fault != 0 { // without what former queues left behind
				c, err := startRabbit(ctx, server, own)
				defer c.kill()
				if err != nil {
					return outcome{}, err
				}
				return c.measure(ctx, s, length)
			}
			slow := s.fsync > 0
			if kept[slow] == nil {
				c, err := startRabbit(ctx, server, filepath.Join(dir, "rabbit-slow"))
				if err != nil {
					c.kill()
					return outcome{}, err
				}
				kept[slow] = c
			}
			kept[slow].thaw()
			defer kept[slow].freeze()
			return kept[slow].measure(ctx, s, length)
		},
		close: func() {
			for _, c := range kept {
				c.kill()
			}
		},
	}, nil
}

// rabbitConfig of all but the first server: they join it.
const rabbitConfig = `
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.classic_config.nodes.1 = rabbit1@localhost
cluster_formation.classic_config.nodes.2 = rabbit2@localhost
cluster_formation.classic_config.nodes.3 = rabbit3@localhost
`

// rabbitCluster is three servers and their epmd, which tells them each other's ports.
type rabbitCluster struct {
	dir       string
	epmd      *process
	nodes     []*process
	addresses []string // the first leads all queues, since they are declared there
	version   string
	queues    int // that were made
}

// startRabbit is never without a cluster: what was started before an error has to be killed.
func startRabbit(ctx context.Context, server, dir string) (*rabbitCluster, error) {
	c := &rabbitCluster{dir: dir}
	dirs, err := nodeDirs(dir, rabbitNodes)
	if err != nil {
		return c, err
	}
	free, err := freeAddresses(2*rabbitNodes + 1)
	if err != nil {
		return c, err
	}
	ports := make([]string, len(free))
	for i, address := range free {
		_, ports[i], _ = net.SplitHostPort(address)
	}
	c.addresses = free[:rabbitNodes]
	none := filepath.Join(dir, "none") // instead of the machine's own settings
	for name, text := range map[string]string{".erlang.cookie": "BENCH", "first.conf": "# it finds nobody\n", "others.conf": rabbitConfig, "plugins": "[]."} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return c, err
		}
	}
	names := ports[2*rabbitNodes]
	if c.epmd, err = startProcess(filepath.Join(dir, "epmd"), exec.Command("epmd", "-port", names, "-address", "127.0.0.1")); err != nil {
		return c, err
	}
	if err := c.epmd.await(ctx, accepts(free[2*rabbitNodes])); err != nil {
		return c, err
	}
	for i := range rabbitNodes {
		config := "others.conf"
		if i == 0 {
			config = "first.conf"
		}
		command := exec.Command(server)
		command.Env = append(command.Environ(), "HOME="+dir, "ERL_EPMD_PORT="+names, "ERL_EPMD_ADDRESS=127.0.0.1",
			fmt.Sprintf("RABBITMQ_NODENAME=rabbit%d@localhost", i+1), "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", "RABBITMQ_NODE_PORT="+ports[i],
			"RABBITMQ_DIST_PORT="+ports[rabbitNodes+i], "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+rabbitLoopback,
			"RABBITMQ_CONFIG_FILE="+filepath.Join(dir, config), "RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "plugins"),
			"RABBITMQ_ADVANCED_CONFIG_FILE="+none, "RABBITMQ_CONF_ENV_FILE="+none, "RABBITMQ_MNESIA_BASE="+dirs[i], "RABBITMQ_LOG_BASE="+dirs[i])
		node, err := startGroup(filepath.Join(dirs[i], "output"), command)
		if err != nil {
			return c, err
		}
		c.nodes = append(c.nodes, node)
		if i > 0 && i < rabbitNodes-1 {
			continue // these start together
		}
		for j, node := range c.nodes {
			if err := node.await(ctx, accepts(free[j])); err != nil {
				return c, err
			}
		}
	}
	conn, err := c.dial()
	if err != nil {
		return c, err
	}
	c.version = fmt.Sprint("RabbitMQ ", conn.Properties["version"])
	return c, conn.Close()
}

func (c *rabbitCluster) dial() (*amqp.Connection, error) {
	return amqp.Dial("amqp://guest:guest@" + c.addresses[0] + "/")
}

func (c *rabbitCluster) signal(s syscall.Signal) {
	for _, node := range c.nodes {
		node.signal(s) // one that has ended shows in the next measurement
	}
}

func (c *rabbitCluster) freeze() { c.signal(syscall.SIGSTOP) }

func (c *rabbitCluster) thaw() { c.signal(syscall.SIGCONT) }

func (c *rabbitCluster) kill() {
	for _, node := range c.nodes {
		node.killGroup()
	}
	if c.epmd != nil {
		c.epmd.stop()
	}
}

// measure with a queue of its own.
func (c *rabbitCluster) measure(ctx context.Context, s step, length time.Duration) (outcome, error) {
	conn, err := c.dial()
	if err != nil {
		return outcome{}, err
	}
	defer conn.Close()
	channel, err := conn.Channel()
	if err != nil {
		return outcome{}, err
	}
	q, err := c.declare(channel)
	defer channel.QueueDelete(q.name, false, false, false) //nolint:errcheck // the next measurement has another queue
	if err != nil {
		return outcome{}, err
	}
	if s.behind() {
		small, err := c.declare(channel)
		defer channel.QueueDelete(small.name, false, false, false) //nolint:errcheck // as above
		if err != nil {
			return outcome{}, err
		}
		return measureBehind(ctx, small, loadOn(q), s, length)
	}
	if s.fault != 0 {
		faults := &rabbitFaults{rabbitQueue: q}
		defer faults.channels.close(0, 1, 2)
		return measureFailover(ctx, faults, s.fault)
	}
	return measureQueue(ctx, q, s, length)
}

// declare creates a queue. It returns the queue even with an error, so that the caller can delete it.
func (c *rabbitCluster) declare(channel *amqp.Channel) (*rabbitQueue, error) {
	c.queues++
	q := &rabbitQueue{cluster: c, name: fmt.Sprintf("%03d", c.queues)}
	if _, err := channel.QueueDeclare(q.name, true, false, false, false, amqp.Table{"x-queue-type": "quorum"}); err != nil {
		return q, err
	}
	if copies, err := q.copies(); err != nil || copies != rabbitNodes {
		return q, fmt.Errorf("the queue has %d copies, want %d (%w)", copies, rabbitNodes, err)
	}
	return q, nil
}

// rabbitQueue is one quorum queue.
type rabbitQueue struct {
	cluster *rabbitCluster
	name    string
}

// copies counts the servers that store the queue. Each has a directory for it, named after the virtual host ("/" is 2F) and
// the queue, and cut to six characters.
func (q *rabbitQueue) copies() (int, error) {
	found, err := filepath.Glob(filepath.Join(q.cluster.dir, "node-*", "*", "quorum", "*", "2F_"+q.name+"*"))
	return len(found), err
}

func (q *rabbitQueue) servers() []int { return pids(q.cluster.nodes) }

// produce over a connection of its own. Jobs of one call go out together; each has its own confirm.
func (q *rabbitQueue) produce(context.Context) (func(context.Context, [][]byte) error, func(), error) {
	conn, err := q.cluster.dial()
	if err != nil {
		return nil, nil, err
	}
	done := func() { conn.Close() }
	channel, err := conn.Channel()
	if err == nil {
		err = channel.Confirm(false)
	}
	if err != nil {
		done()
		return nil, nil, err
	}
	put := func(ctx context.Context, payloads [][]byte) error {
		confirms := make([]*amqp.DeferredConfirmation, len(payloads))
		for i, p := range payloads {
			if confirms[i], err = channel.PublishWithDeferredConfirm("", q.name, true, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: p}); err != nil {
				return err
			}
		}
		for _, c := range confirms {
			if taken, err := c.WaitContext(ctx); err != nil || !taken {
				return fmt.Errorf("a job was not confirmed: %w", err)
			}
		}
		return nil
	}
	return put, done, nil
}

func (q *rabbitQueue) work(ctx context.Context, workers, batch int, started func([]byte), finished func(int)) error {
	c := newCrew(ctx)
	for range workers {
		c.run(func(ctx context.Context) error { return q.workOne(ctx, batch, started, finished) })
	}
	c.all.Wait()
	return c.end()
}

// workOne runs one worker over its own connection. It acks up to batch jobs with one message. RabbitMQ doesn't answer acks.
func (q *rabbitQueue) workOne(ctx context.Context, batch int, started func([]byte), finished func(int)) error {
	conn, err := q.cluster.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(rabbitPrefetch, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.Consume(q.name, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for {
		jobs, last := 0, amqp.Delivery{}
		var late <-chan time.Time // a batch that is not full does not wait for long
		for waiting := true; waiting && jobs < batch; {
			select {
			case job, ok := <-deliveries:
				if !ok {
					return errors.New("RabbitMQ closed the connection")
				}
				started(job.Body)
				jobs, last = jobs+1, job
				if late == nil && batch > 1 {
					late = time.After(time.Millisecond)
				}
			case <-late:
				waiting = false
			case <-ctx.Done():
				return nil
			}
		}
		if err := last.Ack(jobs > 1); err != nil {
			return err
		}
		finished(jobs)
	}
}
