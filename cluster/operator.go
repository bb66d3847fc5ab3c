package cluster

import (
	"context"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

type operatorKey struct{}

// OnBehalfOf returns a context with which RemoveNode, PromoteNode and DemoteNode name a caller in
// the audit trail. by is as in Command.by.
func OnBehalfOf(ctx context.Context, by string) context.Context {
	return context.WithValue(ctx, operatorKey{}, by)
}

// signed adds the caller of OnBehalfOf to a command, if the cluster's format version has names.
func (n *Node) signed(ctx context.Context, command *logv1.Command) *logv1.Command {
	if n.HasKeys() {
		command.By, _ = ctx.Value(operatorKey{}).(string)
	}
	return command
}

// recordPromotion adds an operator's promotion of a node to the audit trail.
func (n *Node) recordPromotion(ctx context.Context, id string) error {
	if !n.HasKeys() {
		return nil
	}
	note := &logv1.Note{Action: "promote_node", About: []*logv1.Param{{Key: "node_id", Value: id}}}
	_, err := n.Propose(ctx, n.signed(ctx, &logv1.Command{Op: &logv1.Command_Note{Note: note}}))
	return err
}

// outlasting returns a context for a change that is recorded even if its operator disconnects. It
// ends with this node's leadership instead.
func (n *Node) outlasting(ctx context.Context) context.Context {
	by, isOperator := ctx.Value(operatorKey{}).(string)
	l := n.leading.Load()
	if !isOperator || l == nil {
		return ctx
	}
	return OnBehalfOf(l.ctx, by)
}
