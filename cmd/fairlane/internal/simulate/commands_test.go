package simulate

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The simulator skips a command that it has no case for, so a new one needs a deliberate choice.
func TestEveryCommandIsReplayedOrSkipped(t *testing.T) {
	// The simulator sees only the events of these, if they cause any.
	skipped := strings.Fields(`Register OpenSession Drain DeleteJob DeleteMany SetNode ForgetNode
		NameCluster SetClock Checkpoint PutKey RevokeKey UseKeys Note PutSchedule DeleteSchedule
		PauseSchedule ResumeSchedule TriggerSchedule BackfillSchedule Fire`)
	var source []byte
	for _, path := range []string{"history.go", "observer.go"} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		source = append(source, text...)
	}
	ops := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	for i := range ops.Len() {
		name := string(ops.Get(i).Message().Name())
		handled := regexp.MustCompile(`(Command_|\.Get)` + name + `\b`).Match(source)
		if !handled && !slices.Contains(skipped, name) {
			t.Errorf("%s: handle it in history.go or observer.go, or list it as skipped", name)
		}
	}
}
