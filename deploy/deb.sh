#!/bin/sh
# Builds a Debian package from a binary, with the systemd unit and configuration file next to this script:
#   deploy/deb.sh BINARY VERSION ARCHITECTURE FILE [THIRD_PARTY_NOTICES]
# With SOURCE_DATE_EPOCH set, the build is reproducible.
set -eu
program=$1 version=$2 architecture=$3 file=$4
here=$(cd "$(dirname "$0")" && pwd)
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
umask 022
chmod 755 "$root"

install -D -m 755 "$program" "$root/usr/bin/fairlane"
install -D -m 644 "$here/fairlane.service" "$root/usr/lib/systemd/system/fairlane.service"
install -D -m 644 "$here/fairlane.toml" "$root/etc/fairlane/fairlane.toml"
install -D -m 644 "$here/../LICENSE" "$root/usr/share/doc/fairlane/copyright"
[ $# -lt 5 ] || install -m 644 "$5" "$root/usr/share/doc/fairlane/THIRD_PARTY_NOTICES"
install -D -m 644 -t "$root/usr/share/fairlane" "$here/monitoring/alerts.yml" "$here/monitoring/grafana.json"
install -D -m 755 -t "$root/DEBIAN" "$here/debian/postinst" "$here/debian/prerm" "$here/debian/postrm"
echo /etc/fairlane/fairlane.toml >"$root/DEBIAN/conffiles" # an upgrade keeps the operator's changes
# Debian sorts 0.1.0~dev before 0.1.0, but 0.1.0-dev after it.
cat >"$root/DEBIAN/control" <<END
Package: fairlane
Version: $(echo "$version" | tr - '~')
Architecture: $architecture
Maintainer: The Fairlane authors <https://github.com/fairlane-scheduler/fairlane>
Section: admin
Priority: optional
Depends: passwd
Installed-Size: $(($(wc -c <"$program") / 1024))
Description: replicated job queue in a single binary
 Fairlane is a job queue and scheduler with strict concurrency limits and fair
 scheduling across users. Three to five nodes replicate every job with Raft,
 so it needs no separate database or broker.
END
dpkg-deb -Zgzip --root-owner-group --build "$root" "$file"
