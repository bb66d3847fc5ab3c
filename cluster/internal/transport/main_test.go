package transport

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/leak"
)

func TestMain(m *testing.M) { leak.VerifyTestMain(m) }
