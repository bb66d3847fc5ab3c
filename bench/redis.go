package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const redisName = "Redis Streams"

// findRedis looks for the server, which apt-get install redis-server provides.
func findRedis(ctx context.Context, _ options, _ string) (system, error) {
	version, err := exec.CommandContext(ctx, "redis-server", "--version").Output()
	if err != nil {
		return system{}, errors.New("it is not installed here")
	}
	name, _, _ := strings.Cut(string(version), " sha=")
	return system{
		version: name + "; one server, appendonly yes, appendfsync always",
		measure: func(ctx context.Context, s step, dir string, length time.Duration) (outcome, error) {
			server, err := startRedis(ctx, "redis-server", dir, "always")
			if err != nil {
				return outcome{}, err
			}
			defer server.stop()
			if s.answers > 0 {
				return measureTokens(ctx, server, s.answers, length)
			}
			if err := server.createGroup(ctx); err != nil {
				return outcome{}, err
			}
			return measureQueue(ctx, server, s, length)
		},
	}, nil
}

// redisServer is one Redis. As a queue, it is the stream "jobs" with the consumer group "workers".
type redisServer struct {
	*process
	address string
}

// startRedis starts a server with the given value of appendfsync.
func startRedis(ctx context.Context, binary, dir, fsync string) (*redisServer, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return nil, err
	}
	dirs, err := nodeDirs(dir, 1)
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(addresses[0])
	p, err := startProcess(filepath.Join(dir, "redis"),
		exec.Command(binary, "--bind", host, "--port", port, "--dir", dirs[0], "--appendonly", "yes", "--appendfsync", fsync))
	if err != nil {
		return nil, err
	}
	if err := p.await(ctx, accepts(addresses[0])); err != nil {
		p.stop()
		return nil, err
	}
	return &redisServer{process: p, address: addresses[0]}, nil
}

func (r *redisServer) servers() []int { return []int{r.pid()} }

func (r *redisServer) createGroup(ctx context.Context) error {
	return r.with(ctx, func(conn *redisConn) error {
		_, err := conn.do("XGROUP CREATE jobs workers $ MKSTREAM")
		return err
	})
}

func (r *redisServer) produce(ctx context.Context) (func(context.Context, [][]byte) error, func(), error) {
	conn, err := r.dial(ctx)
	if err != nil {
		return nil, nil, err
	}
	put := func(_ context.Context, payloads [][]byte) error {
		for _, p := range payloads {
			if _, err := conn.do("XADD jobs * data", p); err != nil {
				return err
			}
		}
		return nil
	}
	return put, conn.close, nil
}

func (r *redisServer) work(ctx context.Context, workers, _ int, started func([]byte), finished func(int)) error {
	c := newCrew(ctx)
	for i := range workers {
		r.run(c, func(_ context.Context, conn *redisConn) error {
			for claim := fmt.Sprintf("XREADGROUP GROUP workers w%d COUNT 1 BLOCK 0 STREAMS jobs >", i); ; finished(1) {
				entries, err := conn.entries(claim)
				if err != nil {
					return err
				}
				started(entries[0].data)
				conn.send("XACK jobs workers", entries[0].id)
				if _, err := conn.do("XDEL jobs", entries[0].id); err != nil {
					return err
				}
			}
		})
	}
	c.all.Wait()
	return c.end()
}

// stream gives each answer a Redis stream, and a connection each for its writer and its reader.
func (r *redisServer) stream(ctx context.Context, answers []*answer) error {
	c := newCrew(ctx)
	for _, a := range answers {
		add, read := fmt.Sprintf("XADD answer%d * data", a.number), fmt.Sprintf("XREAD BLOCK 0 STREAMS answer%d", a.number)
		r.run(c, func(ctx context.Context, conn *redisConn) error {
			return a.write(ctx, func(token []byte) error {
				_, err := conn.do(add, token)
				return err
			})
		})
		r.run(c, func(_ context.Context, conn *redisConn) error {
			for last := []byte("0"); ; {
				entries, err := conn.entries(read, last)
				if err != nil {
					return err
				}
				for _, entry := range entries {
					if err := a.read(entry.data); err != nil {
						return err
					}
					last = entry.id
				}
			}
		})
	}
	c.all.Wait()
	return c.end()
}

// run adds f to the crew, with a connection of its own.
func (r *redisServer) run(c *crew, f func(context.Context, *redisConn) error) {
	c.run(func(ctx context.Context) error {
		return r.with(ctx, func(conn *redisConn) error { return f(ctx, conn) })
	})
}

// with calls f with a new connection.
func (r *redisServer) with(ctx context.Context, f func(*redisConn) error) error {
	conn, err := r.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.close()
	return f(conn)
}

// redisConn speaks RESP2. It has one caller at a time.
type redisConn struct {
	*bufio.ReadWriter
	close   func()
	pending int // commands whose replies are unread
}

// dial opens a connection that is closed when ctx is done.
func (r *redisServer) dial(ctx context.Context) (*redisConn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", r.address)
	if err != nil {
		return nil, err
	}
	closeConn := func() { conn.Close() }
	context.AfterFunc(ctx, closeConn)
	return &redisConn{ReadWriter: bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), close: closeConn}, nil
}

// send buffers a command: the words, followed by the values. The next call of do reports any error.
func (c *redisConn) send(words string, values ...[]byte) {
	fmt.Fprintf(c, "*%d\r\n", strings.Count(words, " ")+1+len(values))
	for word := range strings.SplitSeq(words, " ") {
		fmt.Fprintf(c, "$%d\r\n%s\r\n", len(word), word)
	}
	for _, value := range values {
		fmt.Fprintf(c, "$%d\r\n", len(value))
		_, _ = c.Write(value)
		_, _ = c.WriteString("\r\n")
	}
	c.pending++
}

// do sends a command after the buffered ones, and returns the bulk strings of all their replies.
func (c *redisConn) do(words string, values ...[]byte) ([][]byte, error) {
	c.send(words, values...)
	if err := c.Flush(); err != nil {
		return nil, err
	}
	var all [][]byte
	for ; c.pending > 0; c.pending-- {
		line, err := c.ReadSlice('\n')
		if err != nil {
			return nil, err
		}
		text := strings.TrimSpace(string(line[1:]))
		size, _ := strconv.Atoi(text) // 0 for the types that have no size
		switch {
		case line[0] == '-':
			return nil, fmt.Errorf("%s: %s", words, text)
		case line[0] == '*':
			c.pending += max(size, 0) // an array's elements are read like replies
		case line[0] == '$' && size >= 0:
			value := make([]byte, size+len("\r\n"))
			if _, err := io.ReadFull(c, value); err != nil {
				return nil, err
			}
			all = append(all, value[:size])
		}
	}
	return all, nil
}

// redisEntry is a stream entry with one field.
type redisEntry struct{ id, data []byte }

// entries runs a blocking read of one stream, and returns at least one entry.
func (c *redisConn) entries(words string, values ...[]byte) ([]redisEntry, error) {
	reply, err := c.do(words, values...)
	if err != nil {
		return nil, err
	}
	var all []redisEntry
	for i := 1; i+2 < len(reply); i += 3 { // the stream's name, then each entry's ID, field and value
		all = append(all, redisEntry{id: reply[i], data: reply[i+2]})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s returned no entry", words)
	}
	return all, nil
}
