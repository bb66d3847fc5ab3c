package deploy

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// machine has a bridge for the containers, their files and their logs.
type machine struct {
	dir  string
	last atomic.Int32 // of the addresses
}

func newMachine(t *testing.T) *machine {
	m := &machine{dir: t.TempDir()}
	must(t, "sh", "-ec", `
		mount -t tmpfs none /run
		touch /run/hosts
		mount --bind /run/hosts /etc/hosts
		ip link set lo up
		ip link add bridge0 address 02:00:00:00:00:01 type bridge
		ip address add 10.77.0.1/16 dev bridge0
		ip link set bridge0 up`)
	check(t, publishNames(nil))
	t.Cleanup(func() {
		logs, _ := filepath.Glob(filepath.Join(m.dir, "*.log"))
		for _, path := range logs {
			harness.CheckLog(t, path)
			text, _ := os.ReadFile(path)
			if strings.Contains(string(text), "flk_") {
				t.Errorf("%s contains an API key", path)
			}
			if t.Failed() {
				text = regexp.MustCompile(`.*(candidate state|pre-vote|Election timeout).*\n`).ReplaceAll(text, nil)
				t.Logf("%s:\n%s", filepath.Base(path), text[max(0, len(text)-5000):])
			}
		}
	})
	return m
}

// attach creates a network namespace with an address that was never used, and names it after that.
func (m *machine) attach() (ip string, err error) {
	number := fmt.Sprint(m.last.Add(1))
	ip = "10.77.1." + number
	_, err = run("sh", "-ec", `
		ip netns add $0
		ip link add veth$1 master bridge0 up type veth peer name eth0 netns $0
		ip -n $0 address add $0/16 dev eth0
		ip -n $0 link set eth0 up
		ip -n $0 link set lo up`, ip, number)
	return ip, err
}

// detach makes the address unreachable: connections to it time out instead of being refused.
func detach(ip string) { run("ip", "netns", "delete", ip) }

// publishNames replaces the hosts file that all containers share. Go caches it for 5 s, so names
// are stale for a while, as with DNS. The padding avoids a moment in which the file is empty.
func publishNames(lines []string) error {
	file, err := os.OpenFile("/run/hosts", os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = fmt.Fprintf(file, "%-16000s\n", "127.0.0.1 localhost\n"+strings.Join(lines, "\n"))
	return err
}

// forward connects each client of address to the address that target returns, until the process exits.
func forward(address string, target func() string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				if server, err := net.Dial("tcp", target()); err == nil {
					go func() { io.Copy(server, client); server.Close() }()
					io.Copy(client, server)
				}
			}()
		}
	}()
	return nil
}
