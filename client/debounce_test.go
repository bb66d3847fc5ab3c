package fairlane_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
)

func TestDroppedOptionsAreLoggedOnce(t *testing.T) {
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c, err := fairlane.Open(fairlane.Config{Endpoints: []string{fairlanetest.Start(t).Endpoint}, Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	debounced := func(option fairlane.EnqueueOption) []fairlane.EnqueueOption {
		return []fairlane.EnqueueOption{fairlane.Unique("k"), fairlane.Debounce(time.Hour), option}
	}
	for range 2 {
		for _, option := range []fairlane.EnqueueOption{fairlane.Priority(5), nil} {
			if _, err := c.Enqueue(t.Context(), "k", nil, debounced(option)...); err != nil {
				t.Fatal(err)
			}
		}
		jobs := []fairlane.NewJob{{Kind: "k", Options: debounced(fairlane.Cost(7))}, {Kind: "k", Options: debounced(nil)}}
		if _, err := c.EnqueueMany(t.Context(), jobs); err != nil {
			t.Fatal(err)
		}
	}
	_ = c.Close() // so that nothing writes to the log
	for _, option := range []string{"priority", "cost"} {
		if strings.Count(log.String(), "waiting job: "+option+".") != 1 {
			t.Errorf("want one warning about %s:\n%s", option, &log)
		}
	}
}
