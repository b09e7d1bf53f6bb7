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

# make build, the packages and the tests compile with the same flags, so that they share Go's build cache. Debug information
# costs time.
COMPILE_FLAGS := -trimpath $(if $(DEBUG),,-gcflags=all=-dwarf=false)

# CGO_ENABLED=0 makes static programs, as make dist does.
GO_BUILD = CGO_ENABLED=0 $(TOOL_GC) $(GO) build $(COMPILE_FLAGS) -ldflags '$(if $(DEBUG),,-w )-X main.version=$(VERSION)'

# go-install builds the tool $(1) for this machine, into the folder of the target.
go-install = GOBIN='$(CURDIR)/$(@D)' GOOS= GOARCH= CGO_ENABLED=0 $(TOOL_GC) $(GO) install $(COMPILE_FLAGS) -ldflags=-s $(1)
