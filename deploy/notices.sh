#!/bin/sh
# Prints the license notices of all third-party code in the binaries for the given platforms:
#   deploy/notices.sh linux-amd64 darwin-arm64 windows-amd64
# It fails if a Go module has no license file.
set -eu
cd "$(dirname "$0")/.."
export LC_ALL=C
go=${GO:-go}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

section() {
	printf '\n======== %s ========\n\n' "$1"
	cat "$2"
}

for platform; do
	GOOS=${platform%-*} GOARCH=${platform#*-} "$go" list -deps \
		-f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/fairlane
done >"$work/modules"

cat <<'END'
The fairlane binary contains the third-party software below. The Python and TypeScript SDKs
contain none. The embedded IANA time zone database is in the public domain.

The Go modules are unmodified. To get the source code of one, including those under the Mozilla
Public License, run `go mod download -json MODULE@VERSION`.
END
# Some distributions install Go's license elsewhere. golang.org/x/sys has the same text.
license=$("$go" env GOROOT)/LICENSE
[ -f "$license" ] || license=$("$go" list -m -f '{{.Dir}}' golang.org/x/sys)/LICENSE
section "The Go runtime and standard library, $("$go" env GOVERSION)" "$license"
section "The dashboard's JavaScript libraries" ui/dist/licenses.txt
sort -u "$work/modules" | while read -r module dir; do
	# A subdirectory has its own license if the module copied code from elsewhere.
	(cd "$dir" && find . -type f) | grep -iE '/(licen[cs]e|copying|notice|patents)[^/]*$' |
		grep -vE '\.(go|ya?ml)$|/testdata/' | sort >"$work/files"
	[ -s "$work/files" ] || { echo "$module has no license file, so it cannot be distributed: replace it" >&2; exit 1; }
	while read -r file; do section "$module: ${file#./}" "$dir/$file"; done <"$work/files"
done
