package events

import (
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

func TestOneTeamsWatchesSlowNoOthers(t *testing.T) {
	f := New(Config{}, Position{Epoch: 1})
	var many *Watch
	for range 40_000 {
		many = watch(t, f, Topic{Job: 1, Owner: "video_"}, WatchJobs)
	}
	few := watch(t, f, Topic{Job: 2, Owner: "shop_"}, WatchJobs)
	if few.gap() != 0 || many.gap() < 2*time.Second {
		t.Errorf("one watch waits %v, and each of 40,000 waits %v", few.gap(), many.gap())
	}
	if few.Stop(); len(f.kinds[WatchJobs].byOwner) != 1 {
		t.Error("an owner without watches is kept")
	}
}

func TestWatchOfAPrefix(t *testing.T) {
	f, index := New(Config{KeepEvents: 800}, Position{Epoch: 1}), uint64(0)
	shop := watch(t, f, Topic{Prefix: "shop_"}, WatchEvents)
	wakes := func(e fsm.Event) bool {
		index++
		f.Publish(&fsm.Outcome{Epoch: 1, Index: index, Events: []fsm.Event{e}})
		f.dispatchRound()
		select {
		case <-shop.changed:
			return true
		default:
			return false
		}
	}
	for _, e := range []fsm.Event{{Queue: "shop_"}, {Queue: "shop_orders"}, {Schedule: "shop_nightly"}, {Worker: "shop_1"}, {Kind: fsm.SettingsChanged}} {
		if !wakes(e) {
			t.Errorf("%+v does not wake the watch", e)
		}
	}
	woken := 0
	for range 800 {
		if wakes(fsm.Event{Queue: "shopping", Worker: "shop_1"}) {
			woken++
		}
	}
	if woken != 8 {
		t.Errorf("a ring full of foreign events woke the watch %d times", woken)
	}
	if shop.Stop(); len(f.prefixes) != 0 {
		t.Error("a stopped watch is kept")
	}
}
