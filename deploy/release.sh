#!/bin/sh
# Builds the files of a release into a new directory, as `make release` does. It publishes nothing.
#   deploy/release.sh DIRECTORY
# IMAGE is the image repository that the packaged Helm chart uses by default.
# PLATFORMS limits the binaries and their packages to a list such as "linux-amd64 darwin-arm64".
set -eu
supported='linux-amd64 linux-arm64 darwin-amd64 darwin-arm64 windows-amd64'
platforms=
for platform in $(echo "${PLATFORMS:-}" | tr , ' '); do
	case " $supported " in
	*" $platform "*) ;;
	*) echo "PLATFORMS has the unknown platform $platform; choose from: $supported" >&2 && exit 2 ;;
	esac
	case "$platforms " in *" $platform "*) ;; *) platforms="$platforms $platform" ;; esac
done
platforms=${platforms:-$supported}
mkdir -p "$(dirname "$1")"
mkdir "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
version=$(sed -n 's/^const Version = "\(.*\)"$/\1/p' internal/buildinfo/buildinfo.go)
commit=$(git rev-parse HEAD 2>/dev/null || echo "v$version")
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export SOURCE_DATE_EPOCH CGO_ENABLED=0

# can_build WHAT PROGRAM: somebody who only needs the image does not have to install every tool.
can_build() {
	if command -v "$2" >/dev/null; then
		echo "building $1"
	else
		echo "warning: skipped $1; install $2 to build that too" >&2
		return 1
	fi
}

# guide SDK prints its README with absolute links, because a package does not contain the manual.
guide() {
	base=https://github.com/fairlane-scheduler/fairlane/blob/$commit
	# shellcheck disable=SC2016 # the backticks match code fences
	sed -E -e '/^```/,/^```/b' \
		-e "s|\]\(\.\./\.\./|]($base/|g" \
		-e "s|\]\(\.\./|]($base/sdk/|g" \
		-e "s|\]\(([A-Za-z][A-Za-z0-9_./#-]*)\)|]($base/sdk/$1/\1)|g" "sdk/$1/README.md"
}

# binary PLATFORM prints the path of its binary.
binary() {
	case $1 in
	windows-*) echo "$out/fairlane-$1.exe" ;;
	*) echo "$out/fairlane-$1" ;;
	esac
}

for platform in $platforms; do
	echo "building fairlane $version for $platform"
	GOOS=${platform%-*} GOARCH=${platform#*-} "${GO:-go}" build -trimpath -buildvcs=true -ldflags '-s -w' \
		-o "$(binary "$platform")" ./cmd/fairlane
done
# shellcheck disable=SC2086 # one word for each platform
deploy/notices.sh $platforms >"$out/THIRD_PARTY_NOTICES"
cp LICENSE deploy/Dockerfile "$out"

if can_build 'the Debian packages' dpkg-deb; then
	for arch in amd64 arm64; do
		[ -e "$out/fairlane-linux-$arch" ] || continue
		deploy/deb.sh "$out/fairlane-linux-$arch" "$version" $arch "$out/fairlane_$arch.deb" "$out/THIRD_PARTY_NOTICES"
	done
fi

if can_build 'the Python wheels' python3; then
	mkdir "$work/python"
	(cd sdk/python && cp -R fairlane tools pyproject.toml LICENSE "$work/python")
	guide python >"$work/python/README.md"
	PYTHONPATH=$work/python/tools python3 -c 'import backend, sys; backend.build_wheel(sys.argv[1])' "$out"
	for platform in $platforms; do
		python3 "$work/python/tools/server_wheel.py" "$platform" "$(binary "$platform")" "$out/THIRD_PARTY_NOTICES" "$out"
	done
fi

if can_build 'the npm packages' npm; then
	mkdir "$work/js"
	sdk/js/build.sh
	cp -R sdk/js/dist sdk/js/package.json LICENSE "$work/js"
	guide js >"$work/js/README.md"
	(cd "$work/js" && npm pkg delete scripts devDependencies && npm pack --loglevel=error --pack-destination "$out")
	# shellcheck disable=SC2086 # one word for each platform
	deploy/npm-server.sh "$out" "$version" $platforms
fi

# A chart archive is a tar file of the chart's directory, so this needs no Helm.
echo 'building the Helm chart'
cp -R deploy/helm/fairlane "$work"
cp LICENSE "$work/fairlane"
sed -e "s|^  repository: fairlane\$|  repository: ${IMAGE:-fairlane}|" -e "s|^  tag: latest\$|  tag: \"$version\"|" \
	deploy/helm/fairlane/values.yaml >"$work/fairlane/values.yaml"
COPYFILE_DISABLE=1 tar -C "$work" -czf "$out/fairlane-$version.tgz" fairlane # without macOS metadata

cd "$out"
if command -v sha256sum >/dev/null; then sha256sum -- *; else shasum -a 256 -- *; fi >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
echo "the release is in $out"
