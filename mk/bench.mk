# Benchmarks.

.PHONY: bench bench-headline bench-peers bench-wide test-bench-rules

BENCH ?= .

bench: ## run the benchmarks that match BENCH
	$(GO) test -run '^$$' -bench '$(BENCH)' ./...

# The statistics and the text of the headline and wide figures need only these files. So the first tier can run their
# tests, without compiling the servers and clients that the rest of their package imports.
test: test-bench-rules
test-bench-rules:
	$(call go-test,bin/test,$(patsubst %,server/test/bench/%_test.go,interval report markdown widetable))

bench-headline bench-peers bench-wide: export CGO_ENABLED := 0
bench-headline bench-peers bench-wide: export TRUNKLINE_TEST_REQUIRE := 1

# ROWS=4,4-cloud,22 selects loads. Then, or with a shorter ROUND, the results are only printed. The run fails if it cannot
# finish within LIMIT. RESULTS is a file that keeps the finished loads, so that a second run measures only the missing loads.
bench-headline: ROUND := 5s
bench-headline: LIMIT := 2h
bench-headline: ## measure the headline loads for up to two hours, and rewrite the README's figures; needs root, and installs its tools on Debian
	$(call apt-install,$(strip $(BENCH_PACKAGES) $(call unless-installed,mkfs.ext4,e2fsprogs)))
	$(GO) test -run '^$$' -bench 'Headline$$' -benchtime 1x -timeout 0 ./server/test/bench \
		-rows '$(ROWS)' -round $(ROUND) -limit $(LIMIT) -results '$(abspath $(RESULTS))' \
		-readme '$(CURDIR)/README.md' -page '$(CURDIR)/docs/reference/benchmarks.md'

# ROWS=2,13,18a selects rows, whose results are only printed. ROUNDS and ROUND are the number and length of the rounds.
# OTHER is a folder with another build, which takes turns too. PEERS=false leaves out Kafka and JetStream, and
# BARE=false the bare server. EQUAL=13,14 chooses the rows that also run at equal durability.
# RESULTS is a file that keeps the finished rows, so that a second run measures only the missing rows.
bench-peers: BARE := true
bench-peers: ROUNDS := 3
bench-peers: PEERS := true
bench-peers: ROUND := 2s
bench-peers: ## measure many more loads in short rounds, and write the results to bin/peers.md; as root on Debian it installs what it needs
	$(call apt-install,$(BENCH_PACKAGES))
	$(GO) test -run '^$$' -bench 'Peers$$' -benchtime 1x -timeout 0 ./server/test/bench \
		-rows '$(ROWS)' -rounds $(ROUNDS) -round $(ROUND) -peers=$(PEERS) -bare=$(BARE) -other '$(abspath $(OTHER))' \
		-results '$(abspath $(RESULTS))' $(if $(EQUAL),-equal '$(EQUAL)') -page '$(CURDIR)/bin/peers.md'

# LOADS='kv|kafka-.*' selects loads by a regular expression for their whole names. SCALE multiplies their sizes, in steps
# of 0.1. The lowest cost of ROUNDS rounds counts, and a row repeats its request for ROUND. Kafka begins no further warm-up
# for a load after WARMUP. PROFILES is a regular expression for rows, whose CPU profiles of two seconds are saved in bin.
bench-wide: ROUND := 400ms
bench-wide: ROUNDS := 1
bench-wide: SCALE := 1
bench-wide: WARMUP := 2m
bench-wide: ## measure the CPU time of over 300 operations beside nats-server and Kafka, and write the results to bin/wide.md
	$(GO) test -run '^$$' -bench 'Wide$$' -benchtime 1x -timeout 0 ./server/test/bench \
		-loads '$(value LOADS)' -scale $(SCALE) -rounds $(ROUNDS) -round $(ROUND) -warm-up $(WARMUP) \
		-profiles '$(value PROFILES)' -page '$(CURDIR)/bin/wide.md'
