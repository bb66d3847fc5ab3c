// Package compat keeps clients from sending an option to a cluster that would silently ignore it.
// Nodes of format version 7 and below drop the fields that they do not know.
package compat

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Version is the first format version whose nodes reject an option that they do not know.
const Version = 8

// The numbers of the first fields that came with Version.
const (
	firstQueueSetting   = 7
	firstClusterSetting = 17
)

// NewOption returns the name of a field that is set in m and that an older cluster would ignore,
// or "" if there is none. m is a JobOptions, QueueSettings or Settings.
func NewOption(m proto.Message) string {
	var first protoreflect.FieldNumber
	switch m := m.(type) {
	case *v1.QueueSettings:
		if m.GetMode() == v1.QueueMode_QUEUE_MODE_SHARE {
			return "mode share"
		}
		first = firstQueueSetting
	case *v1.Settings:
		if m.GetDefaultMode() == v1.QueueMode_QUEUE_MODE_SHARE {
			return "default_mode share"
		}
		first = firstClusterSetting
	}
	in := m.ProtoReflect()
	fields := in.Descriptor().Fields()
	for i := range fields.Len() {
		switch field := fields.Get(i); {
		case field.Number() < first || !in.Has(field):
		case field.Name() != "options":
			return string(field.Name())
		default:
			if name := NewOption(in.Get(field).Message().Interface()); name != "" {
				return name
			}
		}
	}
	return ""
}

// NewFilter returns the name of a field that is set in f and that an older node does not know, or
// "" if there is none.
func NewFilter(f *v1.JobFilter) string {
	switch {
	case len(f.GetIds()) > 0:
		return "ids"
	case f.GetIdempotencyKey() != "":
		return "idempotency_key"
	case f.GetErrorContains() != "":
		return "error_contains"
	case f.GetRetrying():
		return "retrying"
	case f.GetBatch() != 0:
		return "batch"
	}
	return ""
}

// A cluster that has just started reports its format version only after its nodes have.
const (
	formingTries = 25
	formingPause = 200 * time.Millisecond
)

// Supported reports whether the cluster is at Version or later. The error is that of status or ctx.
func Supported(ctx context.Context, status func() (*v1.StatusResponse, error)) (bool, error) {
	return reaches(ctx, Version, status)
}

func reaches(ctx context.Context, version uint32, status func() (*v1.StatusResponse, error)) (bool, error) {
	for try := 1; ; try++ {
		s, err := status()
		if err != nil || s.GetClusterRules() >= version || s.GetRules() < version || try == formingTries {
			return s.GetClusterRules() >= version, err
		}
		select {
		case <-time.After(formingPause):
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

// TooOld is the message for a feature that the cluster does not support.
func TooOld(feature string) string { return tooOld(feature, Version) }

func tooOld(feature string, version uint32) string {
	return fmt.Sprintf("%s requires format version %d, but a node of the cluster runs an older release. Nothing was changed. "+
		"Upgrade every node. fairlane cluster status shows the format version of each node.", feature, version)
}

// AddLimitTooOld is the message for a node that does not know JobUpdate.add_limit.
const AddLimitTooOld = "adding a limit to a job requires format version 9, but a node of the cluster runs an older release. Nothing was changed. " +
	"Upgrade every node. fairlane cluster status shows the format version of each node."

// AllowPauseTooOld is the message for a node that does not know Key.allow_pause.
var AllowPauseTooOld = tooOld("allow_pause on an API key", 9)

// AllowChildrenTooOld is the message for a node that does not know Key.allow_children.
var AllowChildrenTooOld = tooOld("allow_children on an API key", 10)

// RejectsUpdate reports whether the metadata of an error say that a node does not know a field of a JobUpdate.
func RejectsUpdate(metadata map[string]string) bool {
	return metadata["field"] == "update" && metadata["value"] == "using a field that this node does not support"
}
