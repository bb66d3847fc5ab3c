package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestReusedKeyNameWarnsOfCertificates(t *testing.T) {
	t.Parallel()
	certs, data := filepath.Join(t.TempDir(), "certs"), filepath.Join(t.TempDir(), "data")
	must(t, "tls", "init", "--dir", certs, "--node", "localhost,127.0.0.1")
	must(t, "tls", "add", "--dir", certs, "--for-key", "ci")
	with := func(name, line string) []string {
		return append(words(line), "--tls-ca", certs+"/ca.pem", "--tls-cert", certs+"/"+name+".pem", "--tls-key", certs+"/"+name+".key")
	}
	_, api := server(t, data, "raft-wal", with("localhost", "--gossip off")...)
	k := keyring{t, api, map[string]string{}}
	k.make("", "root", "--role", "admin", "--data", data)
	admin := func(line string, want ...string) string {
		t.Helper()
		return k.says("root", exitOK, append(words(line), "--tls-ca", certs+"/ca.pem"), want...)
	}
	admin("auth on --yes")
	const remedy = "key revoke ci"
	quiet := admin("key create ci --role viewer") + admin(remedy) + admin("key create other --role viewer")
	k.says("", exitFailed, with("ci", "key whoami"), "KEY_ENDED")

	admin("key apply --dry-run "+file(t, "keys.toml", "[[key]]\nname = 'ci'\nroles = ['viewer']\n"), "works again")
	admin("key create ci --role viewer -o json", "works again", "fairlane "+remedy)
	k.says("", exitOK, with("ci", "key whoami"))
	if quiet += admin("key set ci --description x"); strings.Contains(quiet, "works again") {
		t.Error(quiet)
	}
	admin(remedy)
	k.says("", exitFailed, with("ci", "key whoami"), "KEY_ENDED")
}
