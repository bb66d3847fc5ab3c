package models

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

var kills = map[string]func(*backend){
	"server": func(b *backend) { kill(b.server) },
	"worker": func(b *backend) { kill(b.worker) },
}

func TestRequestsSurviveALoadingModel(t *testing.T) {
	const bulk = 12
	s := startService(t)
	b := s.serve("a", "tiny")
	resume := b.restartLoading()

	line, err := json.Marshal(object{"custom_id": "row", "method": "POST", "url": "/v1/chat/completions", "body": chat("tiny").body})
	must(t, err)
	file := filepath.Join(t.TempDir(), "requests.jsonl")
	must(t, os.WriteFile(file, bytes.Repeat(append(line, '\n'), bulk), 0o600))
	ids, err := s.fairlane(s.gateway.key, "enqueue", "tiny", "--queue", "llm", "--from", file, "--max-attempts", "1").Output()
	must(t, err)
	for _, c := range s.clients {
		c.send(s.gateway, chat("tiny"))
	}
	await(t, "every job to be pending", func() bool { return len(s.jobs(pending)) == bulk+len(s.clients) })
	resume()

	for _, c := range s.clients {
		c.checkSame("chat", c.finish(), c.do(b.direct, chat("tiny")))
	}
	c := s.clients[0]
	want := c.do(b.direct, chat("tiny"))
	for text := range strings.SplitSeq(strings.TrimSpace(string(ids)), "\n") {
		id, err := strconv.ParseUint(text, 10, 64)
		must(t, err)
		var result object
		must(t, json.Unmarshal(s.finished(id, succeeded).Result, &result))
		c.checkSame("a bulk job", response{values: []object{result}}, want)
	}
}

func TestKillBeforeTheFirstByte(t *testing.T) {
	for name, fault := range kills {
		t.Run(name, func(t *testing.T) {
			s := startService(t)
			first := s.serve("a", "tiny")
			// With its slots taken, the server accepts further requests and sends nothing.
			for _, c := range startClients(t) {
				c.send(first.direct, endless("tiny").with(object{"stream": false}))
			}
			first.awaitRequests("processing", 2)
			request := chat("tiny").streamed()
			for _, c := range s.clients {
				c.send(s.gateway, request)
			}
			first.awaitRequests("deferred", 2)
			second := s.serve("b", "tiny")
			fault(first)
			for _, c := range s.clients {
				c.checkSame("the second attempt", c.finish(), c.do(second.direct, request))
			}
		})
	}
}

func TestKillAfterTheFirstByte(t *testing.T) {
	for name, fault := range kills {
		t.Run(name, func(t *testing.T) {
			s := startService(t)
			first := s.serve("a", "tiny")
			for _, c := range s.clients {
				c.begin(s.gateway, endless("tiny"))
			}
			second := s.serve("b", "tiny")
			fault(first)
			for _, c := range s.clients {
				for c.next() {
					if chunks := c.received.values; chunks[len(chunks)-1]["id"] != chunks[0]["id"] {
						t.Fatalf("%s: chunk %d belongs to another answer", c.language, len(chunks))
					}
				}
				if c.received.Error["message"] == nil {
					t.Errorf("%s: the stream ended without an error", c.language)
				}
				s.finished(c.received.Job, failed, cancelled)
				c.checkSame("the next request", c.do(s.gateway, chat("tiny")), c.do(second.direct, chat("tiny")))
			}
			second.awaitRequests("processing", 0)
		})
	}
}

func TestAnswerSurvivesAKilledLeader(t *testing.T) {
	s := startService(t)
	b := s.serve("a", "tiny")
	request := chat("tiny").streamed().with(object{"max_tokens": 3000})
	for _, c := range s.clients {
		leader, _, err := s.cluster.Leader(t.Context())
		must(t, err)
		c.begin(s.gateway, request)
		// Pausing the server keeps the answer from finishing before the kill.
		must(t, b.server.Process.Signal(syscall.SIGSTOP))
		leader.Kill()
		must(t, b.server.Process.Signal(syscall.SIGCONT))
		got := c.finish()
		c.checkSame("a failover", got, c.do(b.direct, request))
		if job := s.finished(got.Job, succeeded); job.Attempt != 1 {
			t.Errorf("%s: the request ran %d times", c.language, job.Attempt)
		}
		must(t, s.cluster.Restart(t.Context(), leader))
	}
	s.cluster.CheckDigests(t)
}

func TestDisconnectFreesTheServersSlot(t *testing.T) {
	s := startService(t)
	b := s.serve("a", "tiny")
	request := endless("tiny")
	request.disconnect = true
	for _, c := range s.clients {
		id := c.do(s.gateway, request).Job
		s.finished(id, cancelled)
		b.awaitRequests("processing", 0)
		await(t, "an estimated cost", func() bool { return s.job(id).GetTotalCost() > 0 })
	}
}
