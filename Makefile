# Trunkline. make help lists the targets. Go, make and git are enough for make build and make test.

GO      ?= go
MODULE  := github.com/trunkline-mq/trunkline
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)

# Development tools, pinned here and not in go.mod: what builds the product does not depend on them.
STATICCHECK            := honnef.co/go/tools/cmd/staticcheck@v0.8.2
PROTOC_GEN_GO          := v1.36.12
PROTOC_GEN_GO_GRPC     := v1.6.2
# The linters for Python with all that they need, and the libraries that our Python code imports.
PYTHON_PINS := ruff==0.17.8 mypy==2.5.0 ast_serialize==0.13.1 librt==0.17.0 mypy_extensions==1.2.0 pathspec==1.1.1 \
	typing_extensions==4.16.0 types-grpcio==1.85.0.20261028 types-protobuf==7.37.0.20261223 grpcio==1.86.1 protobuf==7.37.1 \
	nats-py==2.16.0
VENV := bin/tools/python

VENV_PACKAGES = $(if $(shell python3 -c 'import ensurepip; print(1)' 2>/dev/null),,python3 python3-venv)

# The Debian packages that Kafka and a cluster need.
JAVA_PACKAGES = $(strip \
	$(if $(shell command -v java 2>/dev/null),,openjdk-17-jre-headless) \
	$(if $(wildcard /usr/share/java/zookeeper.jar),,libzookeeper-java) \
	$(if $(shell command -v mvn 2>/dev/null),,maven))

# Programs that make test-all needs, and the Debian packages that have them.
TEST_PACKAGES = $(strip \
	$(if $(shell command -v gcc 2>/dev/null),,gcc libc6-dev) \
	$(if $(shell nc -h 2>&1 | grep OpenBSD),,netcat-openbsd) \
	$(if $(shell command -v curl 2>/dev/null),,curl) \
	$(if $(shell command -v kcat 2>/dev/null),,kcat) \
	$(if $(shell command -v openssl 2>/dev/null),,openssl) \
	$(if $(shell command -v protoc 2>/dev/null),,protobuf-compiler) \
	$(if $(shell command -v mkfs.ext4 2>/dev/null),,e2fsprogs) \
	$(if $(shell command -v mkfs.xfs 2>/dev/null),,xfsprogs) \
	$(JAVA_PACKAGES) \
	$(if $(shell command -v etcd 2>/dev/null),,etcd-server) \
	$(if $(shell command -v promtool 2>/dev/null),,prometheus) \
	$(if $(shell command -v node 2>/dev/null),,nodejs) \
	$(VENV_PACKAGES) \
	$(if $(wildcard /usr/lib/python3/dist-packages/grpc),,python3-grpcio) \
	$(if $(wildcard /usr/lib/python3/dist-packages/google/protobuf),,python3-protobuf) \
	$(if $(shell command -v chromium 2>/dev/null),,chromium fonts-dejavu-core) \
	$(if $(shell command -v npm 2>/dev/null),,npm))

# Packages below server/test that make test does not even compile. Elsewhere, testenv.Long leaves single tests out,
# and the build tag short leaves out files that import large libraries.
LONG := backup bench bridge chaos client cluster console dist etcd fault kafka kafkaclients kafkadiff kafkawire natsdiff npm replication stores zookeeper

# The packages that take longest start first, so that both cores are busy until the end.
SHORT_FIRST := $(addprefix ./server/test/,integration plugins cli transcript)

# The jobs of make test-all, the longest first. raced/NAME and plain/NAME test server/test/NAME with and without the race
# detector, which makes tests several times slower. The plain ones check another test's checker, measure, copy large
# records, or mostly start and kill processes.
JOBS := raced/others plain/replication plain/cluster raced/chaos/cluster plain/chaos/cluster raced/cluster \
	plain/others plain/rest plain/dist plain/bridge plain/zookeeper plain/etcd plain/stores plain/chaos/step
# The job plain/others runs two of these light packages at a time.
PLAIN_OTHERS := $(addprefix server/test/,backup kafka kafkaclients kafkadiff chaos bench fault natsdiff chaos/groups console npm permissions httpapi) \
	plugins/storage/crashtest plugins/metadata/metadatatest protocol/partition
# raced/others has these packages with many goroutines. Each word is a pattern for grep.
RACED_OTHERS := /clients/go$$ /plugins/host /plugins/storage/logdir /plugins/storage/stream /server/internal/broker$$ /server/internal/cluster \
	/server/internal/coordinator$$ /server/internal/front/text /server/internal/log/commitlog /server/internal/log/subjectindex \
	/server/internal/peer /server/internal/replication /server/internal/service$$ /server/test/system/client$$ /server/test/system/compaction /server/test/kafkawire
# In all other packages, plain/rest runs the tests that make test has left out. It has listed them in this file.
LEFT_OUT := $(CURDIR)/bin/test/left-out
UNTESTED := $(filter-out $(notdir $(JOBS) $(PLAIN_OTHERS) $(subst $$,,$(RACED_OTHERS))),$(LONG))
$(if $(UNTESTED),$(error no job of test-all has these packages of LONG: $(UNTESTED)))

# Two jobs share each of these packages. The cluster's mechanisms run once with the race detector, and long loads without.
RACED_OF_cluster := TestBrokerJoins TestSingleReplicaMoves TestFailoverKeeps TestNextCoordinatorKeepsPos TestDeathOfA \
	TestMembersOfAGroup TestJetStreamWorks TestRequestsReach TestCutLinks TestRetriesAreRecognizedAfter TestDamageOfAll
RACED_OF_chaos/cluster := TestRandomFaults

# Many tests mostly wait, so more of them run at once than there are cores. TESTFLAGS='-run Name -v' adds flags.
TESTJOBS  ?= 4
TESTFLAGS ?=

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

.PHONY: build help dist dist-test run test test-cluster test-all test-programs test-tools chaos chaos-groups chaos-bridge chaos-brokers chaos-cluster chaos-growth chaos-plugins lint lint-go lint-python lint-javascript python-tools bench bench-peers fuzz proto proto-tools clean
.DELETE_ON_ERROR:

# CGO_ENABLED=0 makes static programs, as make dist does.
build: ## build bin/trunkline-server and bin/trunkline
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-X main.version=$(VERSION)' -o bin/trunkline-server ./server
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-X main.version=$(VERSION)' -o bin/trunkline ./clients/cli

help: ## list these targets
	@sed -n 's/^\([a-z-]*\):.* ## /\1 /p' Makefile | while read -r target text; do printf '%-15s %s\n' "$$target" "$$text"; done

# GOARCH=arm64 or amd64 chooses the machine.
dist: ## build a static tar.gz and a Debian package in bin/dist
	@GO='$(GO)' VERSION='$(VERSION)' GOARCH="$$($(GO) env GOARCH)" DIST='$(DIST)' packaging/build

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
# test with the arguments $(3). GOFLAGS reaches the builds that tests start, so that all share one cache. -count=1: Go's test
# cache does not track those programs. make lint runs go vet. Without symbol tables (-s), programs are linked and hashed faster.
programs = $(GO) build $(2) -ldflags '-s -X main.version=dev' -o $(1)/ ./server/trunkline-server ./clients/trunkline
go-test  = TRUNKLINE_TEST_BIN='$(CURDIR)/$(1)' $(GO) test $(2) -vet=off -count=1 -p $(TESTJOBS) $(3) $(TESTFLAGS)
TEST_GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -ldflags=-s
lint-go test test-cluster test-programs: export GOFLAGS := $(TEST_GOFLAGS)

lint-go test: export CGO_ENABLED := 0
test: export TRUNKLINE_TEST_LEFT_OUT := $(LEFT_OUT)
test: build ## the quick tests, with real servers and plugins; needs only Go, make and git
	$(call programs,bin/test)
	@: >'$(LEFT_OUT)'
	$(call go-test,bin/test,,-short -tags short -parallel 4 -timeout 10m $(SHORT_FIRST) $$($(GO) list ./... | grep -v $(LONG:%=-e /server/test/%)))
	@echo 'Left out, see make test-all: the race detector, clusters, ZooKeeper, etcd, Kafka, bridges, clients in other languages, packaging, runs with faults and with each store, tests that need root, nc or curl.'

test-cluster: export CGO_ENABLED := 0
test-cluster: export TRUNKLINE_TEST_REQUIRE := 1
test-cluster: ## the tests of clusters and replication; needs Java, ZooKeeper, etcd and python3-grpcio
	$(call programs,bin/test)
	$(call go-test,bin/test,,-timeout 20m $(addprefix ./server/test/,cluster replication zookeeper etcd) ./plugins/metadata/zookeeper ./plugins/metadata/etcd)

# Three jobs run at a time. With five, brokers on two cores miss their own time limits.
test-all: test test-tools python-tools ## every test, partly with the race detector; as root on Debian it installs what it needs
	TRUNKLINE_TEST_REQUIRE=1 $(MAKE) -s -j3 -k --output-sync --no-print-directory SHARED=1 $(JOBS)

test-programs:
	CGO_ENABLED=0 $(call programs,bin/test)
	$(call programs,bin/test-race,-race)

raced/%: TESTJOBS := 1
plain/%: TESTJOBS := 1

# share returns the flag $(1) with the tests $(2), in test-all and if there are any.
share = $(and $(SHARED),$(2),$(1) '$(subst $() ,|,$(2))')
# A process with the race detector waits a second before it ends, unless GORACE says otherwise.
raced = GOFLAGS='$(TEST_GOFLAGS)' GORACE=atexit_sleep_ms=0 $(call go-test,bin/test-race,-race,-parallel 2 -timeout 30m $(1))
plain = GOFLAGS='$(TEST_GOFLAGS)' CGO_ENABLED=0 $(THREADS) $(call go-test,bin/test,,-parallel 3 -timeout 30m $(1))
# Dozens of processes share the cores, and their idle threads would take a quarter of the time.
$(addprefix plain/,cluster replication chaos/cluster transcript zookeeper etcd): THREADS := GOMAXPROCS=1

raced/%: test-programs
	$(call raced,$(call share,-run,$(RACED_OF_$*)) ./server/test/$*)
plain/%: test-programs
	$(call plain,$(call share,-skip,$(RACED_OF_$*)) ./server/test/$*)
raced/others: test-programs
	$(call raced,$$($(GO) list ./... | grep $(RACED_OTHERS:%=-e '%')))
plain/others plain/rest: TESTJOBS := 2
plain/others: test-programs
	$(call plain,$(PLAIN_OTHERS:%=./%))
plain/rest: test-programs
	left=$$(grep -v $(RACED_OTHERS:%=-e '%') $(patsubst %,-e '/%$$',$(PLAIN_OTHERS) $(patsubst raced/%,server/test/%,$(JOBS:plain/%=raced/%))) '$(LEFT_OUT)') && \
		$(call plain,-run "^($$(echo "$$left" | cut -d' ' -f1 | sort -u | paste -sd'|'))\$$" $$(echo "$$left" | cut -d' ' -f2- | sort -u))

# apt-install installs the Debian packages $(1), if there are any.
define apt-install
@[ -z '$(1)' ] || { command -v apt-get >/dev/null && [ "$$(id -u)" = 0 ]; } || \
	{ echo 'make $@: these packages are missing; install them, or run as root on Debian: $(1)' >&2; exit 1; }
$(if $(1),apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $(1))
endef

test-tools: ## install the Debian packages that test-all needs; as root
	$(call apt-install,$(TEST_PACKAGES))

python-tools: ## install the pinned Python linters and libraries below bin; needs python3 with venv
	$(call apt-install,$(VENV_PACKAGES))
	@[ -x $(VENV)/bin/python3 ] && [ "$$(cat $(VENV)/pins 2>/dev/null)" = '$(PYTHON_PINS)' ] || { \
		python3 -m venv --clear $(VENV) && $(VENV)/bin/python3 -m pip install -q --disable-pip-version-check --only-binary :all: $(PYTHON_PINS) && \
		echo '$(PYTHON_PINS)' >$(VENV)/pins; } || { echo 'make $@: this needs Python 3.11 or newer, and a package index for pip' >&2; exit 1; }

# Faults for long: power losses, full disks and kills on real file systems, kills at every named step of the lease, crashes
# of a simulated disk, kills under the Go client, and a ZooKeeper ensemble that is away. As root.
chaos: test-tools chaos-groups chaos-bridge chaos-brokers ## long fault runs: power losses, full disks, kills; as root
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos -rounds $(ROUNDS) -time $(KILLTIME)
	$(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos/step -rounds $(STEPS)
	$(GO) test -count=1 -v -timeout 2h ./plugins/storage/crashtest -seeds $(SEEDS)
	$(GO) test -count=1 -v -timeout 2h -run Kills ./server/test/system/client -kills $(KILLS) -records $(RECORDS)
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 2h -run EnsembleAway ./server/test/system/zookeeper -outage $(OUTAGE)

# Members of a consumer group, and its server, that are stopped and killed under load.
chaos-groups: ## kill members of a group and their server under load
	$(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos/groups -records $(GROUPRECORDS) -rate 1500 -kills 5

# A bridge, its server and its NATS server that are killed while messages are copied in both directions.
chaos-bridge: ## kill a bridge and the servers at both of its ends
	$(GO) test -count=1 -v -timeout 2h -run Kills ./server/test/system/bridge -messages $(MESSAGES) -kills $(BRIDGEKILLS)

# Random faults in a cluster with three replicas, and the controls that show that the checker finds loss. As root.
# METADATA=etcd runs the random faults alone, on three members of etcd.
chaos-cluster: test-tools ## random faults in a replicated cluster for CHAOSTIME; as root
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 0 ./server/test/release/chaos/cluster -time $(CHAOSTIME) -seed $(CHAOSSEED) \
		-metadata $(METADATA) $(if $(filter etcd,$(METADATA)),-run RandomFaults,-sound)

# Three brokers become five, one is drained and removed, one dies and is replaced, and all restart in turn.
chaos-growth: test-tools ## grow, shrink and heal a cluster under load
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 30m -run Grows ./server/test/release/chaos/cluster

# An included partitioner, one in Go and one in Python, on three brokers of which one is killed again and again.
chaos-plugins: test-tools ## swap and reload partitioners SWAPS times in a cluster under load
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 1h -run SwapsAndReloads ./server/test/system/plugins -swaps $(SWAPS)

# Brokers of a cluster that are killed one after the other under load. Then all recorded sessions at each of three brokers,
# and the tests with NATS libraries at the last of three.
chaos-brokers: ## kill the brokers of a cluster in turn under load
	$(GO) test -count=1 -v -timeout 2h -run Killed ./server/test/system/cluster -kills $(BROKERKILLS) -interval 10s
	$(GO) test -count=1 -timeout 2h -run InACluster ./server/test/transcript -everywhere
	$(GO) test -count=1 -timeout 2h -run 'NATS|JetStream|Library|Service|Drain|EchoHears' -skip LameDuck ./server/test/system/integration ./server/test/system/natsdiff -brokers 3

lint: lint-python lint-javascript lint-go ## check the code in all three languages

lint-go: ## check formatting, go vet, staticcheck and the house rules
	@unformatted="$$(gofmt -l clients internal plugins protocol server)"; \
		[ -z "$$unformatted" ] || { echo 'make lint: run gofmt -w on:' $$unformatted >&2; exit 1; }
	$(GO) vet ./...
	$(GO) run $(STATICCHECK) ./...
	$(GO) test -short -count=1 ./server/internal/lint

# The example of docs/python.md is checked as a file. Tests need no types.
PYTHON_FILES = $(shell find clients internal packaging plugins protocol server -name '*.py' -not -path '*/node_modules/*') bin/tools/worker.py
lint-python: python-tools ## check the Python code with ruff and mypy
	@sed -n '/^```python worker.py$$/,/^```$$/{/^```/!p;}' docs/python.md >bin/tools/worker.py && [ -s bin/tools/worker.py ]
	$(VENV)/bin/ruff check -q $(PYTHON_FILES)
	$(VENV)/bin/ruff format -q --diff $(PYTHON_FILES)
	$(VENV)/bin/python3 -m mypy --strict --cache-dir bin/tools/mypy-cache $(filter-out server/test/%,$(PYTHON_FILES))

# The tools are installed below bin, and check a copy of the script there. The go.mod hides the Go files of npm packages.
CONSOLE  := server/internal/front/web/console
JS_TOOLS := bin/tools/javascript
lint-javascript: ## check the console's JavaScript with eslint and tsc; needs npm
	$(call apt-install,$(if $(shell command -v npm 2>/dev/null),,npm))
	@mkdir -p $(JS_TOOLS) && echo 'module tools' >$(JS_TOOLS)/go.mod && cp $(CONSOLE)/lint/* $(CONSOLE)/static/*.js $(JS_TOOLS)
	@cd $(JS_TOOLS) && { cmp -s package-lock.json node_modules/pins || \
		{ npm ci --loglevel=error --ignore-scripts --no-audit --no-fund && cp package-lock.json node_modules/pins; }; }
	cd $(JS_TOOLS) && node_modules/.bin/eslint --max-warnings 0 console.js && node_modules/.bin/tsc

bench: ## run the benchmarks that match BENCH
	$(GO) test -run '^$$' -bench '$(BENCH)' ./...

# ROWS=2,5,6a selects rows, and leaves the page as it is. ROUNDS and ROUND are the number and length of the rounds.
bench-peers: ROUNDS := 5
bench-peers: ROUND := 2s
bench-peers: export CGO_ENABLED := 0
bench-peers: export TRUNKLINE_TEST_REQUIRE := 1
bench-peers: ## measure beside Kafka and JetStream, and rewrite docs/benchmarks.md; as root on Debian it installs what it needs
	$(call apt-install,$(JAVA_PACKAGES))
	$(GO) test -run '^$$' -bench 'Peers$$' -benchtime 1x -timeout 0 ./server/test/bench \
		-rows '$(ROWS)' -rounds $(ROUNDS) -round $(ROUND) -page '$(CURDIR)/docs/benchmarks.md'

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
