package codec

import (
	"bytes"
	"encoding/json"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// markChildPriorities sets has_priority for each child whose JSON names a priority. A decoded NewJob
// cannot distinguish 0 from an omitted priority, which a child inherits. JSON clients cannot always
// send has_priority themselves, because older nodes reject unknown fields.
func markChildPriorities(data []byte, r *v1.EnqueueChildrenRequest) {
	var sent struct {
		Children []struct{ Job struct{ Priority any } }
	}
	if !bytes.Contains(data, []byte(`"priority"`)) || json.Unmarshal(data, &sent) != nil || len(sent.Children) != len(r.Children) {
		return
	}
	for i, child := range sent.Children {
		if child.Job.Priority != nil {
			r.Children[i].HasPriority = true
		}
	}
}
