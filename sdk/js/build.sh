#!/bin/sh
# Builds dist from src, if it is older. npm calls it when the package is installed from its folder.
# With --tests, it type-checks and builds the sources and tests in build instead.
set -eu
cd "$(dirname "$0")"
if [ $# = 0 ] && [ -e dist/cjs/index.js ] && [ -z "$(find src tsconfig.json package.json -newer dist/cjs/index.js)" ]; then exit 0; fi
has_tools() { [ -d "$tools/typescript" ] && [ -d "$tools/esbuild" ]; }
tools=node_modules
if ! has_tools; then # not all that ./ci needs
	tools=.build/node_modules
	has_tools || npm install --silent --no-save --no-audit --no-fund --ignore-scripts --prefix .build \
		typescript@5.9.3 esbuild@0.28.2 @types/node@20.19.43
fi
node src/build.mjs $tools "$@"
