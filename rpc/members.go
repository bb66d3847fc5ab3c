package rpc

import (
	"context"
	"errors"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

var removeNode = deposing(checkNodeID, (*server).removeNode, (*peer).RemoveNode)

func checkNodeID[R interface{ GetNodeId() string }](r R) error {
	var f fields
	f.requiredText("node_id", r.GetNodeId(), fsm.MaxTextBytes, "it identifies the node permanently")
	return f.result()
}

func (s *server) removeNode(ctx context.Context, r *v1.RemoveNodeRequest) (*v1.RemoveNodeResponse, error) {
	index, err := s.node.RemoveNode(asOperator(ctx), r.GetNodeId(), r.GetConfigurationIndex())
	return &v1.RemoveNodeResponse{ConfigurationIndex: index}, err
}

func (s *server) promoteNode(ctx context.Context, r *v1.PromoteNodeRequest) (*v1.PromoteNodeResponse, error) {
	index, err := s.node.PromoteNode(asOperator(ctx), r.GetNodeId(), r.GetConfigurationIndex())
	return &v1.PromoteNodeResponse{ConfigurationIndex: index}, err
}

func (s *server) demoteNode(ctx context.Context, r *v1.DemoteNodeRequest) (*v1.DemoteNodeResponse, error) {
	index, err := s.node.DemoteNode(asOperator(ctx), r.GetNodeId(), r.GetConfigurationIndex())
	return &v1.DemoteNodeResponse{ConfigurationIndex: index}, err
}

func checkTransfer(r *v1.TransferLeadershipRequest) error {
	if r.GetNodeId() == "" {
		return nil
	}
	return checkNodeID(r)
}

func (s *server) transferLeadership(ctx context.Context, r *v1.TransferLeadershipRequest) (*v1.TransferLeadershipResponse, error) {
	leader, err := s.node.TransferLeadership(ctx, r.GetNodeId())
	if err == nil && leader != s.node.ID() {
		_ = s.audit(ctx, "transfer_leadership", map[string]string{"node_id": leader}) // it has happened; audit logs a failure
	}
	return &v1.TransferLeadershipResponse{LeaderId: leader}, err
}

// leave has this node removed; it ends once it is.
func (s *server) leave(ctx context.Context, _ *v1.LeaveRequest) (*v1.LeaveResponse, error) {
	s.node.Leaving(true)
	if _, err := removeNode.serve(ctx, s, &v1.RemoveNodeRequest{NodeId: s.node.ID()}); err != nil {
		if reason, _, _ := rpcerr.ReasonOf(err); reason != rpcerr.UnknownOutcome {
			s.node.Leaving(false)
		}
		return nil, err
	}
	s.node.Expelled("it left the cluster")
	return &v1.LeaveResponse{}, nil
}

// memberProblem translates what refused a change of the members; nil: it is something else.
func memberProblem(err error) error {
	var unknown *cluster.UnknownNodeError
	var stale *cluster.ConfigurationError
	var unsafe *cluster.UnsafeChangeError
	var removed *cluster.RemovedError
	var transfer *cluster.TransferError
	switch {
	case errors.As(err, &unknown):
		return rpcerr.New(rpcerr.UnknownNode, "node_id", unknown.ID)
	case errors.As(err, &stale):
		return rpcerr.New(rpcerr.StaleConfiguration, "now", number(stale.Now), "expected", number(stale.Expected))
	case errors.As(err, &unsafe):
		return rpcerr.New(rpcerr.UnsafeChange, "change", unsafe.Change, "node_id", unsafe.ID, "why", unsafe.Why, "todo", unsafe.Todo)
	case errors.As(err, &removed):
		return rpcerr.New(rpcerr.NodeRemoved, "node_id", removed.ID)
	case errors.As(err, &transfer):
		values := []string{"why", transfer.Why}
		if transfer.ID != "" {
			values = append(values, "node_id", transfer.ID)
		}
		return rpcerr.New(rpcerr.TransferFailed, values...)
	}
	return nil
}
