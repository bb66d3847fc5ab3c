package raftstore

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/leak"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.FlagDefault("sweep.faults", 30, 300)
	leak.VerifyTestMain(m)
}
