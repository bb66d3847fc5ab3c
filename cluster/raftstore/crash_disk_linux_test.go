package raftstore

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
)

// inode is a file, or a directory if names is not nil.
type inode struct {
	data  []byte
	names map[string]int
}

func (a inode) equal(b inode) bool {
	return bytes.Equal(a.data, b.data) && maps.Equal(a.names, b.names)
}

// fileTree has inodes by number. Number 0 is the data directory.
type fileTree map[int]inode

// crashDisk is a file system that promises no more than POSIX: what a process sees is in cached, and
// only what it has synced is in durable. Syncing a file doesn't make its name durable.
type crashDisk struct{ cached, durable fileTree }

func diskOf(tree fileTree) crashDisk { return crashDisk{tree, tree} }

// A crash decides what becomes of unsynced changes.
type crash string

const (
	killed        crash = "process killed" // the page cache survives, and is still not durable
	allLost       crash = "unsynced data lost"
	tornPrefix    crash = "writes cut at a byte"
	tornReordered crash = "random sectors written"
)

var crashes = []crash{killed, allLost, tornPrefix, tornReordered}

func (d crashDisk) after(how crash, rng *rand.Rand) crashDisk {
	if how == killed {
		return d
	}
	tree := make(fileTree)
	for _, number := range slices.Sorted(maps.Keys(d.cached)) {
		was, is := d.durable[number], d.cached[number]
		switch {
		case is.names != nil:
			tree[number] = inode{names: survivingNames(was.names, is.names, how, rng)}
		case how == allLost:
			tree[number] = was
		default:
			tree[number] = inode{data: survivingData(was.data, is.data, how, rng)}
		}
	}
	return diskOf(tree)
}

// survivingNames keeps or loses each change to a directory independently.
func survivingNames(was, is map[string]int, how crash, rng *rand.Rand) map[string]int {
	names, all := make(map[string]int), make(map[string]int)
	maps.Copy(all, was)
	maps.Copy(all, is)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		from := was
		if how != allLost && rng.IntN(2) == 0 {
			from = is
		}
		if number, ok := from[name]; ok {
			names[name] = number
		}
	}
	return names
}

func survivingData(was, is []byte, how crash, rng *rand.Rand) []byte {
	if bytes.Equal(was, is) {
		return is
	}
	data := make([]byte, len(is))
	copy(data, was)
	var changed []int
	for i := range is {
		if data[i] != is[i] {
			changed = append(changed, i)
		}
	}
	if how == tornPrefix && len(changed) > 0 {
		cut := changed[rng.IntN(len(changed))]
		copy(data, is[:cut])
		return data[:max(cut, min(len(was), len(is)))] // as on a full disk
	}
	for at := 0; at < len(is); at += sectorBytes {
		if rng.IntN(3) > 0 {
			copy(data[at:], is[at:min(at+sectorBytes, len(is))])
		}
	}
	if len(was) < len(is) && rng.IntN(4) == 0 {
		return data[:len(was)]
	}
	return data
}

// write creates the files below a path, and returns the inode number of each.
func (t fileTree) write(path string) (map[string]int, error) {
	numbers := make(map[string]int)
	var write func(path string, number int) error
	write = func(path string, number int) error {
		numbers[path] = number
		if t[number].names == nil {
			return os.WriteFile(path, t[number].data, 0o600)
		}
		err := os.Mkdir(path, 0o700)
		for name, child := range t[number].names {
			if err == nil {
				err = write(filepath.Join(path, name), child)
			}
		}
		return err
	}
	return numbers, write(path, 0)
}
