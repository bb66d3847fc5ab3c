package e2e

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestPlainGRPC: a program with grpcio, as Debian has it, and what protoc makes of proto/ adds jobs, works single and on a stream, and reads why a call was
// refused; at the leader and at followers.
func TestPlainGRPC(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	const remedy = "apt-get install python3-grpcio protobuf-compiler protobuf-compiler-grpc"
	protoc, plugin := testenv.Program(t, "protoc", remedy), testenv.Program(t, "grpc_python_plugin", remedy)
	if exec.CommandContext(ctx, "/usr/bin/python3", "-c", "import grpc, google.protobuf").Run() != nil {
		testenv.Missing(t, "grpcio for /usr/bin/python3", remedy)
	}
	generated := t.TempDir()
	protos, err := filepath.Glob("../proto/fairlane/v1/*.proto")
	if err != nil || len(protos) == 0 {
		t.Fatal(protos, err)
	}
	arguments := append([]string{"-I", "../proto", "--python_out", generated, "--grpc_python_out", generated, "--plugin", "protoc-gen-grpc_python=" + plugin}, protos...)
	if out, err := exec.CommandContext(ctx, protoc, arguments...).CombinedOutput(); err != nil {
		t.Fatalf("protoc: %v\n%s", err, out)
	}
	c := harness.Start(t, harness.Options{})
	secret := secretOf(ctx, t, c, &fairlanev1.Key{Name: "grpc", Roles: roles(asClient, asWorker), Users: []string{"*"}})
	program := example{t, c, "/usr/bin/python3"}.command(ctx, secret, append([]string{"grpc_client.py"}, c.Addresses()...)...)
	program.Env = append(program.Env, "PYTHONPATH="+generated, "PYTHONDONTWRITEBYTECODE=1")
	if out, err := program.CombinedOutput(); err != nil || strings.TrimSpace(string(out)) != "ok" {
		t.Errorf("%v\n%s", err, out)
	}
}
