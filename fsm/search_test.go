package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const ownJobs = 100

// amongOthers returns a machine with ownJobs jobs of the user wiki_zoe in the queue wiki_pages. They
// are older than all the other jobs, or spread among them.
func amongOthers(tb testing.TB, others int, spread bool) *fsm.Machine {
	tb.Helper()
	l := newLoaded(tb, 0, 1000, 0)
	own := func() {
		job := &logv1.NewJob{Kind: "k", Queue: "wiki_pages", User: "wiki_zoe"}
		l.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}})
	}
	for i := 0; i < ownJobs && !spread; i++ {
		own()
	}
	for range ownJobs {
		if spread {
			own()
		}
		for left := others / ownJobs; left > 0; left -= 1000 {
			l.apply(l.enqueueCommand(min(left, 1000)))
		}
	}
	return l.m
}

func inWiki(queue, _, _ string) bool { return strings.HasPrefix(queue, "wiki_") }

var ownLists = []struct {
	name string
	f    fsm.JobFilter
}{
	{"queue", fsm.JobFilter{Queue: "wiki_pages"}},
	{"user", fsm.JobFilter{User: "wiki_zoe"}},
	{"prefix", fsm.JobFilter{Visible: inWiki, Within: fsm.Within{QueuePrefix: "wiki_"}}},
	{"queues", fsm.JobFilter{Kind: "k", Visible: inWiki, Within: fsm.Within{Queues: []string{"none", "wiki_pages"}}}},
	{"users", fsm.JobFilter{Kind: "k", Visible: inWiki, Within: fsm.Within{Users: []string{"wiki_zoe"}}}},
}

func TestListsReadOnlyTheirQueuesAndUsers(t *testing.T) {
	for _, spread := range []bool{false, true} {
		m := amongOthers(t, 40_000, spread)
		for _, list := range ownLists {
			insight := m.Insight()
			list.f.Limit = 1000
			// The index keeps short hashes, so it can also find a few jobs of another user.
			if page := insight.Search(list.f); len(page.Jobs) != ownJobs || page.Next != 0 || insight.Looks() > 2*ownJobs {
				t.Errorf("by %s, spread %t: %d jobs, next %d, after reading %d", list.name, spread, len(page.Jobs), page.Next, insight.Looks())
			}
		}
		hidden := fsm.JobFilter{User: "user7", Visible: inWiki, Limit: 1, MaxLooked: 1}
		if page := m.Insight().Search(hidden); page.Next != 0 {
			t.Errorf("the search reveals that job %d belongs to a hidden user", page.Next)
		}
	}
}

func TestPaceStopsAScan(t *testing.T) {
	m := amongOthers(t, 20_000, false)
	for name, scan := range map[string]func(*fsm.Insight){
		"search": func(i *fsm.Insight) { i.Search(fsm.JobFilter{Kind: "none", Limit: 1}) },
		"hidden": func(i *fsm.Insight) { i.Search(fsm.JobFilter{Queue: "default", Visible: inWiki, Limit: 1}) },
		"count":  func(i *fsm.Insight) { i.Count(fsm.JobFilter{}) },
		"usage":  func(i *fsm.Insight) { i.Usage(1) },
	} {
		insight, calls := m.Insight(), 0
		insight.Pace(func() bool { calls++; return calls < 2 })
		if scan(insight); calls != 2 || insight.Looks() > 5000 {
			t.Errorf("%s: %d calls, %d jobs read", name, calls, insight.Looks())
		}
	}
}

func TestHurriedPagesMissNothing(t *testing.T) {
	insight := amongOthers(t, 20_000, true).Insight()
	f := fsm.JobFilter{Kind: "k", Limit: 1000, Hurry: func() bool { return true }}
	jobs, pages := 0, 0
	for ; pages == 0 || f.Before != 0; pages++ {
		page := insight.Search(f)
		jobs, f.Before = jobs+len(page.Jobs), page.Next
	}
	if jobs != ownJobs || pages < 5 || pages > 20 {
		t.Errorf("%d jobs in %d pages", jobs, pages)
	}
}

// BenchmarkOwnList lists 100 jobs alone, behind 1,000,000 others, and spread among those.
func BenchmarkOwnList(b *testing.B) {
	for _, c := range []struct {
		others int
		spread bool
	}{{0, false}, {1_000_000, false}, {1_000_000, true}} {
		b.Run(fmt.Sprintf("others=%d/spread=%t", c.others, c.spread), func(b *testing.B) {
			m := amongOthers(b, c.others, c.spread)
			for _, list := range ownLists[:3] {
				b.Run(list.name, func(b *testing.B) {
					list.f.Limit = ownJobs
					for b.Loop() {
						if page := m.Insight().Search(list.f); len(page.Jobs) != ownJobs {
							b.Fatalf("%d jobs", len(page.Jobs))
						}
					}
				})
			}
		})
	}
}
