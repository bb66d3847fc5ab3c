package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// nameCluster gives the cluster its identity, once. The same one again changes nothing: two leaders may have sent it.
func (m *machine) nameCluster(n *logv1.NameCluster, res *logv1.Result) {
	reserve := int64(n.GetReservePercent())
	res.Refusal = firstOf(checkIdentity(n.GetId(), n.GetName()), checkAuth(n.GetAuth()), within("reserve_percent", &reserve, 0, MaxReservePercent))
	if res.Refusal != nil {
		return
	}
	switch {
	case m.clusterID == "":
		m.clusterID, m.clusterName = n.GetId(), n.GetName()
		if n.GetAuth() != 0 && m.settings.Auth == nil {
			m.settings = proto.CloneOf(m.settings)
			m.settings.Auth, m.batch.out.KeysChanged = n.GetAuth().Enum(), true
		}
		if n.GetCertificatesNeedKey() && m.settings.CertificatesNeedKey == nil {
			m.settings = proto.CloneOf(m.settings)
			m.settings.CertificatesNeedKey, m.batch.out.KeysChanged = proto.Bool(true), true
		}
		if reserve != 0 && m.settings.ReservePercent == nil {
			m.settings = proto.CloneOf(m.settings)
			m.settings.ReservePercent = proto.Int32(n.GetReservePercent())
		}
		m.event(Event{Kind: SettingsChanged})
	case n.GetId() != m.clusterID:
		res.Refusal = invalid("id", n.GetId(), m.clusterID)
	case n.GetName() != m.clusterName:
		res.Refusal = invalid("name", n.GetName(), m.clusterName)
	}
}

func checkIdentity(id, name string) *logv1.Refusal {
	return firstOf(checkText("id", id, 1, mostName), checkText("name", name, 1, mostName))
}

func (m *machine) setNode(n *logv1.SetNode, res *logv1.Result) {
	if res.Refusal = checkNode(n); res.Refusal != nil {
		return
	}
	if m.Removed(n.GetId()) {
		res.Refusal = refuse(logv1.Reason_REASON_NODE_REMOVED, "node_id", n.GetId())
		return
	}
	if !has(m.nodes, n.GetId()) {
		if res.Refusal = full("nodes", int64(m.nodes.Len()), mostNodes); res.Refusal != nil {
			return
		}
	}
	if old, _ := m.nodes.Get(n.GetId()); n.GetDemoted() && !old.GetDemoted() {
		m.record("demote_node", "node_id", n.GetId())
	} else if old.GetDemoted() && !n.GetDemoted() {
		m.record("promote_node", "node_id", n.GetId())
	}
	m.nodes.Set(n.GetId(), n)
	m.event(Event{Kind: NodeChanged})
}

func checkNode(n *logv1.SetNode) *logv1.Refusal {
	return firstOf(checkText("id", n.GetId(), 1, mostName), checkText("raft_address", n.GetRaftAddress(), 0, mostAddress),
		checkText("api_address", n.GetApiAddress(), 0, mostAddress))
}

// forgetNode remembers also the id of a node that never had a record: it was a member of raft's configuration alone.
func (m *machine) forgetNode(id string, res *logv1.Result) {
	if res.Refusal = checkText("id", id, 1, mostName); res.Refusal != nil {
		return
	}
	if m.Removed(id) {
		return
	}
	m.nodes.Delete(id)
	from := max(0, len(m.removed)+1-MaxRemovedNodes)
	m.removed = append(slices.Clone(m.removed[from:]), id) // a snapshot may hold the former list
	m.event(Event{Kind: NodeChanged})
	m.record("remove_node", "node_id", id)
}

// checkIdentity of a state: what was set came through the commands.
func (c *check) checkIdentity() error {
	m := c.m
	if (m.clusterID != "" || m.clusterName != "") && checkIdentity(m.clusterID, m.clusterName) != nil {
		return fmt.Errorf("the cluster has ID %q and name %q", m.clusterID, m.clusterName)
	}
	if m.rules < 5 && (m.clusterID != "" || len(m.removed) > 0) {
		return fmt.Errorf("format version %d does not support a cluster identity or removed nodes", m.rules)
	}
	if len(m.removed) > MaxRemovedNodes {
		return fmt.Errorf("%d removed nodes", len(m.removed))
	}
	seen := map[string]bool{}
	for _, id := range m.removed {
		if seen[id] || checkText("id", id, 1, mostName) != nil || has(m.nodes, id) {
			return fmt.Errorf("the removed node %q is listed twice, still has a record, or is invalid", id)
		}
		seen[id] = true
	}
	return nil
}

func (m *machine) ClusterID() (id, name string) { return m.clusterID, m.clusterName }

func (m *machine) Removed(id string) bool { return slices.Contains(m.removed, id) }

func (m *machine) RemovedNodes() []string { return m.removed }
