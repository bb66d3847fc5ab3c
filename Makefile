# `make build` and `make test` need only Go. CONTRIBUTING.md lists what the other targets need.
# Keep this file working with GNU make 3.81, which macOS ships.

GO ?= go
BIN := $(CURDIR)/bin

# Tools, pinned.
BUF_VERSION                   := 1.75.0
PROTOC_GEN_GO_VERSION         := v1.36.12
PROTOC_GEN_CONNECT_GO_VERSION := v1.21.1
GOLANGCI_LINT_VERSION         := v2.12.2
GOVULNCHECK_VERSION           := v1.11.0
ACTIONLINT_VERSION            := v1.7.12
KUBE_TOOLS                    := kubernetes-helm=4.2 kubernetes-server=1.34 kubernetes-client=1.34 etcd docker-compose=5.5

export PATH := $(BIN)/kube/bin:$(PATH)

LINT := $(BIN)/golangci-lint-$(GOLANGCI_LINT_VERSION)/golangci-lint
# npm has buf as a program; without npm it is compiled.
BUF  := $(if $(shell command -v npx),npx --yes @bufbuild/buf@$(BUF_VERSION),$(GO) run github.com/bufbuild/buf/cmd/buf@v$(BUF_VERSION))

TEST := GO=$(GO) .ci/gotest
# With fewer garbage collections the compiler is faster, and needs about 1.2 GB for the largest package.
QUICK := -toolexec 'env GOGC=400'

DEMO_FLAGS  ?=
DEV_FLAGS   ?=
TEST_FLAGS  ?=
E2E_FLAGS   ?=
SCENARIO_FLAGS ?=
# Through a proxy, these scenarios depend on the machine's speed. PROXY_FLAGS= runs them too.
PROXY_FLAGS ?= -skip 'TestScenarios/.*/(deadlines|frozen_leader|leader_cut_off)'
VULN_DB     ?= https://vuln.go.dev
BENCH       ?= .
BENCH_FLAGS ?=
OLD         ?= main
NEW         ?=

.DEFAULT_GOAL := help
SOAK := soak-engine soak-full soak-sdk soak-ui soak-deploy
.PHONY: help build test test-all soak $(SOAK) vulnerabilities workflows sdk sdk-python sdk-js scenarios ui
.PHONY: lint lint-new cross generate check-generate tools kube-tools zones demo dev release e2e scale bench gobench fsm-cost clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## the binary, bin/fairlane
	@echo 'Compiling bin/fairlane. The first build lists over 400 packages and takes a few minutes on two cores.'
	$(GO) build -v $(QUICK) -o $(BIN)/fairlane ./cmd/fairlane

release: build ## what users install, into bin/release: binaries, their packages, the SDKs and the chart; PLATFORMS=linux-amd64 builds only that one
	rm -rf $(BIN)/release
	GO=$(GO) PLATFORMS='$(PLATFORMS)' deploy/release.sh $(BIN)/release

# Many tests wait more than they compute, so more packages run concurrently than there are cores.
# Building first keeps the tests that need a server from compiling the same packages concurrently.
# make lint includes go vet.
test: build ## the short tests of every package; needs only Go
	FAIRLANE_BINARY=$(BIN)/fairlane $(TEST) -short -vet=off $(QUICK) -p 4 -timeout 10m $(TEST_FLAGS) ./...

test-all: ## everything: .ci/run, make soak, and a check that no test was left out
	.ci/run
	$(MAKE) --no-print-directory soak
	.ci/tiers

soak: ## what CI leaves out, with new seeds; its parts are soak-engine, soak-full, soak-sdk, soak-ui and soak-deploy
	$(MAKE) --no-print-directory -k -j 1 $(SOAK)

$(SOAK):
	.ci/run $@

vulnerabilities: ## govulncheck, if its database is reachable
	@if curl -fsS -m 20 -o /dev/null $(VULN_DB)/index/db.json; \
	then $(GO) run golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION) -db $(VULN_DB) ./...; \
	else echo "NOT CHECKED: govulncheck cannot reach $(VULN_DB); set VULN_DB to a mirror"; fi

workflows: ## actionlint on the GitHub workflows
	$(GO) run github.com/rhysd/actionlint/cmd/actionlint@$(ACTIONLINT_VERSION) .github/workflows/*.yml

sdk: sdk-python sdk-js ## types, style and tests of the packages for Python and TypeScript, then the scenarios
	$(MAKE) --no-print-directory scenarios

sdk-python: build
	FAIRLANE_BINARY=$(BIN)/fairlane sdk/python/ci

sdk-js: build
	FAIRLANE_BINARY=$(BIN)/fairlane sdk/js/ci

# The package for TypeScript must be built: make sdk-js does it.
scenarios: ## what every SDK promises, played in Go, Python and TypeScript against real clusters while leaders die
	$(TEST) -timeout 60m ./e2e/scenarios -languages go,python,js $(SCENARIO_FLAGS)
	for proxy in nginx haproxy; do $(TEST) -timeout 60m ./e2e/scenarios -languages go,python,js \
		-run TestScenarios -proxy $$proxy $(PROXY_FLAGS) || exit 1; done
	$(TEST) ./cmd/fairlane -run TestEveryOption -sdks python,js

ui: ## the dashboard: types, style, the built files, and its tests in Chromium
	ui/ci

lint: lint-new ## gofmt, go mod tidy, golangci-lint, buf, API compatibility
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "gofmt: $$unformatted"; exit 1; fi
	$(GO) mod tidy -diff
	cd proto && $(BUF) lint
	$(wildcard .ci/apidiff)

# Neither check needs git history. CONTRIBUTING.md and docs/releasing.md say how to update the two files that replace it.
lint-new: $(LINT)
	.ci/lint $(LINT)
	cd bench && ../.ci/lint $(LINT)
	cd proto && $(BUF) breaking --against ../.ci/released.binpb

UNOPTIMIZED := -gcflags='all=-N -l -dwarf=false'
cross: $(LINT) ## vet everything, tests included, for macOS; lint the binary and the Go client for Windows
	GOOS=darwin GOARCH=arm64 $(GO) vet $(UNOPTIMIZED) ./...
	GOOS=darwin GOARCH=arm64 $(GO) vet -C bench $(UNOPTIMIZED) ./...
	GOOS=windows GOARCH=amd64 $(GO) vet $(UNOPTIMIZED) ./client/...
	GOOS=windows GOARCH=amd64 .ci/lint $(LINT) --tests=false ./cmd/... ./cluster/... ./client/...
	GOOS=windows GOARCH=amd64 .ci/lint $(LINT) ./e2e/windows

$(LINT): # where micromamba is there, conda-forge's program saves minutes of compiling
	if command -v micromamba >/dev/null && \
		micromamba create -y -q -p $(@D) --override-channels -c conda-forge golangci-lint=$(GOLANGCI_LINT_VERSION:v%=%); \
	then ln -sf bin/golangci-lint $@; \
	else GOBIN=$(@D) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION); fi

tools: ## the pinned code generators, into bin/
	GOBIN=$(BIN) $(GO) install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO_VERSION)
	GOBIN=$(BIN) $(GO) install connectrpc.com/connect/cmd/protoc-gen-connect-go@$(PROTOC_GEN_CONNECT_GO_VERSION)

kube-tools: ## Helm, a Kubernetes control plane and Compose for e2e/deploy, into bin/kube/bin; needs micromamba
	micromamba create -y -q -p $(BIN)/kube --override-channels -c conda-forge $(KUBE_TOOLS)

generate: tools ## Go code from proto/, then what follows from the option table and the version
	cd proto && PATH="$(BIN):$$PATH" $(BUF) generate
	$(GO) run ./internal/options/gen
	$(GO) run ./internal/buildinfo/gen
	cp deploy/monitoring/alerts.yml deploy/helm/fairlane/files/
	$(GO) test ./cmd/fairlane -run TestCommandsPage -rewrite

check-generate: tools ## fails when proto/gen is not what make generate writes; Go tests check the other generated files
	rm -rf $(BIN)/.generated
	cd proto && PATH="$(BIN):$$PATH" $(BUF) generate --output $(BIN)/.generated
	@diff -r -q $(BIN)/.generated/gen proto/gen || { echo "proto/gen is out of date: run make generate"; exit 1; }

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
	$(GO) test -count=1 ./cmd/fairlane -run TestWhatIf -whatif
	$(GO) test -count=1 -timeout 120m -v $(E2E_FLAGS) ./e2e -chaos.full
	$(MAKE) sdk SCENARIO_FLAGS=-long PROXY_FLAGS=

scale: ## what a million waiting jobs, snapshots under load and 10,000 workers cost: real processes, 8 GiB of memory (minutes)
	$(GO) test -count=1 -timeout 60m -v -run TestScale $(E2E_FLAGS) ./e2e -scale.full

bench: build ## Fairlane beside raft alone, a bare echo and other queues, as a table; BENCH_FLAGS: see bench/README.md (most of an hour)
	cd bench && $(GO) run . $(BENCH_FLAGS)

gobench: ## Go benchmarks of all rooms; BENCH=pattern takes some
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -timeout 60m ./...

fsm-cost: ## the state machine's instructions and allocations in two commits: OLD=main, NEW=the working tree; needs valgrind
	GO=$(GO) internal/fsmcost/compare $(OLD) $(NEW)

clean: ## removes bin/
	rm -rf $(BIN)
