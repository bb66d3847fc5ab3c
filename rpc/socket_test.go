package rpc

import (
	"context"
	"net"
	"net/http"
	"os/user"
	"path/filepath"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// TestSocket: who may open the socket of the data directory is an admin, with or without a valid key, and known by his name.
func TestSocket(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	node.setAuth(t, logv1.Auth_AUTH_ON)
	path := filepath.Join(t.TempDir(), "admin.sock")
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	handler, release := NewHandler(node.Node, Config{Version: "test"})
	defer release()
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- ServeSocket(ctx, listener, handler) }()
	defer func() {
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
	defer transport.CloseIdleConnections()
	keys := fairlanev1connect.NewKeyServiceClient(&http.Client{Transport: transport}, "http://any.example.com")
	who, err := keys.WhoAmI(limited(t), &v1.WhoAmIRequest{})
	if err != nil {
		t.Fatal(err)
	}
	self, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	if who.GetName() != "socket:"+self.Username {
		t.Errorf("known as %q", who.GetName())
	}
	made, err := keys.PutKey(limited(t), &v1.PutKeyRequest{Key: &v1.Key{Name: "first", Roles: []v1.Role{v1.Role_ROLE_ADMIN}}})
	if err != nil || made.GetKey().GetCreatedBy() != who.GetName() {
		t.Fatalf("%v %v", made, err)
	}
	gone := &http.Client{Transport: overHTTP2{bearer(node.makeKey(t, clientKey("gone"))), transport}}
	node.revokeKey(t, "gone")
	if _, err := fairlanev1connect.NewKeyServiceClient(gone, "http://localhost").ListKeys(limited(t), &v1.ListKeysRequest{}); err != nil {
		t.Errorf("with a key that has ended: %v", err)
	}
}
