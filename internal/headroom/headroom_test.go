package headroom

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestEachHolderLeavesATenth(t *testing.T) {
	table := Table{Limit: 1000}
	fill := func(key *logv1.ApiKey) (taken int) {
		for taken < 2*table.Limit && table.Enter(Of(key)) {
			taken++
		}
		return taken
	}
	shop := &logv1.ApiKey{Name: "shop", Prefix: "shop_"}
	for _, step := range []struct {
		key  *logv1.ApiKey
		want int
	}{
		{shop, 900},
		{&logv1.ApiKey{Name: "shop-workers", Prefix: "shop_"}, 0},
		{&logv1.ApiKey{Name: "shop_"}, 90},
		{&logv1.ApiKey{Name: "wiki"}, 9},
	} {
		if got := fill(step.key); got != step.want {
			t.Errorf("%s took %d, want %d", step.key.GetName(), got, step.want)
		}
	}
	for range 900 {
		table.Leave(Of(shop))
	}
	if got := fill(shop); got != 810 || len(table.held) != 3 {
		t.Errorf("after leaving, shop took %d of the 901 that are free, and there are %d holders", got, len(table.held))
	}
	if got := fill(nil); got != 2*table.Limit {
		t.Errorf("callers without a key were refused after %d", got)
	}
}
