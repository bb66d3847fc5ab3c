package main

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"
)

func TestLongestGap(t *testing.T) {
	acks := []oneStart{{at: 0}, {at: 500}, {at: 510}, {at: 560}, {at: 570}, {at: 900}}
	for w, want := range map[window]time.Duration{{500, 570}: 50, {515, 520}: 50, {560, 570}: 10, {499, 570}: 500, {500, 571}: 330} {
		if got := longestGap(acks, w); got != want {
			t.Errorf("%v: %d, want %d", w, got, want)
		}
	}
}

func TestSlowestStart(t *testing.T) {
	// The job that was due at 90 waited through the fault at 100, and later ran a second time.
	starts := []oneStart{{due: 0, at: 80}, {due: 110, at: 130}, {due: 90, at: 140}, {due: 90, at: 400}, {due: 300, at: 900}}
	if got := slowestStart(starts, window{100, 200}); got != 50 {
		t.Errorf("%d, want 50", got)
	}
}

// stored is a cluster that has the jobs with these IDs.
type stored struct {
	replicated
	ids []time.Duration
}

func (s stored) read(_ context.Context, found func(time.Duration)) error {
	for _, id := range s.ids {
		found(id)
	}
	return nil
}

func TestLostJobFails(t *testing.T) {
	p := &probe{stop: func() {}, acked: []oneStart{{due: 1}, {due: 2}}}
	if jobs, err := p.verify(t.Context(), stored{ids: []time.Duration{3, 2, 1}}); jobs != 2 || err != nil {
		t.Errorf("with an unacknowledged job: %d jobs, %v", jobs, err)
	}
	if _, err := p.verify(t.Context(), stored{ids: []time.Duration{1, 1, 3}}); err == nil || !strings.Contains(err.Error(), "1 of 2 acknowledged jobs are lost") {
		t.Errorf("with a lost job: %v", err)
	}
}

func TestFailoverFlags(t *testing.T) {
	for _, wrong := range [][]string{{"--kills", "0"}, {"--away", "0s"}, {"--busy", "-1s"}, {"--trials", "("}, {"--trials", "kil"}, {"more"}} {
		if _, err := parseFailover(wrong, &bytes.Buffer{}); err == nil {
			t.Errorf("%q was accepted", wrong)
		}
	}
}

// TestFailoverTrials kills and freezes one real leader each.
func TestFailoverTrials(t *testing.T) {
	var stdout, stderr bytes.Buffer
	args := []string{failoverCommand, "--dir", t.TempDir(), "--fairlane", buildFairlane(t), "--kills", "1", "--trials", "kill-tls|freeze"}
	if err := run(t.Context(), args, &stdout, &stderr); err != nil {
		t.Fatalf("%v\n%s", err, &stderr)
	}
	for _, want := range []string{"| kill-tls | longest gap | this build | 1 |", "| freeze | election | this build | 1 |", "- freeze, this build: none of"} {
		if !strings.Contains(stdout.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &stdout)
		}
	}
}
