package compat

import (
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestOlderNodesDropCertificatesNeedKey(t *testing.T) {
	for _, c := range []struct {
		value   *bool
		version uint32
		want    bool
	}{{new(true), 8, true}, {new(false), 8, true}, {nil, 8, false}, {new(true), 9, false}} {
		status := func() (*v1.StatusResponse, error) {
			return &v1.StatusResponse{Rules: c.version, ClusterRules: c.version}, nil
		}
		settings := &v1.Settings{CertificatesNeedKey: c.value}
		if got, err := DropsCertificates(t.Context(), settings, status); got != c.want || err != nil {
			t.Errorf("{%v} at format version %d: %v, %v", settings, c.version, got, err)
		}
	}
}
