package shell

import (
	"bytes"
	"errors"
	"os"
	"strconv"
)

// CheckMemory returns why Command.MemoryBytes cannot be enforced on this machine, or nil.
func CheckMemory() error {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return errors.New("it needs /proc, mounted for the worker's own PID namespace")
	}
	return nil
}

// newMeter counts resident memory that no file backs, and shared pages once. A mapped model file
// therefore does not count, and neither does what a forked process shares with its parent.
func newMeter(t *tree) meter {
	family := descendants{root: strconv.Itoa(t.cmd.Process.Pid)}
	return func(limitBytes uint64) (used uint64) {
		members := family.list()
		for _, pid := range members {
			used += kibibytes("/proc/"+pid+"/status", "VmRSS:")
		}
		if used <= limitBytes { // the exact figure costs a walk of the page tables
			return used
		}
		used = 0
		for _, pid := range members {
			size := kibibytes("/proc/"+pid+"/smaps_rollup", "Pss_Anon:", "Pss_Shmem:")
			if size == 0 { // an old kernel, or another user's process
				size = kibibytes("/proc/"+pid+"/status", "RssAnon:", "RssShmem:")
			}
			used += size
		}
		return used
	}
}

// kibibytes sums lines such as "VmRSS: 12 kB", and returns bytes. A process that has exited has none.
func kibibytes(path string, names ...string) (total uint64) {
	text, _ := os.ReadFile(path)
	for _, name := range names {
		_, rest, _ := bytes.Cut(text, []byte("\n"+name))
		number, _, _ := bytes.Cut(rest, []byte("kB"))
		n, _ := strconv.ParseUint(string(bytes.TrimSpace(number)), 10, 64)
		total += n << 10
	}
	return total
}

// descendants finds the processes below a supervisor. A subreaper keeps its descendants and gains no
// others, so each process of the machine is examined only once.
type descendants struct {
	root   string
	isOurs map[string]bool // by process ID
}

func (d *descendants) list() (members []string) {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()
	names, _ := proc.Readdirnames(0)
	current := make(map[string]bool, len(names)) // without the dead, whose IDs are reused
	for _, pid := range names {
		if pid[0] >= '1' && pid[0] <= '9' {
			if ours, _ := d.classify(pid, current); ours {
				members = append(members, pid)
			}
		}
	}
	d.isOurs = current
	return members
}

// classify remembers nothing if an ancestor exits meanwhile, so that the next list tries again.
func (d *descendants) classify(pid string, current map[string]bool) (ours, known bool) {
	if ours, known = current[pid]; known {
		return ours, true
	}
	if ours, known = d.isOurs[pid]; !known {
		stat, _ := os.ReadFile("/proc/" + pid + "/stat") // "pid (name) state parent ...", with any name
		switch fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); {
		case len(fields) < 2:
		case string(fields[1]) == d.root, string(fields[1]) == "0":
			ours, known = string(fields[1]) == d.root, true
		default:
			ours, known = d.classify(string(fields[1]), current)
		}
	}
	if known {
		current[pid] = ours
	}
	return ours, known
}
