package fairlane

import (
	"sync"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// attachments are the values of options that have no field in a job's message.
//
// An EnqueueOption can reach only that message. Such an option therefore leaves a mark in it, and
// the options of a marked job are applied again, to a message that is registered in collectors.
// Other jobs pay one comparison.
type attachments struct {
	callback *NewJob
	batch    *Batch // only if it is being filled by Client.Batch and can be filled twice
}

var (
	// attachmentMark is recognized by its address.
	attachmentMark = new(bool)
	collectors     sync.Map // *newJobMessage to *attachments, during takeAttachments
)

func attach(m *newJobMessage, set func(*attachments)) {
	if into, ok := collectors.Load(m); ok {
		set(into.(*attachments))
	}
	optionsOf(m).Callback = attachmentMark
}

// takeAttachments returns the attachments of a job whose options were applied to m, and removes
// their mark from m.
func (j NewJob) takeAttachments(m *newJobMessage) attachments {
	if m.GetOptions() == nil || m.Options.Callback != attachmentMark {
		return attachments{}
	}
	if m.Options.Callback = nil; proto.Size(m.Options) == 0 {
		m.Options = nil
	}
	collector, found := &newJobMessage{}, &attachments{}
	collectors.Store(collector, found)
	defer collectors.Delete(collector)
	applyOptions(collector, j.Options)
	return *found
}

// inspect returns the job's options as a message without a payload, and its attachments.
func (j NewJob) inspect() (*newJobMessage, attachments) {
	m := &newJobMessage{}
	applyOptions(m, j.Options)
	return m, j.takeAttachments(m)
}

func optionsOf(m *newJobMessage) *fairlanev1.JobOptions {
	if m.Options == nil {
		m.Options = &fairlanev1.JobOptions{}
	}
	return m.Options
}
