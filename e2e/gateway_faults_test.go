package e2e

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestGatewayCancelsOnDisconnect(t *testing.T) {
	w := newModelWorld(t, 1)
	w.serve(1, "m")
	running := w.ask(chatPath, streamedChat)
	call := w.next().send(strings.Repeat(tokenEvent, 100))
	running.read(strings.Repeat(tokenEvent, 100))
	pending := w.ask(chatPath, plainChat)
	w.awaitPending(1)
	pending.hangUp()
	w.equal("the pending job", w.job("2").GetState(), fairlane.StateCancelled)
	running.hangUp()
	w.awaitClosed(call)
	w.equal("the running job", running.job().GetState(), fairlane.StateCancelled)
	w.until("it is charged for the prompt and 100 tokens", func() bool { return running.job().GetTotalCost() > 100 && running.job().GetTotalCost() < 130 })
}

func TestGatewayNeverSplicesAnswers(t *testing.T) {
	for name, fault := range map[string]func(*modelCall){
		"the worker dies": func(c *modelCall) { _ = c.mock.worker.Process.Kill() },
		"the server dies": func(c *modelCall) { c.mock.Listener.Close(); c.mock.CloseClientConnections() },
		"the stream ends": func(c *modelCall) { c.end() },
	} {
		t.Run(name, func(t *testing.T) {
			w := newModelWorld(t, 1, "--lease", "6s")
			for range 3 {
				w.serve(1, "m")
			}
			r := w.ask(chatPath, streamedChat)
			fault(w.next().send("data: {\"half"))
			call := w.next().send(tokenEvent + "data: {\"half")
			r.read(tokenEvent)
			fault(call)
			go func() { // a retry may start before the gateway cancels it
				select {
				case retry := <-w.calls:
					retry.respond(200, tokenEvent+doneEvent)
				case <-w.ctx.Done():
				}
			}()
			r.fails(200, "")
		})
	}
	t.Run("the only worker dies", func(t *testing.T) {
		w := newModelWorld(t, 1, "--lease", "6s")
		mock := w.serve(1, "m")
		r := w.ask(chatPath, streamedChat)
		w.next().send(tokenEvent)
		r.read(tokenEvent)
		w.must(mock.worker.Process.Kill())
		r.fails(200, "incomplete")
		w.equal("the job", r.job().GetState(), fairlane.StateCancelled)
	})
}

func longAnswer(kibibytes int) string {
	var text strings.Builder
	for i := range kibibytes {
		fmt.Fprintf(&text, "data: {\"n\":\"%01008d\"}\n\n", i)
	}
	return text.String() + doneEvent
}

// The gateway falls behind by more than the output that the cluster keeps, and the leader dies meanwhile.
func TestGatewayRelaysALongAnswerThroughAFailover(t *testing.T) {
	w := newModelWorld(t, 3, "--lease", "1m")
	w.serve(1, "m")
	r, answer := w.ask(chatPath, streamedChat), longAnswer(4<<10)
	call := w.next().send(tokenEvent)
	r.read(tokenEvent)
	w.must(w.gateway.Process.Signal(syscall.SIGSTOP))
	leader, _, err := w.cluster.Leader(w.ctx)
	w.must(err)
	leader.Kill()
	go func() { call.send(answer).end() }()
	w.until("the worker has written ahead", func() bool { return len(w.cli("job", "logs", "1")) >= 512<<10 })
	time.Sleep(time.Second) // a worker without flow control would go on
	w.must(w.gateway.Process.Signal(syscall.SIGCONT))
	w.equal("the answer", r.text(), answer)
}

func TestGatewayTellsSlowReadsFromAnOutage(t *testing.T) {
	testenv.Long(t)
	w := newModelWorld(t, 1)
	w.serve(1, "m")
	var held atomic.Int64
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: w.cluster.Nodes[0].API})
	node.Transport, node.ErrorLog = w.http.Transport, log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if strings.HasSuffix(r.URL.Path, "/ListAttempts") {
			held.Add(1)
			<-r.Context().Done()
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		node.ServeHTTP(out, r)
	}))
	t.Cleanup(proxy.Close)
	w.startGateway("--endpoints", proxy.URL, "--timeout", "5s")
	r := w.ask(chatPath, streamedChat)
	call := w.next().send(tokenEvent)
	w.until("a check has timed out", func() bool { return held.Load() > 1 })
	call.send(tokenEvent)
	r.read(tokenEvent + tokenEvent)

	pending := w.ask(chatPath, plainChat)
	w.awaitPending(1)
	w.cluster.Nodes[0].Kill()
	r.fails(200, "cannot reach")
	pending.fails(503, "cannot reach")
}

func TestGatewaySurvivesAFrozenNode(t *testing.T) {
	testenv.Long(t)
	w := newModelWorld(t, 3)
	w.serve(2, "m")
	for round := range 6 {
		r := w.ask(chatPath, streamedChat)
		call := w.next().send(tokenEvent)
		r.read(tokenEvent)
		node := w.cluster.Nodes[round%3]
		time.Sleep(2 * time.Second) // for the node of the previous round to catch up
		w.must(node.Freeze())
		began := time.Now()
		later := w.ask(chatPath, plainChat)
		call.send(doneEvent).end()
		w.next().respond(200, "{}")
		w.equal("the answers", r.text()+later.text(), doneEvent+"{}")
		t.Logf("node %d delayed them by %v", node.Number, time.Since(began))
		w.must(node.Thaw())
	}
}

func TestGatewayOnAFullCluster(t *testing.T) {
	testenv.Long(t)
	w := newModelWorld(t, 1)
	w.cli("cluster", "settings", "set", "max_state_bytes=16MiB")
	w.serve(1, "m")
	answer := longAnswer(1200)
	for range 30 {
		r := w.ask(chatPath, streamedChat)
		call := w.next()
		go call.respond(200, answer)
		w.equal("the answer", r.text(), answer)
		time.Sleep(time.Second) // no job is evicted in its first ten seconds
	}
}

func TestGatewayShutsDownGracefully(t *testing.T) {
	w := newModelWorld(t, 1)
	w.serve(1, "m")
	begin := func() (*modelRequest, *modelCall) {
		r := w.ask(chatPath, streamedChat)
		call := w.next().send(tokenEvent)
		r.read(tokenEvent)
		w.must(w.gateway.Process.Signal(syscall.SIGTERM))
		w.until("the shutdown begins", func() bool { return strings.Contains(w.gateway.log(), "shutting down") })
		return r, call
	}
	r, call := begin()
	call.send(doneEvent).end()
	w.equal("within the grace period", r.text(), doneEvent)
	w.must(w.gateway.Wait())

	w.startGateway("--grace", "0s")
	r, call = begin()
	r.fails(200, "shutting down")
	w.must(w.gateway.Wait())
	w.awaitClosed(call)
}

func TestGatewayDeadlines(t *testing.T) {
	w := newModelWorld(t, 1, "--start-within", "3s", "--max-run", "4s")
	w.serve(1, "m")
	running := w.ask(chatPath, plainChat)
	call := w.next()
	w.cli("queue", "pause", "llm")
	w.ask(chatPath, plainChat).fails(503, "--start-within")
	running.fails(504, "--max-run")
	w.awaitClosed(call)

	w.cli("queue", "resume", "llm")
	w.ask(chatPath, plainChat)
	call = w.next()
	w.must(w.gateway.Process.Kill())
	w.awaitClosed(call)
	w.equal("the job of a dead gateway", w.job("3").GetState(), fairlane.StateTimedOut)
}
