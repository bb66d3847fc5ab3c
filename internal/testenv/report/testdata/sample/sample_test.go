package sample

import (
	"os"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestPass(t *testing.T)     { t.Log("noise") }
func TestLong(t *testing.T)     { testenv.Long(t) }
func TestMissing(t *testing.T)  { testenv.Program(t, "no-such-program", "install it") }
func TestBareSkip(t *testing.T) { t.Skip("no reason") }
func TestFail(t *testing.T)     { t.Error("the reason") }

func TestExit(t *testing.T) {
	t.Log("last words")
	os.Exit(3)
}
