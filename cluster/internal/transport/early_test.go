package transport

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// early is how long an election without Raft's timers may take in virtual time.
const early = 2 * witnessGrace

func TestDeadLeaderIsReplacedAtOnce(t *testing.T) {
	for _, n := range []int{3, 4, 5, 7} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d nodes, immediate restart %v", n, restart), func(t *testing.T) {
				inGroup(t, n, func(g *group) {
					for range 10 {
						dead := g.leader()
						term := dead.CurrentTerm()
						if g.kill(dead); restart {
							g.start(dead)
						}
						next := g.commitWithin(early)
						if next.CurrentTerm() != term+1 || !next.wire.FoundGone(term) {
							g.t.Fatalf("term %d follows term %d; found gone: %v", next.CurrentTerm(), term, next.wire.FoundGone(term))
						}
						if !restart {
							g.start(dead)
						}
						time.Sleep(earlyInterval)
					}
				})
			})
		}
	}
}

// Each follower in turn has an entry that the other lacks, and is the only one that can win.
func TestNewestLogWinsAtOnce(t *testing.T) {
	for i := range 2 {
		inGroup(t, 3, func(g *group) {
			leader, ahead, behind := g.leader(), g.followers()[i], g.followers()[1-i]
			ahead.ineligible.Store(true)
			g.fail(leader, behind, syscall.ETIMEDOUT)
			g.commitWithin(early)
			g.kill(leader)
			if next := g.commitWithin(early); next != ahead {
				g.t.Errorf("%s leads, want %s", next.name, ahead.name)
			}
		})
	}
}

func TestEligibleCandidateIsPreferred(t *testing.T) {
	for i := range 4 {
		inGroup(t, 5, func(g *group) {
			followers := g.followers()
			for j, m := range followers {
				m.ineligible.Store(j != i)
			}
			g.kill(g.leader())
			if next := g.commitWithin(early); next != followers[i] {
				g.t.Errorf("%s leads, want %s", next.name, followers[i].name)
			}
		})
	}
}

func TestPickedCandidateCanWin(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		reports, quorum := make([]report, 1+random.IntN(6)), 2+random.IntN(3)
		for i := range reports {
			reports[i] = report{Log: logEnd{random.Uint64N(2), random.Uint64N(3)}, Eligible: random.IntN(2) == 0, id: raft.ServerID(fmt.Sprint(i))}
		}
		canWin := func(candidate report) bool {
			return len(slices.DeleteFunc(slices.Clone(reports), func(r report) bool { return r.Log.compare(candidate.Log) > 0 })) >= quorum
		}
		id := pickCandidate(slices.Clone(reports), quorum)
		if (id == "") != (len(reports) < quorum) {
			t.Fatalf("picked %q from %+v with quorum %d", id, reports, quorum)
		}
		if id == "" {
			continue
		}
		picked := reports[slices.IndexFunc(reports, func(r report) bool { return r.id == id })]
		if !canWin(picked) || picked.Eligible != slices.ContainsFunc(reports, func(r report) bool { return r.Eligible && canWin(r) }) {
			t.Fatalf("picked %+v from %+v with quorum %d", picked, reports, quorum)
		}
		random.Shuffle(len(reports), func(i, j int) { reports[i], reports[j] = reports[j], reports[i] })
		if other := pickCandidate(reports, quorum); other != id {
			t.Fatalf("two voters picked %s and %s from %+v", id, other, reports)
		}
	}
}

// A false alarm is a follower whose connections from the leader break while a firewall rejects its own.
func TestFalseAlarmsKeepTheLeader(t *testing.T) {
	for _, c := range []struct{ nodes, broken, rejected, alarms int }{{3, 1, 1, 1000}, {3, 2, 0, 20}, {3, 2, 1, 20}, {5, 2, 2, 20}, {5, 4, 2, 20}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inGroup(t, c.nodes, func(g *group) {
				leader, followers := g.leader(), g.followers()
				term := leader.CurrentTerm()
				for _, m := range followers[:c.rejected] {
					g.fail(m, leader, syscall.ECONNREFUSED)
				}
				for range c.alarms {
					began := time.Now()
					for _, m := range followers[:c.broken] {
						g.fail(leader, m, syscall.ECONNRESET)
					}
					time.Sleep(early)
					for i, m := range followers {
						m.wire.early.mu.Lock()
						alarmed := !m.wire.early.found.Before(began)
						m.wire.early.mu.Unlock()
						if alarmed != (i < c.rejected) {
							g.t.Fatalf("follower %d is alarmed: %v", i, alarmed)
						}
						if i < c.broken {
							g.fail(leader, m, nil)
						}
					}
					time.Sleep(electionTimeout)
					g.stillLeads(leader, term)
				}
			})
		})
	}
}

func TestMistakenMajorityCostsOneElection(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, followers := g.leader(), g.followers()
		term := leader.CurrentTerm()
		for _, m := range followers {
			g.fail(m, leader, syscall.ECONNREFUSED)
			g.fail(leader, m, syscall.ECONNRESET)
		}
		time.Sleep(early)
		stale := leader.Apply([]byte("y"), 0)
		if next := g.commitWithin(early); next.CurrentTerm() != term+1 {
			g.t.Errorf("term %d follows term %d", next.CurrentTerm(), term)
		}
		if stale.Error() == nil {
			g.t.Error("the deposed leader committed a write")
		}
	})
}

func TestTimersDecideWithoutTheSignal(t *testing.T) {
	for name, probe := range map[string]func(g *group, leader *member, followers []*member){
		"a proxy accepts and hangs up": func(g *group, leader *member, followers []*member) {
			g.fail(followers[0], leader, io.EOF)
			g.fail(followers[1], leader, io.EOF)
		},
		"the address has vanished for one follower": func(g *group, leader *member, followers []*member) {
			g.fail(followers[0], leader, syscall.EHOSTUNREACH)
		},
		"a follower has no witness service": func(_ *group, _ *member, followers []*member) {
			followers[0].wire.port.witness.Close()
			followers[0].ineligible.Store(true) // It would otherwise stand with the other's support.
		},
	} {
		t.Run(name, func(t *testing.T) {
			inGroup(t, 3, func(g *group) {
				leader := g.leader()
				probe(g, leader, g.followers())
				g.kill(leader)
				if time.Sleep(electionTimeout / 2); g.leader() != nil {
					g.t.Error("there was an early election")
				}
				g.commitWithin(20 * electionTimeout)
			})
		})
	}
}

func TestEarlyElectionsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e earlyElections
		supported := 0
		for term := range uint64(1000) {
			if e.support(term + 1) {
				if supported++; !e.support(term + 1) {
					t.Fatal("a second question about one term was refused")
				}
			}
			time.Sleep(10 * time.Millisecond)
		}
		if want := earlyBurst + 9; supported != want {
			t.Errorf("%d early elections in just under 10 s, want %d", supported, want)
		}
	})
}
