package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestRevokeNamesRemainingSchedules(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	_, address := server(t, data, "raft-wal")
	keys := "group = 'site'\n[[key]]\nname = 'kept'\nroles = ['viewer']\n"
	secrets, _ := expect(t, exitOK, "key", "apply", "--yes", "--data", data,
		file(t, "keys.toml", keys+"[[key]]\nname = 'shop'\nroles = ['client']\n[[key]]\nname = 'wiki'\nroles = ['client']\n"))
	for line := range strings.Lines(secrets) {
		if name, secret, _ := strings.Cut(strings.TrimSpace(line), " "); name != "kept" {
			expect(t, exitOK, "schedule", "put", name+"_nightly", "--spec", "@daily", "--kind", "report", "--endpoints", address, "--api-key-file", file(t, "key", secret))
		}
	}
	if _, errs := expect(t, exitOK, "key", "revoke", "shop", "--data", data); !strings.Contains(errs, "apply to them: shop_nightly\n") {
		t.Errorf("revoke: %s", errs)
	}
	if _, errs := expect(t, exitOK, "key", "apply", file(t, "keys.toml", keys), "--prune", "--yes", "--data", data); !strings.Contains(errs, "apply to them: wiki_nightly\n") {
		t.Errorf("prune: %s", errs)
	}
	if _, errs := expect(t, exitOK, "key", "revoke", "kept", "--data", data); errs != "" {
		t.Errorf("a key without schedules: %s", errs)
	}
}
