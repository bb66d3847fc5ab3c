# Tests fairlane.exe on Windows, including what Wine cannot run. See docs/testing.md#windows.
name: Windows

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: windows-2025
    timeout-minutes: 40
    env:
      FAIRLANE_BINARY: ${{ github.workspace }}\bin\fairlane.exe
    steps:
      - name: Keep line endings, because the binary embeds files
        run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", check-latest: true}
      - run: go build -o bin/fairlane.exe ./cmd/fairlane
      - run: go test -v -timeout 30m ./e2e/windows
