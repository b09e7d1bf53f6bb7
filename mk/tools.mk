# Installs the programs that the linters and the later tiers of tests need.

.PHONY: go-tools system-tools test-tools conda-tools nats-tools python-tools

# Development tools, pinned here and not in go.mod: what builds the product does not depend on them.
STATICCHECK            := v0.8.2
STATICCHECK_PROGRAM    := bin/tools/staticcheck-$(STATICCHECK)/staticcheck
PROTOC_GEN_GO          := v1.36.12
PROTOC_GEN_GO_GRPC     := v1.6.2
# The monitoring tools of NATS, which the third tier runs. Their directory changes with each version.
NATS_CLI      := v0.5.1
NATS_SURVEYOR := v0.9.11
NATS_EXPORTER := v0.20.2
NATS_TOOLS    := $(CURDIR)/bin/tools/nats-$(NATS_CLI)-$(NATS_SURVEYOR)-$(NATS_EXPORTER)
# The linters for Python with all that they need, and the libraries that our Python code imports.
PYTHON_PINS := ruff==0.17.9 mypy==2.5.0 ast_serialize==0.13.1 librt==0.17.0 mypy_extensions==1.2.0 pathspec==1.1.1 \
	typing_extensions==4.16.0 types-grpcio==1.86.1.20261226 types-protobuf==7.37.0.20261227 grpcio==1.86.1 protobuf==7.37.1 \
	nats-py==2.17.0 confluent-kafka==2.16.2 pytest==9.2.0 iniconfig==2.3.1 packaging==26.4 pluggy==1.7.0 Pygments==3.0.0
VENV := bin/tools/python
# The types of Node's own modules, for the manual's examples.
NODE_PINS := @types/node@26.6.13 undici-types@8.9.0

# unless-installed returns the packages $(2) if the program $(1) is missing.
unless-installed = $(if $(shell command -v $(1) 2>/dev/null),,$(2))

ZOOKEEPER_PACKAGES = $(call unless-installed,java,openjdk-17-jre-headless) $(if $(wildcard /usr/share/java/zookeeper.jar),,libzookeeper-java)
C_PACKAGES         = $(call unless-installed,gcc,gcc libc6-dev) $(if $(wildcard /usr/include/librdkafka),,librdkafka-dev)
BENCH_PACKAGES     = $(strip $(ZOOKEEPER_PACKAGES) $(C_PACKAGES))

# The missing Debian packages of the second tier.
SYSTEM_PACKAGES = $(strip \
	$(C_PACKAGES) \
	$(if $(shell nc -h 2>&1 | grep OpenBSD),,netcat-openbsd) \
	$(call unless-installed,curl,curl) \
	$(call unless-installed,kcat,kcat) \
	$(call unless-installed,openssl,openssl) \
	$(call unless-installed,strace,strace) \
	$(call unless-installed,protoc,protobuf-compiler) \
	$(call unless-installed,mkfs.ext4,e2fsprogs) \
	$(call unless-installed,mkfs.xfs,xfsprogs) \
	$(ZOOKEEPER_PACKAGES) \
	$(call unless-installed,etcd,etcd-server) \
	$(if $(wildcard /usr/lib/python3/dist-packages/grpc),,python3-grpcio) \
	$(if $(wildcard /usr/lib/python3/dist-packages/google/protobuf),,python3-protobuf))

# Those that the third tier adds.
RELEASE_PACKAGES = $(strip \
	$(call unless-installed,promtool,prometheus) \
	$(call unless-installed,ip,iproute2) \
	$(call unless-installed,qemu-aarch64-static,qemu-user-static) \
	$(call unless-installed,chromium,chromium fonts-dejavu-core))

# Its missing programs that Debian does not have. They come from conda-forge.
CONDA := $(CURDIR)/bin/tools/conda
CONDA_PACKAGES := $(strip \
	$(call unless-installed,helm,kubernetes-helm=4.2.0) \
	$(call unless-installed,kube-apiserver,kubernetes-server=1.34.3) \
	$(call unless-installed,weed,seaweedfs=4.18) \
	$(call unless-installed,minio,minio-server=2025.01.20.14.49.07) \
	$(call unless-installed,docker-compose,docker-compose=5.5.1))

# apt-install installs the Debian packages $(1), if there are any.
define apt-install
@[ -z '$(1)' ] || { command -v apt-get >/dev/null && [ "$$(id -u)" = 0 ]; } || \
	{ echo 'make $@: these packages are missing; install them, or run as root on Debian: $(1)' >&2; exit 1; }
$(if $(1),apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $(1))
endef

system-tools: python-tools ## install what the second tier needs; as root
	$(call apt-install,$(SYSTEM_PACKAGES))

test-tools: system-tools conda-tools nats-tools ## install what all tiers need; as root
	$(call apt-install,$(RELEASE_PACKAGES))

conda-tools: ## install helm, kube-apiserver, weed, minio and docker-compose below bin, unless they are on the PATH; needs micromamba
	@[ -z '$(CONDA_PACKAGES)' ] || [ "$$(cat '$(CONDA)/pins' 2>/dev/null)" = '$(CONDA_PACKAGES)' ] || { \
		rm -rf '$(CONDA)' && micromamba create -q -y -p '$(CONDA)' --override-channels -c conda-forge $(CONDA_PACKAGES) && \
		echo '$(CONDA_PACKAGES)' >'$(CONDA)/pins'; } || \
		{ echo 'make $@: put helm, kube-apiserver, weed, minio and docker-compose on the PATH, or micromamba, which installs $(CONDA_PACKAGES)' >&2; exit 1; }

nats-tools: ## install nats, nats-surveyor and prometheus-nats-exporter below bin
	$(call install-nats-tool,github.com/nats-io/natscli/nats,$(NATS_CLI))
	$(call install-nats-tool,github.com/nats-io/nats-surveyor,$(NATS_SURVEYOR))
	$(call install-nats-tool,github.com/nats-io/prometheus-nats-exporter,$(NATS_EXPORTER))

# install-nats-tool installs the version $(2) of the Go program $(1), unless it is installed.
install-nats-tool = [ -x '$(NATS_TOOLS)/$(notdir $(1))' ] || GOBIN='$(NATS_TOOLS)' $(TOOL_GC) $(GO) install $(1)@$(2)

go-tools: $(STATICCHECK_PROGRAM) ## install staticcheck and actionlint below bin

$(STATICCHECK_PROGRAM):
	GOBIN='$(CURDIR)/$(@D)' $(TOOL_GC) $(GO) install honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK)

python-tools: ## install the pinned Python linters and libraries below bin; needs python3 with venv
	@[ -x $(VENV)/bin/python3 ] && [ "$$(cat $(VENV)/pins 2>/dev/null)" = '$(PYTHON_PINS)' ] || { \
		python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' && python3 -m venv --clear $(VENV) && \
		$(VENV)/bin/python3 -m pip install -q --disable-pip-version-check --only-binary :all: $(PYTHON_PINS) && \
		echo '$(PYTHON_PINS)' >$(VENV)/pins; } || { echo 'make $@: this needs Python 3.15 or newer, and a package index for pip' >&2; exit 1; }
