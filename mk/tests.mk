# The tiers of tests, which CONTRIBUTING.md describes.

.PHONY: test-programs race-programs test-sim test-paused test-system test-combined test-long test-race test-release test-all test-cluster \
	test-portable

# The folder of a test decides its tier. The first tier has all folders that these five lists do not name.
SIM      := $(patsubst %,server/internal/%/simtest,broker coordinator log/tier replication service service/sourcing) \
	$(addprefix server/test/,cluster kafkawire permissions settings transcript harness/sim) \
	plugins clients/go internal/payload/schema protocol/kafkalog $(addprefix server/internal/,lint quorum)
SYSTEM   := server/test/system server/test/bench plugins/storage/crashtest $(addprefix plugins/metadata/,zookeeper etcd metadatatest)
COMBINED := server/test/combined
RELEASE  := server/test/release
DEPLOY   := server/test/deploy
# The third tier repeats these folders with the race detector.
RACED    := $(addprefix server/internal/,broker cluster coordinator front/text log peer replication service) \
	$(addprefix server/test/,cluster kafkawire) clients/go plugins/host plugins/storage/logdir plugins/storage/stream

# packages lists the packages with tests in the folders $(1), except those in the folders $(2).
packages = $$($(GO) list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(1:%=./%/...) \
	$(if $(2),| grep -Ev '^$(MODULE)/($(subst $() ,|,$(2)))(/|$$)'))
FIRST_TIER = $(call packages,.,$(SIM) $(SYSTEM) $(COMBINED) $(RELEASE) $(DEPLOY)) ./$(COMBINED)/model

# Many tests mostly wait, so more of them run at once than there are cores. TESTFLAGS='-run Name -v' adds flags.
TESTJOBS  ?= 4
TESTFLAGS ?=
# A program through which each test program and staticcheck are started. It turns Go's test cache off.
TESTEXEC  ?=
# The same for the compiler and the linker.
TOOLEXEC  ?=
PAUSEGAP  ?= 400ms

# Tests and benchmarks need a disk, because the server acknowledges records in a tmpfs as "memory". Many distributions mount
# a tmpfs on /tmp. t.TempDir prefers GOTMPDIR to TMPDIR. Only Linux reads these lines, because macOS has another stat, and
# make 3.81, which cannot combine override with export.
DISK_TARGETS := test test-% chaos chaos-% bench bench-%
ifeq ($(shell uname),Linux)
ifneq ($(filter tmpfs ramfs,$(shell stat -f -c %T '$(or $(TMPDIR),/tmp)' '$(GOTMPDIR)' 2>/dev/null)),)
$(DISK_TARGETS): override export TMPDIR := /var/tmp
$(DISK_TARGETS): override export GOTMPDIR := /var/tmp
endif
endif

# programs builds the programs for all tests into the directory $(1), with the build flags $(2). Without symbol tables (-s),
# programs are linked and hashed faster. Without -buildvcs=false, a tag would become their version, and trunkline plugin new
# would require a release that is not published yet.
define programs
$(TOOL_GC) $(GO) build $(2) -buildvcs=false -ldflags '-s -X main.version=dev' -o $(1)/trunkline-server ./server/trunkline-server
$(TOOL_GC) $(GO) build $(2) -buildvcs=false -ldflags '-s -X main.version=dev' -o $(1)/trunkline ./clients/trunkline
endef

# go-test runs go test with the programs in $(1) and the arguments $(2). make lint runs go vet.
go-test = TRUNKLINE_TEST_REQUIRE=1 TRUNKLINE_TEST_BIN='$(CURDIR)/$(1)' \
	$(GO) test -toolexec 'env $(TOOL_GC) $(TOOLEXEC)' $(if $(TESTEXEC),-exec '$(TESTEXEC)') -vet=off -p $(TESTJOBS) -timeout 30m \
	$(if $(filter $@,$(CACHED_TARGETS)),,-count=1) $(2) $(TESTFLAGS)

# The results of the other targets depend on installed programs or on chance, so these targets always run their tests.
CACHED_TARGETS := test test-sim

# GOFLAGS reaches the builds that tests start, so that all share one build cache.
PLAIN_TARGETS := go-tools lint-go lint-macos test test-sim test-system test-combined test-long test-release test-cluster test-programs \
	test-portable nats-tools
TEST_GOFLAGS  := $(shell $(GO) env GOFLAGS) $(COMPILE_FLAGS) -ldflags=-s
$(PLAIN_TARGETS) test-race race-programs: export GOFLAGS := $(TEST_GOFLAGS)
$(PLAIN_TARGETS): export CGO_ENABLED := 0

.PHONY: bin/tools/cputime bin/tools/paused
bin/tools/cputime bin/tools/paused:
	$(GO_BUILD) -o $@ ./server/test/harness/$(@F)

test-programs:
	$(call programs,bin/test)

race-programs:
	$(call programs,bin/test-race,-race)

test-sim: test-programs ## of the second tier: whole brokers inside the tests, plugins and other slow packages; needs only Go, make and git
	$(call go-test,bin/test,-parallel 4 $(call packages,$(SIM),$(SYSTEM)))

# PORTABLE='$(FIRST_TIER)' is the closest thing to make test on a Mac.
PORTABLE ?= ./internal/system/sys ./internal/system/vfs ./plugins/objects/dir ./server/test/smoke
test-portable: override TESTEXEC += $(CURDIR)/mk/without-proc
test-portable: ## of the second tier: the smoke tests with the code for macOS, while /proc is hidden; needs Linux and root
	$(call programs,bin/test-portable,-tags portable)
	$(call go-test,bin/test-portable,-tags portable -parallel 4 $(PORTABLE))

# PAUSEGAP is the mean time between two pauses. To examine one test: PAUSEGAP=5ms TESTFLAGS='-run Name -count 20'.
test-paused: bin/tools/paused ## test and test-sim, while their processes are repeatedly stopped for 400 ms; needs Linux
	$(MAKE) -j1 -k --no-print-directory test test-sim TESTEXEC='$(TESTEXEC) $(CURDIR)/bin/tools/paused -gap $(PAUSEGAP)'

# With more packages at a time, brokers on two cores miss their own time limits.
test-system test-cluster test-release test-race: TESTJOBS := 3
test-system: system-tools test-programs ## of the second tier: real processes, disks, ZooKeeper and etcd, and the manual
	$(GO) tool -n pprof >/dev/null # compiles it, which can exceed the time limit of the example that uses it
	$(call go-test,bin/test,-parallel 3 $(call packages,$(SYSTEM)))

test-combined: test-programs ## of the second tier: a fixed number of random scenarios that combine all features
	$(call go-test,bin/test,./$(COMBINED) -scenarios 170)

TIME ?= 1h
test-long: ## random scenarios with new seeds and a standby, for the real time TIME=1h; prints the pairs that took effect
	$(call go-test,bin/test,-v -run Together ./$(COMBINED) -timeout 0 -time $(TIME) -seed 0 -pairs)

# A process with the race detector waits a second before it ends, unless GORACE says otherwise. -cpu 1: the timers of a
# synctest bubble share one context of the detector, which crashes if two threads run timers at once (Go issue 78156).
test-race: export GORACE := atexit_sleep_ms=0
test-race: race-programs ## of the third tier: the folders in RACED with the race detector; needs gcc
	$(call go-test,bin/test-race,-race -cpu 1 -parallel 2 $(call packages,$(RACED)))

# The test of switchovers is in the second tier, where it makes only two of them.
test-release: export PATH := $(NATS_TOOLS):$(PATH):$(CONDA)/bin
test-release: test-tools test-programs ## of the third tier: real Kafka, Chromium, packaging, seeded bugs, random faults
	$(call go-test,bin/test,-parallel 3 $(call packages,$(RELEASE)))
	$(call go-test,bin/test,./server/test/system/standby -run UnderLoadAndKills -switchovers 10)

test-all: ## all three tiers; as root on Debian it installs what it needs
	$(MAKE) -j1 -k --no-print-directory test test-sim test-portable test-system test-combined test-race test-release

test-cluster: test-programs ## the tests of clusters and replication; needs Java, ZooKeeper, etcd and python3-grpcio
	$(call go-test,bin/test,-parallel 3 $(addprefix ./server/test/system/,cluster replication zookeeper etcd quorum) ./server/test/cluster \
		$(addprefix ./server/internal/,coordinator/... replication/... service/...) ./plugins/metadata/zookeeper ./plugins/metadata/etcd)
