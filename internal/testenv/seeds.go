package testenv

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

// failedSeeds lists, by the name of a top-level test, the seeds that once found a fault. Add a
// seed here when it fails in the soak, so that CI runs it from then on.
var failedSeeds = map[string][]uint64{
	"TestRandomHistories": {4936059951932590145}, // in package simulate: no worker named "u" registers

	// In package fsm: a user waits beside an idle limit; a user's own warm or limited jobs
	// overtake their oldest; a rate is closed at each of a user's turns.
	// In 41849183, a user's small warm jobs spend the turns of her GPU job.
	"TestPromises": {119, 1404, 231, 687, 68, 46001779, 41849183},
	// The end of a full lane's oldest claim opens a scarce limit (the first three) or lifts a hold (3414).
	// In 4594 a success makes another worker back off, and in 108639639 a new worker starts a hold.
	// In 255 and 684, a lane holds its slot for a rate.
	"TestOrderIsTrue": {108632298, 108637050, 9969, 3414, 4594, 108639639, 255, 684},
	// A byte quota shortens an error; a claim starts a hold; a bulk retry lists a refused job twice.
	"TestNaive": {36200115, 36201030, 700307},
	// Follow-ups fall behind: 361, 450 and 1005 lose a callback's copy, and 609 and 794 start a job
	// early. In 779, a batch returns without a cancelled member whose tree runs again.
	"TestPipelinePromises": {361, 450, 609, 779, 794, 1005},
	// A child is retried while follow-ups fall behind, and its parent's outer batch must not end.
	// In 428405401, a parent waits for a quota. In 7005049, a repair reaches a member before its batch.
	"TestResumablePipelinePromises": {1574, 428405401, 7005049},
	"TestAimedHistories":            {428405627},            // a member is retried before its deleted batch has released it
	"TestReopenRandom":              {152948587, 892401657}, // a retry waits for the claim of its former run; a superseded job runs
	"TestTwins":                     {892401637},            // a replaced job holds a unique key
	"TestWhyOfOthers":               {112909137},            // a running job's next step waits for a rate

	// In package cluster.
	"TestPayloadCorruptionSweep":    {152948525}, // 400 payloads fit in memory
	"TestNoJobWaitsForAParkedClaim": {610355252}, // a retry stops waiting for another worker between two reviews

	// In package raftstore.
	"TestMissingSegments":                 {680948332}, // the snapshot covers two segments
	"TestCorruptionAfterTheStart":         {2},         // the log starts right after the snapshot
	"TestCorruptSegmentBeforeTheSnapshot": {92},        // the workload leaves only two segments
}

// Seeds returns count consecutive seeds for a randomized test. They start at the environment
// variable SEED, which the soak draws. Without it they start at 1, after the test's failedSeeds.
func Seeds(t testing.TB, count int) (seeds []uint64) {
	t.Helper()
	first, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if os.Getenv("SEED") == "" {
		name, _, _ := strings.Cut(t.Name(), "/")
		first, seeds = 1, append(seeds, failedSeeds[name]...)
	} else if err != nil {
		t.Fatalf("SEED must be a whole number: %v", err)
	}
	t.Logf("%d seeds from %d; to start at seed N, set SEED=N", count, first)
	for i := range uint64(count) {
		seeds = append(seeds, first+i)
	}
	return seeds
}

// Seed returns the first of Seeds, for a test that is too slow to run more than one.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := Seeds(t, 1)[0]
	t.Logf("seed %d", seed)
	return seed
}
