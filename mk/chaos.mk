# Long runs with injected faults, and fuzzing.

.PHONY: chaos chaos-combined chaos-groups chaos-bridge chaos-cluster chaos-overload chaos-growth chaos-plugins chaos-brokers fuzz

FUZZTIME  ?= 10m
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
OVERLOAD  ?= 5m
METADATA  ?= zookeeper

# Faults for long: power losses, full disks and kills on real file systems, kills at every named step of the lease, crashes
# of a simulated disk, kills under the Go client, and a ZooKeeper ensemble that is away. As root.
chaos: system-tools chaos-groups chaos-bridge chaos-brokers ## long fault runs: power losses, full disks, kills; as root
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos -rounds $(ROUNDS) -time $(KILLTIME)
	$(GO) test -count=1 -v -timeout 2h ./server/test/release/chaos/step -rounds $(STEPS)
	$(GO) test -count=1 -v -timeout 2h ./plugins/storage/crashtest -seeds $(SEEDS)
	$(GO) test -count=1 -v -timeout 2h -run Kills ./server/test/system/client -kills $(KILLS) -records $(RECORDS)
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 2h -run EnsembleOutage ./server/test/system/zookeeper -outage $(OUTAGE)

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

# METADATA selects the store, as above.
chaos-overload: system-tools ## give a cluster under load a twentieth of its CPU time for OVERLOAD; as root
	TRUNKLINE_TEST_REQUIRE=1 $(GO) test -count=1 -v -timeout 0 -run Overload ./server/test/release/chaos/cluster -overload $(OVERLOAD) -metadata $(METADATA)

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
	$(GO) test -count=1 -timeout 2h -run 'NATS|JetStream|Library|Service|Drain|NoEchoSkips' -skip LameDuck \
		./server/test/system/integration ./server/test/system/natsdiff ./server/internal/service/simtest -brokers 3

# Each fuzz target for FUZZTIME; go test takes one at a time. FUZZTIME=10s is a quick look.
fuzz: ## run each fuzz target for FUZZTIME
	@set -e; for pkg in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
			echo "$$pkg $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$pkg; \
		done; \
	done
