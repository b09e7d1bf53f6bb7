# The linters of each language.

.PHONY: lint-go lint-macos lint-python lint-javascript lint-workflows

lint-go: go-tools ## check formatting, go vet, staticcheck and the house rules
	@unformatted="$$(gofmt -l clients internal packaging plugins protocol server)"; \
		[ -z "$$unformatted" ] || { echo 'make lint: run gofmt -w on:' $$unformatted >&2; exit 1; }
	$(TOOL_GC) $(GO) vet ./...
	$(TOOL_GC) GOMEMLIMIT=3GiB $(TESTEXEC) $(STATICCHECK_PROGRAM) ./...
	$(GO) test -vet=off -count=1 ./server/internal/lint

lint-macos: export GOOS := darwin
lint-macos: export GOARCH := arm64
lint-macos: ## run go vet for macOS on the programs and the first tier of tests
	$(TOOL_GC) $(GO) vet ./server/trunkline-server ./clients/trunkline $(FIRST_TIER)

# example prints the block of a guide that has the kind and the name $(1), without the indentation of its step.
example = awk -v title="$(1)" '/^ *```/ { at = index($$0, "`"); shown = substr($$0, at + 3) == title; next } \
	shown { print substr($$0, at) }' docs/guides/*.md

# The examples of the manual are checked as files. Tests need no types.
PYTHON_FILES = $(shell find clients internal packaging plugins protocol server -name '*.py' -not -path '*/node_modules/*') $(PYTHON_EXAMPLES:%=bin/tools/%)
PYTHON_EXAMPLES := worker.py receipts.py batch.py share.py conftest.py test_orders.py
lint-python: python-tools ## check the Python code with ruff and mypy
	@for name in $(PYTHON_EXAMPLES); do \
		$(call example,python $$name) >bin/tools/$$name && [ -s bin/tools/$$name ] || exit 1; done
	$(VENV)/bin/ruff check -q $(PYTHON_FILES)
	$(VENV)/bin/ruff format -q --diff $(PYTHON_FILES)
	$(VENV)/bin/python3 -m mypy --strict --cache-dir bin/tools/mypy-cache $(filter-out server/test/%,$(PYTHON_FILES))

# The tools are installed below bin, and check a copy of the script there. The go.mod hides the Go files of npm packages.
CONSOLE  := server/internal/front/web/console
JS_TOOLS := bin/tools/javascript
# These examples import Node's own modules, so tsc checks them apart from the console, which must not see Node's names.
NODE_EXAMPLES := trunkline.mjs orders.test.mjs
NPM_FLAGS     := --loglevel=error --ignore-scripts --no-audit --no-fund
lint-javascript: ## check the JavaScript of the console and the manual with eslint and tsc; needs Node.js 26 with npm
	@mkdir -p $(JS_TOOLS) && echo 'module tools' >$(JS_TOOLS)/go.mod && cp $(CONSOLE)/lint/* $(CONSOLE)/static/*.js $(JS_TOOLS)
	@for name in shop.mjs $(NODE_EXAMPLES); do \
		$(call example,js $$name) >$(JS_TOOLS)/$$name && [ -s $(JS_TOOLS)/$$name ] || exit 1; done
	@cd $(JS_TOOLS) && { cat package-lock.json && echo '$(NODE_PINS)'; } >pins && { cmp -s pins node_modules/pins || \
		{ npm ci $(NPM_FLAGS) && npm install $(NPM_FLAGS) --no-save $(NODE_PINS) && cp pins node_modules/pins; }; }
	cd $(JS_TOOLS) && node_modules/.bin/eslint --max-warnings 0 console.js shop.mjs $(NODE_EXAMPLES) && node_modules/.bin/tsc
	cd $(JS_TOOLS) && echo '{"extends": "./tsconfig.json", "compilerOptions": {"types": ["node"]}, "files": [], "include": ["*.mjs"]}' >node.json && \
		node_modules/.bin/tsc --project node.json

ACTIONLINT         := v1.7.12
ACTIONLINT_PROGRAM := bin/tools/actionlint-$(ACTIONLINT)/actionlint
go-tools: $(ACTIONLINT_PROGRAM)
$(ACTIONLINT_PROGRAM):
	$(call go-install,github.com/rhysd/actionlint/cmd/actionlint@$(ACTIONLINT))

# The empty flags turn off two optional linters, so that the result does not depend on what is installed.
lint-workflows: $(ACTIONLINT_PROGRAM) ## check the GitHub workflows with actionlint
	$(ACTIONLINT_PROGRAM) -shellcheck= -pyflakes= .github/workflows/*.yaml
