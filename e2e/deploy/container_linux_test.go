package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// container is what a runtime needs to start a process. Its root directory is always read-only.
type container struct {
	name, ip, user  string
	entrypoint, cmd []string
	env             []string
	mounts          []mount
}

type mount struct {
	source, target string
	readOnly       bool
}

// fromImage returns the defaults of a stage of deploy/Dockerfile; the final stage has no name.
func fromImage(stage string) (c container, err error) {
	text, err := os.ReadFile("../../deploy/Dockerfile")
	inStage := false
	for line := range strings.Lines(string(text)) {
		instruction, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if instruction == "FROM" {
			_, name, _ := strings.Cut(rest, " AS ")
			inStage = name == stage
		}
		if !inStage || err != nil {
			continue
		}
		switch instruction {
		case "FROM":
			c.env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}
			for _, dir := range []string{"/bin", "/lib", "/lib64", "/usr/lib"} { // in place of the base image
				if _, err := os.Stat(dir); err == nil && rest != "scratch" {
					c.mounts = append(c.mounts, mount{dir, dir, true})
				}
			}
		case "COPY":
			if target, isBinary := strings.CutPrefix(rest, "fairlane-linux-$TARGETARCH "); isBinary {
				c.mounts = append(c.mounts, mount{binary, target, true})
			}
		case "USER":
			c.user = rest
		case "ENV":
			c.env = append(c.env, rest)
		case "ENTRYPOINT":
			err = json.Unmarshal([]byte(rest), &c.entrypoint)
		case "CMD":
			err = json.Unmarshal([]byte(rest), &c.cmd)
		}
	}
	return c, err
}

// command runs argv as process 1, with the container's network, files, user and environment.
func (c container) command(argv ...string) *exec.Cmd {
	script := `mkdir -p /run/root; mount -t tmpfs -o mode=755 none /run/root; cd /run/root
		bind() {
			if [ -d "$1" ]; then mkdir -p ".$2"; else mkdir -p ".${2%/*}"; : >".$2"; fi
			mount -o bind,$3 "$1" ".$2"
		}
		bind /run/hosts /etc/hosts ro; bind /dev/null /dev/null rw; mkdir proc; mount -t proc none proc
		echo ` + c.name + " >/proc/sys/kernel/hostname\n"
	for _, m := range c.mounts {
		script += fmt.Sprintf("bind '%s' '%s' %s\n", m.source, m.target, map[bool]string{true: "ro", false: "rw"}[m.readOnly])
	}
	script += `mount -o remount,ro /run/root; exec env -i "$@"`
	command := exec.Command("ip", slices.Concat([]string{"netns", "exec", c.ip, "sh", "-ec", script, "sh"},
		c.env, []string{"chroot", "--userspec=" + c.user, "--groups=", "."}, argv)...)
	command.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS}
	return command
}

type process struct {
	*exec.Cmd
	exited chan struct{}
}

// start runs the container's own command, and appends its output to NAME.log.
func (m *machine) start(c container) (*process, error) {
	return startLogged(c.command(slices.Concat(c.entrypoint, c.cmd)...), filepath.Join(m.dir, c.name+".log"))
}

func startLogged(command *exec.Cmd, path string) (*process, error) {
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	command.Stdout, command.Stderr = log, log
	if err := command.Start(); err != nil {
		return nil, err
	}
	p := &process{command, make(chan struct{})}
	go func() { p.Wait(); close(p.exited) }()
	return p, nil
}

func (p *process) kill() {
	p.Process.Kill()
	<-p.exited
}

// succeeds waits for the exit, and returns an error unless its status is 0.
func (p *process) succeeds(within time.Duration) error {
	select {
	case <-p.exited:
	case <-time.After(within):
		p.kill()
	}
	if !p.ProcessState.Success() {
		return fmt.Errorf("the container ended with %v", p.ProcessState)
	}
	return nil
}

func (p *process) stop(grace time.Duration) error {
	p.Process.Signal(syscall.SIGTERM)
	return p.succeeds(grace)
}
