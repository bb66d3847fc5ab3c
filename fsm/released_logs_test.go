package fsm_test

import (
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/replaylog"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// releasedFormats has the newest format version of each release whose logs are in
// testdata/released.
var releasedFormats = map[string]uint32{"246fb86": 8, "825fa3e3": 9}

// TestReleasedLogs replays logs that releases applied, and expects the same results, events and
// state after every entry. A failure means that an upgraded node would diverge from the others, so
// the logs are never regenerated: see docs/extending.md#change-stored-data.
func TestReleasedLogs(t *testing.T) {
	t.Parallel()
	for release := range releasedFormats {
		paths, _ := filepath.Glob(filepath.Join("testdata", "released", release, "*.gz"))
		if len(paths) == 0 {
			t.Errorf("release %s has no logs", release)
		}
		for _, path := range paths {
			t.Run(release+"/"+strings.TrimSuffix(filepath.Base(path), ".gz"), func(t *testing.T) {
				t.Parallel()
				replayReleasedLog(t, path)
			})
		}
	}
}

// replayReleasedLog feeds a log to a leader, and to a follower that is restored from its snapshot
// at intervals and whenever an entry has used up a work budget.
func replayReleasedLog(t *testing.T, path string) {
	entries, err := replaylog.Read(path)
	if err != nil {
		t.Fatal(err)
	}
	leader, follower := fsm.New(), fsm.New()
	for i, entry := range entries {
		index, batch := uint64(i+1), &logv1.Batch{}
		expect := func(role string, m *fsm.Machine, out fsm.Outcome) {
			if got, err := replaylog.DigestsOf(m, &out); err != nil {
				t.Fatal(err)
			} else if got != entry.Digests {
				t.Fatalf("entry %d has another effect on the %s than in the release\n"+
					"same results: %t, same events: %t, same state: %t\n%.500s",
					index, role, got.Results == entry.Results, got.Events == entry.Events, got.State == entry.State, batch)
			}
		}
		if err := proto.Unmarshal(entry.Batch, batch); err != nil {
			t.Fatal(err)
		}
		read, err := new(fsm.BatchReader).Read(entry.Batch)
		if err != nil {
			t.Fatal(err)
		}
		out := leader.Apply(index, batch)
		expect("leader", leader, out)
		expect("follower", follower, follower.Follow(index, read))
		if i < len(entries)-1 && (out.More || i%8 == 3) {
			if follower, err = restored(follower); err != nil {
				t.Fatalf("restore after entry %d: %v", index, err)
			}
		}
	}
}
