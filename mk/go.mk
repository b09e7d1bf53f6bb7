# The version, and the flags of the go command.

.DELETE_ON_ERROR:

GO      ?= go
MODULE  := github.com/trunkline-mq/trunkline
# A build in a clone adds its commit to the version number. Git tags have no effect.
NUMBER  := $(shell cat internal/buildinfo/VERSION)
COMMIT  := $(shell [ -e .git ] && git describe --always --exclude '*' --abbrev=12 --dirty=.dirty 2>/dev/null)
VERSION ?= $(NUMBER)$(addprefix +,$(COMMIT))

# The compiler, the linker and the linters are faster if they collect garbage less often. Tests run without this setting.
TOOL_GC := GOGC=400

# make build and the tests compile with the same flags, so that they share Go's build cache. Debug information costs time.
COMPILE_FLAGS := -trimpath $(if $(DEBUG),,-gcflags=all=-dwarf=false)

# CGO_ENABLED=0 makes static programs, as make dist does.
GO_BUILD = CGO_ENABLED=0 $(TOOL_GC) $(GO) build $(COMPILE_FLAGS) -ldflags '$(if $(DEBUG),,-w )-X main.version=$(VERSION)'
