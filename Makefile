# Everything here works on a bare machine with Go; the race detector also needs a C compiler.

GO ?= go
BIN := $(CURDIR)/bin

# Tools, pinned.
BUF_VERSION                   := 1.75.0
PROTOC_GEN_GO_VERSION         := v1.36.12
PROTOC_GEN_CONNECT_GO_VERSION := v1.21.1
GOLANGCI_LINT_VERSION         := v2.12.2

LINT := $(BIN)/golangci-lint-$(GOLANGCI_LINT_VERSION)/golangci-lint
# npm has buf as a program; without npm it is compiled.
BUF  := $(if $(shell command -v npx),npx --yes @bufbuild/buf@$(BUF_VERSION),$(GO) run github.com/bufbuild/buf/cmd/buf@v$(BUF_VERSION))
# golangci-lint looks at lines that this commit doesn't have, and proto/ breaks none of its programs. A shallow clone fetches it.
LINT_SINCE := e439b8b061e446f66802f24b02e2a91cb4d2e15f

DEMO_FLAGS  ?=
DEV_FLAGS   ?=
TEST_FLAGS  ?=
E2E_FLAGS   ?=
SCENARIO_FLAGS ?=
BENCH       ?= .
BENCH_FLAGS ?=

.DEFAULT_GOAL := help
.PHONY: help build test race sdk sdk-python sdk-js scenarios ui lint lint-new generate check-generate tools zones demo dev release e2e scale bench gobench clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## the binary, bin/fairlane
	$(GO) build -o $(BIN)/fairlane ./cmd/fairlane

release: build ## what users install, into bin/release: static programs, Debian packages, a Dockerfile, checksums
	rm -rf $(BIN)/release
	for target in linux/amd64 linux/arm64 darwin/amd64 darwin/arm64; do \
		CGO_ENABLED=0 GOOS=$${target%/*} GOARCH=$${target#*/} $(GO) build -trimpath -buildvcs=true -ldflags '-s -w' \
			-o $(BIN)/release/fairlane-$${target%/*}-$${target#*/} ./cmd/fairlane || exit 1; done
	version=$$($(BIN)/fairlane version | cut -d ' ' -f 2); for arch in amd64 arm64; do \
		SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) deploy/deb.sh $(BIN)/release/fairlane-linux-$$arch "$$version" $$arch \
			$(BIN)/release/fairlane_$$arch.deb || exit 1; done
	cp deploy/Dockerfile $(BIN)/release/
	cd $(BIN)/release && sha256sum * >SHA256SUMS

test: race ## every test with the race detector, shuffled; the e2e tests last, alone, in their short form
	cd bench && $(GO) test -race -shuffle=on -timeout 10m $(TEST_FLAGS) ./...
	$(GO) test -race -shuffle=on -p 1 -parallel 4 -timeout 20m $(TEST_FLAGS) $$($(GO) list ./e2e/... | grep -v /scenarios)

sdk: sdk-python sdk-js ## types, style and tests of the packages for Python and TypeScript, then the scenarios
	$(MAKE) --no-print-directory scenarios

sdk-python: build
	FAIRLANE_BINARY=$(BIN)/fairlane sdk/python/ci

sdk-js: build
	FAIRLANE_BINARY=$(BIN)/fairlane sdk/js/ci

# The package for TypeScript must be built: make sdk-js does it.
scenarios: ## what every SDK promises, played in Go, Python and TypeScript against real clusters while leaders die
	$(GO) test -count=1 -timeout 60m -v ./e2e/scenarios -languages go,python,js $(SCENARIO_FLAGS)

ui: build ## the web page: types, style, the built files, and its tests in Chromium
	FAIRLANE_BINARY=$(BIN)/fairlane ui/ci

# fsm, scheduler, calendar and what simulates them start no goroutine: their random tests run without the race detector,
# and with it only the tests that read a copy in another goroutine. The longest packages start first. Many tests
# wait more than they compute, so more packages run at once than there are cores.
PURE := fsm scheduler calendar cmd/fairlane/internal/simulate
race: ## the same without the e2e tests
	$(GO) test -race -shuffle=on -p 4 -parallel 4 -timeout 20m $(TEST_FLAGS) ./cluster ./rpc ./client ./cmd/fairlane \
		$$($(GO) list ./... | grep -v -e /e2e $(PURE:%=-e /%$$))
	$(GO) test -race -timeout 10m $(TEST_FLAGS) -run 'OfOneMoment|IsACopy' ./fsm ./scheduler
	$(GO) test -shuffle=on -timeout 20m $(TEST_FLAGS) $(PURE:%=./%)
	$(GO) test -shuffle=on -timeout 5m $(TEST_FLAGS) -run 'Allocations|TenThousand|NoJobWaits' ./client ./cluster

lint: ## gofmt, golangci-lint (with go vet) on all that is newer than LINT_SINCE, and buf on proto/
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "gofmt: $$unformatted"; exit 1; fi
	$(GO) mod tidy -diff
	@if git cat-file -e '$(LINT_SINCE)^{commit}' 2>/dev/null || GIT_TERMINAL_PROMPT=0 git fetch -q --depth 1 origin $(LINT_SINCE); then \
		$(MAKE) --no-print-directory lint-new; \
	else echo "skipped golangci-lint and buf breaking: this clone has no commit $(LINT_SINCE) and can't fetch it"; fi
	cd proto && $(BUF) lint

lint-new: $(LINT)
	.ci/lint $(LINT) $(LINT_SINCE)
	cd bench && ../.ci/lint $(LINT) $(LINT_SINCE)
	git archive $(LINT_SINCE) proto | (cd proto && $(BUF) breaking --against '-#format=tar,subdir=proto')

$(LINT): # where micromamba is there, conda-forge's program saves minutes of compiling
	if command -v micromamba >/dev/null && \
		micromamba create -y -q -p $(@D) --override-channels -c conda-forge golangci-lint=$(GOLANGCI_LINT_VERSION:v%=%); \
	then ln -sf bin/golangci-lint $@; \
	else GOBIN=$(@D) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION); fi

tools: ## the pinned code generators, into bin/
	GOBIN=$(BIN) $(GO) install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO_VERSION)
	GOBIN=$(BIN) $(GO) install connectrpc.com/connect/cmd/protoc-gen-connect-go@$(PROTOC_GEN_CONNECT_GO_VERSION)

generate: tools ## Go code from proto/
	cd proto && PATH="$(BIN):$$PATH" $(BUF) generate

check-generate: generate ## fails when the committed generated code is not what generate makes
	@changed=$$(git status --porcelain -- proto/gen); if [ -n "$$changed" ]; then \
		echo "generated code differs from proto/; commit what make generate made:"; echo "$$changed"; exit 1; fi

zones: ## the zone data that are embedded, from the Go distribution in use
	cp "$$($(GO) env GOROOT)/lib/time/zoneinfo.zip" calendar/zoneinfo.zip

demo: build ## the main job: 3 servers, 2 workers, 3 users, the leader killed twice, every promise checked (under a minute)
	$(BIN)/fairlane demo $(DEMO_FLAGS)

dev: build ## a development cluster on http://127.0.0.1:7171
	$(BIN)/fairlane dev $(DEV_FLAGS)

e2e: ## the long tests: real processes, SIGKILL, both log stores; random histories of parked claims and lost power (an hour)
	$(GO) test -count=1 -timeout 20m ./cluster -run TestNoJobWaits -stage.count 5000
	$(GO) test -count=1 -timeout 20m ./cluster -run TestPower -power.count 5000
	$(GO) test -count=1 -timeout 60m ./cluster/raftstore -run 'Crash|Recovered|Sweep' -crash.all -sweep.faults 2500
	$(GO) test -count=1 -timeout 120m -v $(E2E_FLAGS) ./e2e -chaos.full
	$(MAKE) sdk SCENARIO_FLAGS=-long

scale: ## what a million waiting jobs, snapshots under load and 10,000 workers cost: real processes, 8 GiB of memory (minutes)
	$(GO) test -count=1 -timeout 60m -v -run TestScale $(E2E_FLAGS) ./e2e -scale.full

bench: build ## Fairlane beside raft alone, a bare echo and other queues, as a table; BENCH_FLAGS: see bench/README.md (most of an hour)
	cd bench && $(GO) run . $(BENCH_FLAGS)

gobench: ## Go benchmarks of all rooms; BENCH=pattern takes some
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -timeout 60m ./...

clean: ## removes bin/
	rm -rf $(BIN)
