# Trunkline. make help lists the targets. Go, make and git are enough for make build and make test.

GO      ?= go
MODULE  := github.com/trunkline-mq/trunkline
# A build in a clone adds its commit to the version number. Git tags have no effect.
NUMBER  := $(shell cat internal/buildinfo/VERSION)
COMMIT  := $(shell [ -e .git ] && git describe --always --exclude '*' --abbrev=12 --dirty=.dirty 2>/dev/null)
VERSION ?= $(NUMBER)$(addprefix +,$(COMMIT))

# Development tools, pinned here and not in go.mod: what builds the product does not depend on them.
STATICCHECK            := honnef.co/go/tools/cmd/staticcheck@v0.8.2
PROTOC_GEN_GO          := v1.36.12
PROTOC_GEN_GO_GRPC     := v1.6.2
# The linters for Python with all that they need, and the libraries that our Python code imports.
PYTHON_PINS := ruff==0.17.8 mypy==2.5.0 ast_serialize==0.13.1 librt==0.17.0 mypy_extensions==1.2.0 pathspec==1.1.1 \
	typing_extensions==4.16.0 types-grpcio==1.85.0.20261028 types-protobuf==7.37.0.20261223 grpcio==1.86.1 protobuf==7.37.1 \
	nats-py==2.16.0 confluent-kafka==2.16.2
VENV := bin/tools/python

VENV_PACKAGES = $(if $(shell python3 -c 'import ensurepip; print(1)' 2>/dev/null),,python3 python3-venv)

# unless-installed returns the packages $(2) if the program $(1) is missing.
unless-installed = $(if $(shell command -v $(1) 2>/dev/null),,$(2))

ZOOKEEPER_PACKAGES = $(call unless-installed,java,openjdk-17-jre-headless) $(if $(wildcard /usr/share/java/zookeeper.jar),,libzookeeper-java)
C_PACKAGES         = $(call unless-installed,gcc,gcc libc6-dev) $(if $(wildcard /usr/include/librdkafka),,librdkafka-dev)
BENCH_PACKAGES     = $(strip $(ZOOKEEPER_PACKAGES) $(C_PACKAGES) $(call unless-installed,mvn,maven) $(call unless-installed,javac,openjdk-17-jdk-headless))

# The missing Debian packages of the second tier.
SYSTEM_PACKAGES = $(strip \
	$(C_PACKAGES) \
	$(if $(shell nc -h 2>&1 | grep OpenBSD),,netcat-openbsd) \
	$(call unless-installed,curl,curl) \
	$(call unless-installed,kcat,kcat) \
	$(call unless-installed,openssl,openssl) \
	$(call unless-installed,protoc,protobuf-compiler) \
	$(call unless-installed,mkfs.ext4,e2fsprogs) \
	$(call unless-installed,mkfs.xfs,xfsprogs) \
	$(ZOOKEEPER_PACKAGES) \
	$(call unless-installed,etcd,etcd-server) \
	$(VENV_PACKAGES) \
	$(if $(wildcard /usr/lib/python3/dist-packages/grpc),,python3-grpcio) \
	$(if $(wildcard /usr/lib/python3/dist-packages/google/protobuf),,python3-protobuf))

# Those that the third tier adds.
RELEASE_PACKAGES = $(strip \
	$(call unless-installed,mvn,maven) \
	$(call unless-installed,javac,openjdk-17-jdk-headless) \
	$(call unless-installed,promtool,prometheus) \
	$(call unless-installed,npm,npm) \
	$(call unless-installed,ip,iproute2) \
	$(call unless-installed,chromium,chromium fonts-dejavu-core))

# Its missing programs that Debian does not have. They come from conda-forge.
CONDA := $(CURDIR)/bin/tools/conda
CONDA_PACKAGES := $(strip \
	$(call unless-installed,helm,kubernetes-helm=4.2.0) \
	$(call unless-installed,kube-apiserver,kubernetes-server=1.34.3) \
	$(call unless-installed,weed,seaweedfs=4.18) \
	$(call unless-installed,minio,minio-server=2025.01.20.14.49.07) \
	$(call unless-installed,docker-compose,docker-compose=5.5.1))

# The folder of a test decides its tier. The first tier has all folders that these three lists do not name.
SYSTEM   := server/test/system server/test/bench plugins/storage/crashtest $(addprefix plugins/metadata/,zookeeper etcd metadatatest)
COMBINED := server/test/combined
RELEASE  := server/test/release
# The second tier repeats these folders with the race detector.
RACED    := $(addprefix server/internal/,broker cluster coordinator front/text log peer replication service) \
	$(addprefix server/test/,cluster kafkawire) clients/go plugins/host plugins/storage/logdir plugins/storage/stream

# packages lists the packages with tests in the folders $(1), except those in the folders $(2).
packages = $$($(GO) list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(1:%=./%/...)$(if $(2), | grep -Ev '^$(MODULE)/($(subst $() ,|,$(2)))(/|$$)'))

# Many tests mostly wait, so more of them run at once than there are cores. TESTFLAGS='-run Name -v' adds flags.
TESTJOBS  ?= 4
TESTFLAGS ?=
# A program through which each test program and staticcheck are started.
TESTEXEC  ?=
# The compiler, the linker and the linters are faster if they collect garbage less often. Tests run without this setting.
TOOL_GC   := GOGC=400

PAUSEGAP  ?= 400ms
FUZZTIME  ?= 10m
BENCH     ?= .
ROUNDS    ?= 1000
KILLTIME  ?= 60s
SEEDS     ?= 20
KILLS     ?= 50
STEPS     ?= 240
OUTAGE    ?= 60s
RECORDS   ?= 1000000
GROUPRECORDS ?= 100000
MESSAGES  ?= 100000
BRIDGEKILLS ?= 30
BROKERKILLS ?= 15
CHAOSTIME ?= 30m
CHAOSSEED ?= 0
SWAPS     ?= 1000
METADATA  ?= zookeeper
PROTO_OUT ?= .
TOOLS     := $(CURDIR)/bin/tools/$(PROTOC_GEN_GO)-$(PROTOC_GEN_GO_GRPC)
PROTOS    := $(sort $(shell find protocol/pluginpb -name '*.proto'))

# Where make dist puts its files.
DIST      ?= $(CURDIR)/bin/dist

.PHONY: build chart help dist dist-test image run test test-paused test-cluster test-system test-combined test-race test-release test-all test-programs race-programs system-tools conda-tools test-tools chaos chaos-combined chaos-groups chaos-bridge chaos-brokers chaos-cluster chaos-growth chaos-plugins lint lint-go lint-python lint-javascript python-tools bench bench-peers fuzz proto proto-tools clean
.DELETE_ON_ERROR:

# CGO_ENABLED=0 makes static programs, as make dist does.
build: ## build bin/trunkline-server and bin/trunkline
	CGO_ENABLED=0 $(TOOL_GC) $(GO) build -trimpath -ldflags '-X main.version=$(VERSION)' -o bin/trunkline-server ./server
	CGO_ENABLED=0 $(TOOL_GC) $(GO) build -trimpath -ldflags '-X main.version=$(VERSION)' -o bin/trunkline ./clients/cli

help: ## list these targets
	@sed -n 's/^\([a-z-]*\):.* ## /\1 /p' Makefile | while read -r target text; do printf '%-15s %s\n' "$$target" "$$text"; done

# GOARCH=arm64 or amd64 chooses the machine.
dist: ## build a static tar.gz and a Debian package in bin/dist
	@GO='$(GO)' VERSION='$(VERSION)' GOARCH="$$($(GO) env GOARCH)" DIST='$(DIST)' packaging/build

# ENGINE=podman chooses the engine, and ENGINE=none only writes the archive. The default is the first that answers.
IMAGE := trunkline:latest
image: ## build the container image in bin/dist, and load it into docker, podman or buildah
	@GO='$(GO)' VERSION='$(VERSION)' GOARCH="$$($(GO) env GOARCH)" IMAGE='$(IMAGE)' ENGINE='$(ENGINE)' packaging/image

# A chart can read only its own folder. A test fails if these copies are outdated.
chart: ## copy the version number, the alert rules and the dashboard into the Helm chart
	sed -i -e 's/^version: .*/version: $(NUMBER)/' -e 's/^appVersion: .*/appVersion: "$(NUMBER)"/' packaging/helm/Chart.yaml
	cp conf/prometheus-alerts.yaml conf/grafana-dashboard.json packaging/helm/files/

# Installs the package in a new Debian 12, runs the server there and removes the package. As root; takes two minutes.
dist-test: dist ## install and run the package in a new Debian 12; as root
	@command -v debootstrap >/dev/null || { echo 'make dist-test: debootstrap is missing; apt-get install debootstrap' >&2; exit 1; }
	@set -e; system=$$(mktemp -d); trap 'rm -rf "$$system"' EXIT; \
		debootstrap --variant=minbase bookworm "$$system" >"$$system.log" || { cat "$$system.log" >&2; exit 1; }; rm "$$system.log"; \
		packaging/install-test "$$(ls -t '$(DIST)'/*_"$$(dpkg --print-architecture)".deb | head -n 1)" "$$system"

# ARGS="--data DIR" hands flags to the server.
run: build ## build and start a server
	exec bin/trunkline-server $(ARGS)

# programs builds the programs for all tests into the directory $(1), with the build flags $(2). go-test uses them and runs go
# test with the arguments $(2). GOFLAGS reaches the builds that tests start, so that all share one cache. -count=1: Go's test
# cache does not track those programs. make lint runs go vet. Without symbol tables (-s), programs are linked and hashed faster.
programs = $(TOOL_GC) $(GO) build $(2) -ldflags '-s -X main.version=dev' -o $(1)/ ./server/trunkline-server ./clients/trunkline
go-test  = TRUNKLINE_TEST_REQUIRE=1 TRUNKLINE_TEST_BIN='$(CURDIR)/$(1)' $(TOOL_GC) $(GO) test -exec 'env -u GOGC $(TEST_ENV) $(TESTEXEC)' \
	-vet=off -count=1 -p $(TESTJOBS) -timeout 30m $(2) $(TESTFLAGS)
PLAIN_TARGETS := lint-go test test-system test-combined test-release test-cluster test-programs
TEST_GOFLAGS  := $(shell $(GO) env GOFLAGS) -trimpath -ldflags=-s
$(PLAIN_TARGETS) test-race race-programs: export GOFLAGS := $(TEST_GOFLAGS)
$(PLAIN_TARGETS): export CGO_ENABLED := 0

test-programs:
	$(call programs,bin/test)

race-programs:
	$(call programs,bin/test-race,-race)

test: test-programs ## the first tier: unit tests, clusters inside the tests, a few real servers; needs only Go, make and git
	$(call go-test,bin/test,-parallel 4 $(call packages,.,$(SYSTEM) $(COMBINED) $(RELEASE)) ./$(COMBINED)/model)

# PAUSEGAP is the mean time between two pauses. To examine one test: PAUSEGAP=5ms TESTFLAGS='-run Name -count 20'.
test-paused: ## the first tier, while its processes are repeatedly stopped for 400 ms; needs Linux
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/tools/paused ./server/test/harness/paused
	$(MAKE) --no-print-directory test TESTEXEC='$(TESTEXEC) $(CURDIR)/bin/tools/paused -gap $(PAUSEGAP)'

# With more packages at a time, brokers on two cores miss their own time limits.
test-system test-cluster test-release test-race: TESTJOBS := 3
test-system: system-tools test-programs ## of the second tier: real processes, disks, ZooKeeper and etcd, and the manual
	$(call go-test,bin/test,-parallel 3 $(call packages,$(SYSTEM)))

test-combined: ## of the second tier: a fixed number of random scenarios that combine all features
	$(call go-test,bin/test,./$(COMBINED) -scenarios 200)

# A process with the race detector waits a second before it ends, unless GORACE says otherwise. -cpu 1: the timers of a
# synctest bubble share one context of the detector, which crashes if two threads run timers at once (Go issue 78156).
test-race: TEST_ENV := GORACE=atexit_sleep_ms=0
test-race: race-programs ## of the second tier: the folders in RACED with the race detector; needs gcc
	$(call go-test,bin/test-race,-race -cpu 1 -parallel 2 $(call packages,$(RACED)))

test-release: export PATH := $(PATH):$(CONDA)/bin
test-release: test-tools test-programs ## the third tier: real Kafka, Chromium, packaging, seeded bugs, random faults
	$(call go-test,bin/test,-parallel 3 $(call packages,$(RELEASE)))

test-all: ## all three tiers; as root on Debian it installs what it needs
	$(MAKE) -j1 -k --no-print-directory test test-system test-combined test-race test-release

test-cluster: test-programs ## the tests of clusters and replication; needs Java, ZooKeeper, etcd and python3-grpcio
	$(call go-test,bin/test,-parallel 3 $(addprefix ./server/test/system/,cluster replication zookeeper etcd quorum) ./server/test/cluster \
		$(addprefix ./server/internal/,coordinator/... replication/... service/...) ./plugins/metadata/zookeeper ./plugins/metadata/etcd)

# apt-install installs the Debian packages $(1), if there are any.
define apt-install
@[ -z '$(1)' ] || { command -v apt-get >/dev/null && [ "$$(id -u)" = 0 ]; } || \
	{ echo 'make $@: these packages are missing; install them, or run as root on Debian: $(1)' >&2; exit 1; }
$(if $(1),apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $(1))
endef

system-tools: python-tools ## install what the second tier needs; as root
	$(call apt-install,$(SYSTEM_PACKAGES))

test-tools: system-tools conda-tools ## install what all tiers need; as root
	$(call apt-install,$(RELEASE_PACKAGES))

conda-tools: ## install helm, kube-apiserver, weed, minio and docker-compose below bin, unless they are on the PATH; needs micromamba
	@[ -z '$(CONDA_PACKAGES)' ] || [ "$$(cat '$(CONDA)/pins' 2>/dev/null)" = '$(CONDA_PACKAGES)' ] || { \
		rm -rf '$(CONDA)' && micromamba create -q -y -p '$(CONDA)' --override-channels -c conda-forge $(CONDA_PACKAGES) && \
		echo '$(CONDA_PACKAGES)' >'$(CONDA)/pins'; } || \
		{ echo 'make $@: put helm, kube-apiserver, weed, minio and docker-compose on the PATH, or micromamba, which installs $(CONDA_PACKAGES)' >&2; exit 1; }

python-tools: ## install the pinned Python linters and libraries below bin; needs python3 with venv
	$(call apt-install,$(VENV_PACKAGES))
	@[ -x $(VENV)/bin/python3 ] && [ "$$(cat $(VENV)/pins 2>/dev/null)" = '$(PYTHON_PINS)' ] || { \
		python3 -m venv --clear $(VENV) && $(VENV)/bin/python3 -m pip install -q --disable-pip-version-check --only-binary :all: $(PYTHON_PINS) && \
		echo '$(PYTHON_PINS)' >$(VENV)/pins; } || { echo 'make $@: this needs Python 3.11 or newer, and a package index for pip' >&2; exit 1; }

# Faults for long: power losses, full disks and kills on real file systems, kills at every named step of the lease, crashes
# of a simulated disk, kills under the Go client, and a ZooKeeper ensemble that is away. As root.
chaos: system-tools chaos-groups chaos-bridge chaos-brokers ## long fault runs: power losses, full disks, kills; as root
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos -rounds $(ROUNDS) -time $(KILLTIME)
	$(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos/step -rounds $(STEPS)
	$(GO) test -count=1 -v -timeout 2h ./plugins/storage/crashtest -seeds $(SEEDS)
	$(GO) test -count=1 -v -timeout 2h -run Kills ./server/test/system/client -kills $(KILLS) -records $(RECORDS)
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 2h -run EnsembleAway ./server/test/system/zookeeper -outage $(OUTAGE)

chaos-combined: ## random scenarios that combine all features, for CHAOSTIME; CHAOSSEED repeats one
	$(GO) test -count=1 -v -timeout 0 ./$(COMBINED) -time $(CHAOSTIME) -seed $(CHAOSSEED)

# Members of a consumer group, and its server, that are stopped and killed under load.
chaos-groups: ## kill members of a group and their server under load
	$(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos/groups -records $(GROUPRECORDS) -rate 1500 -kills 5

# A bridge, its server and its NATS server that are killed while messages are copied in both directions.
chaos-bridge: ## kill a bridge and the servers at both of its ends
	$(GO) test -count=1 -v -timeout 2h -run Kills ./server/test/system/bridge -messages $(MESSAGES) -kills $(BRIDGEKILLS)

# Random faults in a cluster with three replicas, and the controls that show that the checker finds loss. As root.
# METADATA=etcd runs the random faults alone, on three members of etcd.
chaos-cluster: export PATH := $(PATH):$(CONDA)/bin
chaos-cluster: system-tools conda-tools ## random faults in a replicated cluster for CHAOSTIME; as root
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 0 ./server/test/release/chaos/cluster -time $(CHAOSTIME) -seed $(CHAOSSEED) \
		-metadata $(METADATA) $(if $(filter etcd quorum,$(METADATA)),-run RandomFaults,-sound)

# Three brokers become five, one is drained and removed, one dies and is replaced, and all restart in turn.
chaos-growth: system-tools ## grow, shrink and heal a cluster under load
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 30m -run Grows ./server/test/release/chaos/cluster

# An included partitioner, one in Go and one in Python, on three brokers of which one is killed again and again.
chaos-plugins: system-tools ## swap and reload partitioners SWAPS times in a cluster under load
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 1h -run SwapsAndReloads ./server/test/system/plugins -swaps $(SWAPS)

# Brokers of a cluster that are killed one after the other under load. Then all recorded sessions at each of three brokers,
# and the tests with NATS libraries at the last of three.
chaos-brokers: ## kill the brokers of a cluster in turn under load
	$(GO) test -count=1 -v -timeout 2h -run Killed ./server/test/system/cluster -kills $(BROKERKILLS) -interval 10s
	$(GO) test -count=1 -timeout 2h -run InACluster ./server/test/transcript -everywhere
	$(GO) test -count=1 -timeout 2h -run 'NATS|JetStream|Library|Service|Drain|EchoHears' -skip LameDuck ./server/test/system/integration ./server/test/system/natsdiff \
		./server/internal/service/simtest -brokers 3

lint: lint-python lint-javascript lint-go ## check the code in all three languages

lint-go: ## check formatting, go vet, staticcheck and the house rules
	@unformatted="$$(gofmt -l clients internal packaging plugins protocol server)"; \
		[ -z "$$unformatted" ] || { echo 'make lint: run gofmt -w on:' $$unformatted >&2; exit 1; }
	$(TOOL_GC) $(GO) vet ./...
	$(TOOL_GC) GOMEMLIMIT=3GiB $(GO) run -exec 'env $(TESTEXEC)' $(STATICCHECK) ./...
	$(GO) test -vet=off -count=1 ./server/internal/lint

# example prints the block of a guide that has the kind and the name $(1), without the indentation of its step.
example = awk -v title="$(1)" '/^ *```/ { at = index($$0, "`"); shown = substr($$0, at + 3) == title; next } \
	shown { print substr($$0, at) }' docs/guides/*.md

# The examples of the manual are checked as files. Tests need no types.
PYTHON_FILES = $(shell find clients internal packaging plugins protocol server -name '*.py' -not -path '*/node_modules/*') $(PYTHON_EXAMPLES:%=bin/tools/%)
PYTHON_EXAMPLES := worker.py receipts.py batch.py
lint-python: python-tools ## check the Python code with ruff and mypy
	@for name in $(PYTHON_EXAMPLES); do \
		$(call example,python $$name) >bin/tools/$$name && [ -s bin/tools/$$name ] || exit 1; done
	$(VENV)/bin/ruff check -q $(PYTHON_FILES)
	$(VENV)/bin/ruff format -q --diff $(PYTHON_FILES)
	$(VENV)/bin/python3 -m mypy --strict --cache-dir bin/tools/mypy-cache $(filter-out server/test/%,$(PYTHON_FILES))

# The tools are installed below bin, and check a copy of the script there. The go.mod hides the Go files of npm packages.
CONSOLE  := server/internal/front/web/console
JS_TOOLS := bin/tools/javascript
lint-javascript: ## check the JavaScript of the console and the manual with eslint and tsc; needs npm
	$(call apt-install,$(if $(shell command -v npm 2>/dev/null),,npm))
	@mkdir -p $(JS_TOOLS) && echo 'module tools' >$(JS_TOOLS)/go.mod && cp $(CONSOLE)/lint/* $(CONSOLE)/static/*.js $(JS_TOOLS)
	@$(call example,js shop.mjs) >$(JS_TOOLS)/shop.mjs && [ -s $(JS_TOOLS)/shop.mjs ]
	@cd $(JS_TOOLS) && { cmp -s package-lock.json node_modules/pins || \
		{ npm ci --loglevel=error --ignore-scripts --no-audit --no-fund && cp package-lock.json node_modules/pins; }; }
	cd $(JS_TOOLS) && node_modules/.bin/eslint --max-warnings 0 console.js shop.mjs && node_modules/.bin/tsc

bench: ## run the benchmarks that match BENCH
	$(GO) test -run '^$$' -bench '$(BENCH)' ./...

# ROWS=2,13,18a selects rows, and leaves the page as it is. ROUNDS and ROUND are the number and length of the rounds.
# OTHER is a folder with another build, which takes turns too. PEERS=false leaves out Kafka and JetStream, and
# BARE=false the bare server.
bench-peers: BARE := true
bench-peers: ROUNDS := 3
bench-peers: PEERS := true
bench-peers: ROUND := 2s
bench-peers: export CGO_ENABLED := 0
bench-peers: export TRUNKLINE_TEST_REQUIRE := 1
bench-peers: ## measure beside Kafka and JetStream, and rewrite docs/reference/benchmarks.md; as root on Debian it installs what it needs
	$(call apt-install,$(BENCH_PACKAGES))
	$(GO) test -run '^$$' -bench 'Peers$$' -benchtime 1x -timeout 0 ./server/test/bench \
		-rows '$(ROWS)' -rounds $(ROUNDS) -round $(ROUND) -peers=$(PEERS) -bare=$(BARE) -other '$(abspath $(OTHER))' -page '$(CURDIR)/docs/reference/benchmarks.md'

# Each fuzz target for FUZZTIME; go test takes one at a time. FUZZTIME=10s is a quick look.
fuzz: ## run each fuzz target for FUZZTIME
	@set -e; for pkg in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
			echo "$$pkg $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$pkg; \
		done; \
	done

# Makes the generated code anew, below PROTO_OUT.
proto: proto-tools ## generate the code of the plugin contracts; needs protoc
	@command -v protoc >/dev/null || { echo 'make proto: protoc is missing; apt-get install protobuf-compiler' >&2; exit 1; }
	PATH="$(TOOLS):$$PATH" protoc -I . \
		--go_out=$(PROTO_OUT) --go_opt=module=$(MODULE) \
		--go-grpc_out=$(PROTO_OUT) --go-grpc_opt=module=$(MODULE) $(PROTOS)

# protoc runs its generators as programs, so these are installed where a version change is noticed.
proto-tools: $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc

$(TOOLS)/protoc-gen-go:
	GOBIN=$(TOOLS) $(GO) install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO)

$(TOOLS)/protoc-gen-go-grpc:
	GOBIN=$(TOOLS) $(GO) install google.golang.org/grpc/cmd/protoc-gen-go-grpc@$(PROTOC_GEN_GO_GRPC)

clean: ## remove bin
	rm -rf bin
