# The generated code of the plugin contracts.

.PHONY: proto proto-tools

PROTO_OUT ?= .
TOOLS     := $(CURDIR)/bin/tools/$(PROTOC_GEN_GO)-$(PROTOC_GEN_GO_GRPC)
PROTOS    := $(sort $(shell find protocol/pluginpb -name '*.proto'))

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
