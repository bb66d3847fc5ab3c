package rpc

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// The state machine records the operator actions that are commands. This file records the others.

const (
	// maxAuditDetails is the number of details in an entry that a node adds.
	maxAuditDetails = 16
	// maxCallerBytes limits a caller's name. That of a certificate comes from its subject.
	maxCallerBytes = 1024
	// auditTime bounds the wait for an entry.
	auditTime = 10 * time.Second
)

// A duplicate entry is better than a missing one, so the request is repeatable.
var addAuditEntry = onLeader(checkAddAuditEntry, (*server).addAuditEntry, (*peer).AddAuditEntry, always)

func checkAddAuditEntry(r *v1.AddAuditEntryRequest) error {
	var f fields
	f.text("by", r.GetBy(), maxCallerBytes)
	f.requiredText("action", r.GetAction(), fsm.MaxTextBytes, "specify the operation, for example save_snapshot")
	f.atMost("about", len(r.GetAbout()), maxAuditDetails, "details", "")
	for name, value := range r.GetAbout() {
		f.requiredText("about", name, fsm.MaxTextBytes, "give each detail a name")
		f.text("about", value, fsm.MaxTextBytes)
	}
	return f.result()
}

func (s *server) addAuditEntry(ctx context.Context, r *v1.AddAuditEntryRequest) (*v1.AddAuditEntryResponse, error) {
	note := &logv1.Note{Action: r.GetAction()}
	for _, name := range slices.Sorted(maps.Keys(r.GetAbout())) {
		note.About = append(note.About, &logv1.Param{Key: name, Value: r.GetAbout()[name]})
	}
	_, err := s.propose(ctx, &logv1.Command{By: r.GetBy(), Op: &logv1.Command_Note{Note: note}})
	return &v1.AddAuditEntryResponse{}, err
}

// audit records an action of the caller at this node, which need not be the leader. If the leader's
// release or the cluster's format version cannot record it, it is only logged.
func (s *server) audit(ctx context.Context, action string, about map[string]string) error {
	request := &v1.AddAuditEntryRequest{By: callerName(ctx), Action: action, About: about}
	// The caller's context may be that of a forwarded request, which is never forwarded again.
	own, cancel := context.WithTimeout(context.Background(), auditTime)
	defer cancel()
	_, err := addAuditEntry.serve(own, s, request)
	if err == nil {
		return nil
	}
	s.logUnaudited(ctx, action, err)
	switch reason, _, _ := rpcerr.ReasonOf(err); reason {
	case rpcerr.UnknownMethod, rpcerr.ClusterTooOld, rpcerr.ClusterForming:
		return nil
	}
	return err
}

// auditDiagnosis is audit for an action that must also work, without delay, while there is no leader.
func (s *server) auditDiagnosis(ctx context.Context, action string, about map[string]string) {
	if _, _, known := s.lead.Leader(); !known {
		s.logUnaudited(ctx, action, s.notLeader())
		return
	}
	_ = s.audit(ctx, action, about) // it has logged the failure
}

func (s *server) logUnaudited(ctx context.Context, action string, why error) {
	s.log.Warn("could not add an operator action to the audit trail", "action", action, "by", callerName(ctx), "error", why)
}

// callerName is empty for a caller without credentials, and for a node.
func callerName(ctx context.Context) string {
	if c := access.From(ctx); c != nil {
		return c.Name
	}
	return ""
}

// asOperator makes the records of a membership change name the caller.
func asOperator(ctx context.Context) context.Context { return cluster.OnBehalfOf(ctx, callerName(ctx)) }
