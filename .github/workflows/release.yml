# Publishes the release of a tag. docs/releasing.md lists the settings that it needs.
# Each destination has its own job, so "Re-run failed jobs" uploads only what is missing.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}
  IMAGE: ${{ vars.REGISTRY }}/${{ github.repository }}

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - name: Check the settings
        run: ': "${REGISTRY:?set this repository variable to the host of an OCI registry}"'
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", check-latest: true, cache: false}
      - uses: actions/setup-node@v6
        with: {node-version: 24}
      - run: make release
      - name: Check that the tag names this version, and that no package is missing
        working-directory: bin/release
        run: |
          version=${GITHUB_REF_NAME#v}
          ls "fairlane-$version.tgz" "fairlane-client-$version.tgz" "fairlane-$version-py3-none-any.whl" fairlane_amd64.deb
          ls "fairlane-server-$version.tgz" fairlane-server-{linux-x64,linux-arm64,darwin-x64,darwin-arm64,win32-x64}-"$version.tgz"
          ls "fairlane_server-$version"-py3-none-{manylinux*_x86_64,manylinux*_aarch64,macosx*_x86_64,macosx*_arm64,win_amd64}.whl
      - name: Run jobs through a failover
        run: bin/release/fairlane-linux-amd64 demo
      - uses: actions/upload-artifact@v4
        with: {name: release, path: bin/release, if-no-files-found: error}

  image:
    needs: build
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/download-artifact@v5
        with: {name: release}
      - uses: docker/setup-buildx-action@v3
      - uses: azure/setup-helm@v4
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.REGISTRY }}
          username: ${{ secrets.REGISTRY_USERNAME }}
          password: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Push the image, and then the chart that uses it
        run: |
          version=${GITHUB_REF_NAME#v}
          chmod +x fairlane-linux-* # artifacts do not keep file modes
          docker buildx build --platform linux/amd64,linux/arm64 --push --tag "$IMAGE:$version" .
          helm push "fairlane-$version.tgz" "oci://$REGISTRY/$GITHUB_REPOSITORY_OWNER/charts"

  pypi-server:
    needs: build
    runs-on: ubuntu-24.04
    environment: release
    permissions: {id-token: write}
    steps:
      - uses: actions/download-artifact@v5
        with: {name: release}
      - run: mkdir dist && mv ./fairlane_server-*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with: {skip-existing: true}

  pypi:
    needs: pypi-server # the SDK's extra "server" requires those wheels
    runs-on: ubuntu-24.04
    environment: release
    permissions: {id-token: write}
    steps:
      - uses: actions/download-artifact@v5
        with: {name: release}
      - run: mkdir dist && mv ./fairlane-*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with: {skip-existing: true}

  npm:
    needs: build
    runs-on: ubuntu-24.04
    environment: release
    permissions: {id-token: write}
    steps:
      - uses: actions/download-artifact@v5
        with: {name: release}
      - uses: actions/setup-node@v6
        with: {node-version: 24} # trusted publishing needs npm 11.5.1 or later
      - name: Publish the binaries first, because npm silently omits an optional dependency that is missing
        run: |
          version=${GITHUB_REF_NAME#v}
          for file in fairlane-server-*-*-"$version.tgz" "fairlane-server-$version.tgz" "fairlane-client-$version.tgz"; do
            name=${file#fairlane-}
            name=@fairlane/${name%"-$version.tgz"}
            # A rerun skips what is already published.
            [ "$(npm view "$name@$version" version 2>/dev/null)" = "$version" ] || npm publish --access public "./$file"
          done

  github:
    needs: [image, pypi, npm]
    runs-on: ubuntu-24.04
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v5
        with: {name: release}
      - name: Create the release with all files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" ./* --repo "$GITHUB_REPOSITORY" --verify-tag --title "Fairlane ${GITHUB_REF_NAME#v}" \
            --notes "Read the [upgrade notes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/upgrade-notes.md) first."
