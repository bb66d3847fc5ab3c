package explain

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Adjustments describes the options of a job that do not have their requested value.
func Adjustments(list []fsm.Adjustment) (out []*v1.Adjustment) {
	for _, a := range list {
		verb, cause := "lowered", a.Cause
		if a.Effective > a.Requested && a.Option != "max_run" { // whose 0 is no limit
			verb = "raised"
		}
		switch {
		case strings.HasSuffix(cause, "_ceiling"):
			cause = "the queue's " + cause
		case cause == "max_cost":
			cause = "the max_cost of a limit"
		case cause == "lease":
			cause = "the lease, which must last three heartbeats"
		case cause == "heartbeat":
			cause = "heartbeat, so that it lasts three heartbeats"
		}
		text := fmt.Sprintf("%s is %s, %s from %s by %s", a.Option, optionText(a.Option, a.Effective), verb, optionText(a.Option, a.Requested), cause)
		out = append(out, &v1.Adjustment{Option: a.Option, Cause: a.Cause, Requested: a.Requested, Effective: a.Effective, Text: text})
	}
	return out
}

// optionText writes a value exactly, so that two different values never look the same.
func optionText(option string, value int64) string {
	switch {
	case option == "max_attempts" || option == "priority" || option == "cost":
		return strconv.FormatInt(value, 10)
	case option == "max_run" && value == 0:
		return "unlimited"
	}
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace((time.Duration(value) * time.Millisecond).String())
}
