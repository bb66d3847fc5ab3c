package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sort"

	"github.com/jackc/pgx/v5"
)

// postgresUser runs the server where this program runs as root, which PostgreSQL refuses.
const postgresUser = "postgres"

// findPostgres on the PATH, or where Debian keeps it, the newest.
func findPostgres() (string, error) {
	if path, err := exec.LookPath("postgres"); err == nil {
		return filepath.EvalSymlinks(path)
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(found) == 0 {
		return "", errors.New("PostgreSQL is not installed here")
	}
	sort.Strings(found)
	return found[len(found)-1], nil
}

// startPostgres starts a server with a new database, and returns its URL once it is ready.
func startPostgres(ctx context.Context, server, dir string) (*process, string, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return nil, "", err
	}
	host, port, _ := net.SplitHostPort(addresses[0])
	data := filepath.Join(dir, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		return nil, "", err
	}
	create := exec.CommandContext(ctx, filepath.Join(filepath.Dir(server), "initdb"), "--no-sync", "--encoding", "UTF8",
		"--auth", "trust", "--username", postgresUser, "--pgdata", data)
	start := exec.Command(server, "-D", data, "-p", port, "-c", "listen_addresses="+host, "-c", "unix_socket_directories=",
		"-c", "fsync=on", "-c", "synchronous_commit=on", "-c", "shared_buffers=256MB")
	create.Dir, start.Dir = data, data
	for _, command := range []*exec.Cmd{create, start} {
		if err := runAs(command, postgresUser, dir, data); err != nil {
			return nil, "", err
		}
	}
	if out, err := create.CombinedOutput(); err != nil {
		return nil, "", fmt.Errorf("initdb: %w: %s", err, oneLine(string(out)))
	}
	p, err := startProcess(filepath.Join(dir, "output"), start)
	if err != nil {
		return nil, "", err
	}
	url := fmt.Sprintf("postgres://%s@%s/postgres", postgresUser, addresses[0])
	err = p.await(ctx, func(ctx context.Context) error {
		conn, err := pgx.Connect(ctx, url)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	})
	if err != nil {
		p.stop()
		return nil, "", err
	}
	return p, url, nil
}
