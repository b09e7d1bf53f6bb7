# Trunkline. Go, make and git are enough for build, run and test. make help also lists the targets in the folder mk.

.DEFAULT_GOAL := build
.PHONY: build run test lint help clean
# The first two files define variables that the others use.
include $(addprefix mk/,go.mk tools.mk tests.mk lint.mk dist.mk deploy.mk proto.mk chaos.mk bench.mk)

build: ## build bin/trunkline-server and bin/trunkline; DEBUG=1 adds debug information
	$(GO_BUILD) -o bin/trunkline-server ./server/trunkline-server
	$(GO_BUILD) -o bin/trunkline ./clients/trunkline

run: build ## build and start a server; ARGS='--data DIR' passes flags to it
	exec bin/trunkline-server $(ARGS)

test: test-programs ## the first tier: unit tests, a real server and a failover; TESTFLAGS='-run Name -v' adds flags
	$(call go-test,bin/test,-parallel 4 $(FIRST_TIER))

lint: lint-python lint-javascript lint-workflows lint-go ## check the code in all three languages, and the workflows

help: ## list these targets
	@sed -n 's/^\([a-z-]*\):.* ## /\1 /p' $(MAKEFILE_LIST) | while read -r target text; do printf '%-15s %s\n' "$$target" "$$text"; done

clean: ## remove bin
	rm -rf bin
