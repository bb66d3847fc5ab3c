#!/bin/sh
# Builds the npm packages of the binaries in a release directory: one for each platform, and
# @fairlane/server, which depends on all of them so that npm picks the one that fits.
#   deploy/npm-server.sh DIRECTORY VERSION PLATFORM...
# The command of a package is the binary itself. A launcher in Node.js would get Ctrl-C together
# with the binary and could not tell it from a signal that it must forward.
set -eu
out=$(cd "$1" && pwd) version=$2
shift 2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# pack NAME DESCRIPTION FIELDS packs $work/NAME as @fairlane/NAME.
pack() {
	cp "$out/LICENSE" "$work/$1"
	printf '# @fairlane/%s\n\n%s. The SDK is in @fairlane/client.\n' "$1" "$2" >"$work/$1/README.md"
	cat >"$work/$1/package.json" <<END
{
  "name": "@fairlane/$1",
  "version": "$version",
  "description": "$2",
  "license": "Apache-2.0",
  "repository": { "type": "git", "url": "git+https://github.com/fairlane-scheduler/fairlane.git" },
  $3
}
END
	(cd "$work/$1" && npm pack --loglevel=error --pack-destination "$out")
}

dependencies=
for platform; do
	os=${platform%-*} cpu=${platform#*-} suffix=
	[ "$os" != windows ] || os=win32 suffix=.exe
	[ "$cpu" != amd64 ] || cpu=x64
	name=server-$os-$cpu
	mkdir -p "$work/$name/bin"
	install -m 755 "$out/fairlane-$platform$suffix" "$work/$name/bin/fairlane$suffix"
	cp "$out/THIRD_PARTY_NOTICES" "$work/$name"
	# preferUnplugged keeps Yarn from leaving the binary in a zip file.
	pack "$name" "The server and CLI of the Fairlane job queue, for $os on $cpu" \
		"\"os\": [\"$os\"], \"cpu\": [\"$cpu\"], \"preferUnplugged\": true, \"bin\": { \"fairlane\": \"bin/fairlane$suffix\" }"
	dependencies="${dependencies:+$dependencies, }\"@fairlane/$name\": \"$version\""
done
mkdir "$work/server"
pack server "The server and CLI of the Fairlane job queue" "\"optionalDependencies\": { $dependencies }"
