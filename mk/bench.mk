# Benchmarks.

.PHONY: bench bench-peers

BENCH ?= .

bench: ## run the benchmarks that match BENCH
	$(GO) test -run '^$$' -bench '$(BENCH)' ./...

# ROWS=2,13,18a selects rows, and leaves the page as it is. ROUNDS and ROUND are the number and length of the rounds.
# OTHER is a folder with another build, which takes turns too. PEERS=false leaves out Kafka and JetStream, and
# BARE=false the bare server. EQUAL=13,14 chooses the rows that also run at equal durability.
# RESULTS is a file that keeps the finished rows, so that a second run measures only the missing rows.
bench-peers: BARE := true
bench-peers: ROUNDS := 3
bench-peers: PEERS := true
bench-peers: ROUND := 2s
bench-peers: export CGO_ENABLED := 0
bench-peers: export TRUNKLINE_TEST_REQUIRE := 1
bench-peers: ## measure beside Kafka and JetStream, and rewrite docs/reference/benchmarks.md and the README's figures; as root on Debian it installs what it needs
	$(call apt-install,$(BENCH_PACKAGES))
	$(GO) test -run '^$$' -bench 'Peers$$' -benchtime 1x -timeout 0 ./server/test/bench \
		-rows '$(ROWS)' -rounds $(ROUNDS) -round $(ROUND) -peers=$(PEERS) -bare=$(BARE) -other '$(abspath $(OTHER))' \
		-results '$(abspath $(RESULTS))' $(if $(EQUAL),-equal '$(EQUAL)') -page '$(CURDIR)/docs/reference/benchmarks.md'
