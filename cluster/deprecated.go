package cluster

import (
	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/gossip"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/cluster/offline"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// Names of earlier releases, kept so that code that uses them still compiles.

// These types have moved.
//
// Deprecated: Use the types of the same names in package events.
type (
	Event      = events.Event
	Position   = events.Position
	QueueView  = events.QueueView
	ResetError = events.ResetError
	Topic      = events.Topic
	Watch      = events.Watch
	WatchKind  = events.WatchKind
)

// These constants have moved.
//
// Deprecated: Use the constants of the same names in package events.
const (
	WatchEvents = events.WatchEvents
	WatchJobs   = events.WatchJobs
	WatchQueues = events.WatchQueues
)

// These types have moved.
//
// Deprecated: Use the types of the same names in package raftstore.
type (
	DiskConfig       = raftstore.DiskConfig
	DiskStatus       = raftstore.DiskStatus
	LogRecord        = raftstore.LogRecord
	NoEntryError     = raftstore.NoEntryError
	Offline          = raftstore.Offline
	UnconfirmedError = raftstore.UnconfirmedError
	WriteStats       = raftstore.WriteStats
)

// MostLogEntries has moved.
//
// Deprecated: Use [raftstore.MostLogEntries].
const MostLogEntries = raftstore.MostLogEntries

// StoreBolt has moved.
//
// Deprecated: Use [raftstore.Bolt].
const StoreBolt = raftstore.Bolt

// StoreWAL has moved.
//
// Deprecated: Use [raftstore.WAL].
const StoreWAL = raftstore.WAL

// CloneError has moved.
//
// Deprecated: Use [gossip.CloneError].
type CloneError = gossip.CloneError

// GossipConfig has moved.
//
// Deprecated: Use [gossip.Config].
type GossipConfig = gossip.Config

// GossipMember has moved.
//
// Deprecated: Use [gossip.Member].
type GossipMember = gossip.Member

// Recovered has moved.
//
// Deprecated: Use [offline.Recovered].
type Recovered = offline.Recovered

// Survey has moved.
//
// Deprecated: Use [offline.Survey].
type Survey = offline.Survey

// RestartError has moved.
//
// Deprecated: Use [fault.RestartError].
type RestartError = fault.RestartError

// ExitCode has moved.
//
// Deprecated: Use [fault.ExitCode].
func ExitCode(err error) int {
	return fault.ExitCode(err)
}

// ParsePosition has moved.
//
// Deprecated: Use [events.ParsePosition].
func ParsePosition(id string) (Position, error) {
	return events.ParsePosition(id)
}

// OpenOffline has moved.
//
// Deprecated: Use [raftstore.OpenOffline].
func OpenOffline(dir string) (*Offline, error) {
	return raftstore.OpenOffline(dir)
}

// RecoverOffline has moved.
//
// Deprecated: Use [offline.Recover].
func RecoverOffline(dir string, logger hclog.Logger) (Recovered, error) {
	return offline.Recover(dir, logger)
}

// SurveyOffline has moved.
//
// Deprecated: Use [offline.Look].
func SurveyOffline(dir string) (Survey, error) {
	return offline.Look(dir)
}

// ConfigurationMembers has moved.
//
// Deprecated: Use [raftstore.ConfigurationMembers].
func ConfigurationMembers(data []byte) (members []Member, err error) {
	stored, err := raftstore.ConfigurationMembers(data)
	for _, m := range stored {
		members = append(members, Member{ID: m.ID, RaftAddress: m.RaftAddress, Voter: m.Voter})
	}
	return members, err
}

// Newest has moved.
//
// Deprecated: Use Events().Newest.
func (n *Node) Newest() (end Position, restores uint64) { return n.Events().Newest() }

// OldestEvents has moved.
//
// Deprecated: Use Events().Oldest.
func (n *Node) OldestEvents() Position { return n.Events().Oldest() }

// Hello is the first message on a connection between nodes.
//
// Deprecated: The handshake is internal, and no function of this package uses this type.
type Hello transport.Hello

// Self is the node behind a transport.
//
// Deprecated: The handshake is internal, and no function of this package uses this type.
type Self struct {
	ID        string
	ClusterID func() string
	Fresh     func() bool
	Receive   func(Hello) *StrangerError
}
