#!/bin/sh
# Generates the certificates and keys for compose.yaml in secrets/, unless that directory exists.
set -eu
cd "$(dirname "$0")"
PATH="$PWD/../../bin:$PATH"
command -v fairlane >/dev/null || { echo "fairlane is not on PATH: run make release first" >&2; exit 1; }
if [ -e secrets ]; then
	echo "$PWD/secrets already exists; nothing was changed"
	exit
fi

new=$(mktemp -d secrets.XXXXXX)
trap 'rm -rf "$new"' EXIT
fairlane tls init --dir "$new/tls" --days 3650 --node node1,node2,node3,localhost,127.0.0.1 >/dev/null
fairlane gossip keygen --file "$new/gossip.keys" >/dev/null
fairlane key generate -o table >"$new/admin.key"
worker=$(fairlane key generate -o json)
field() { printf '%s\n' "$worker" | sed -n "s/.*\"$1\": *\"\([^\"]*\)\".*/\1/p"; }
field secret >"$new/worker.key"
cat >"$new/keys.toml" <<EOF
[[key]]
name = "worker"
roles = ["worker"]
sha256 = "$(field sha256)"
EOF

# Compose mounts each file with its owner and mode, and the containers run as another user. The
# directory's mode, 700, keeps the other users of this machine out.
(cd "$new" && chmod 644 tls/ca.pem tls/node1.* gossip.keys admin.key worker.key keys.toml)
mv "$new" secrets
echo "created $PWD/secrets"
