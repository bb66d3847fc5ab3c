package fsm_test

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestMain(m *testing.M) {
	if testenv.Race { // Histories run on one goroutine, where the detector finds nothing.
		testenv.FlagDefault("histories", 10, 10)
	} else {
		testenv.FlagDefault("histories", 30, 300)
	}
	m.Run()
}
