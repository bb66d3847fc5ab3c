package convert

import (
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const goodTraceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

func TestInvalidTraceparentIsDropped(t *testing.T) {
	t.Parallel()
	later := "01" + goodTraceparent[2:] + "-more"
	for given, want := range map[string]string{
		goodTraceparent: goodTraceparent, " " + goodTraceparent + "\r\n": goodTraceparent, later: later,
		"": "", "nonsense": "", strings.ToUpper(goodTraceparent): "", goodTraceparent + "-more": "", "ff" + goodTraceparent[2:]: "",
		later + "\x00": "", later + strings.Repeat("x", fsm.MaxTraceBytes): "",
		"00-00000000000000000000000000000000-00f067aa0ba902b7-01": "", "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01": "",
	} {
		got := traceContextFrom(&v1.TraceContext{Traceparent: given, Tracestate: "a=b"})
		if got.GetTraceparent() != want || (got == nil) != (want == "") {
			t.Errorf("%q became %v", given, got)
		}
	}
}

func TestTracestateKeepsWholeValidEntries(t *testing.T) {
	t.Parallel()
	full := "a=" + strings.Repeat("x", fsm.MaxTraceBytes-len("a=,b=1")) + ",b=1"
	for given, want := range map[string]string{
		"a=1, t@v=x y ,,b=2": "a=1,t@v=x y,b=2", "A=1,b,c=,d=é,e=\x1b,f=1=2,g=1": "g=1", full: full, full + "2,c=3": full[:len(full)-3] + "c=3",
		strings.Repeat("a=1,", 40): strings.Repeat("a=1,", 31) + "a=1",
	} {
		if got := keptTracestate(given); got != want {
			t.Errorf("%q became %q", given, got)
		}
	}
}
