package repocheck

import (
	"regexp"
	"strings"
	"testing"
)

// TestRaftVersions fails when a Raft library is no longer the version whose faults are worked around.
func TestRaftVersions(t *testing.T) {
	const list = "cluster/raftstore/doc.go"
	files := documents(t)
	_, workarounds, _ := strings.Cut(files[list], "// # Known issues")
	for _, library := range []string{"raft", "raft-wal"} {
		checked := regexp.MustCompile(`Known issues of (?:hashicorp/)?` + library + ` (v\S+)`).FindStringSubmatch(files[list])
		if checked == nil {
			t.Fatalf("%s names no version of %s", list, library)
		}
		for _, module := range []string{"go.mod", "bench/go.mod"} {
			used := regexp.MustCompile(`(?m)hashicorp/`+library+` .*$`).FindAllString(files[module], -1) // with any replacement
			if len(used) != 1 || used[0] != "hashicorp/"+library+" "+checked[1] {
				t.Fatalf("%s has %q, but the workarounds were checked against %s. Recheck each one, then change the version in %s:\nKnown issues%s",
					module, used, checked[1], list, workarounds)
			}
		}
	}
}
