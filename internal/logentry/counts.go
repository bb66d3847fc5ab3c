package logentry

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Counts holds a number for each name.
type Counts map[string]int

// AddCommands counts the commands of a batch by their names in the log format, such as "enqueue".
func (c Counts) AddCommands(batch *logv1.Batch) {
	for _, command := range batch.GetCommands() {
		message, name := command.ProtoReflect(), "unknown"
		if field := message.WhichOneof(message.Descriptor().Oneofs().ByName("op")); field != nil {
			name = string(field.Name())
		}
		c[name]++
	}
}

// String returns a list such as "2 claim, 1 enqueue", sorted by name, or "none".
func (c Counts) String() string {
	if len(c) == 0 {
		return "none"
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprintf("%d %s", c[name], name))
	}
	return strings.Join(parts, ", ")
}
