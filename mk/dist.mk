# Packages, the container image and the Helm chart.

.PHONY: dist image release chart

# Where make dist puts its files.
DIST      ?= $(CURDIR)/bin/dist

# The environment of the scripts in packaging.
PACKAGING = $(TOOL_GC) GO='$(GO)' COMPILE_FLAGS='$(COMPILE_FLAGS)' VERSION='$(VERSION)' GOARCH="$$($(GO) env GOARCH)"

# GOARCH=arm64 or amd64 chooses the machine.
dist: ## build a static tar.gz and a Debian package in bin/dist
	@$(PACKAGING) DIST='$(DIST)' packaging/build

# ENGINE=podman chooses the engine, and ENGINE=none only writes the archive. The default is the first that answers.
IMAGE := trunkline:latest
image: ## build the container image in bin/dist, and load it into docker, podman or buildah
	@$(PACKAGING) IMAGE='$(IMAGE)' ENGINE='$(ENGINE)' packaging/image

# This tool writes the bills of materials.
CYCLONEDX         := v1.10.0
CYCLONEDX_PROGRAM := bin/tools/cyclonedx-gomod-$(CYCLONEDX)/cyclonedx-gomod
$(CYCLONEDX_PROGRAM):
	$(call go-install,github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@$(CYCLONEDX))

# VERSION=1.2.3 leaves the commit out of the version, as the workflow for a tag does. An image's tag cannot contain a plus sign.
release: IMAGE := trunkline:$(subst +,-,$(VERSION))
release: $(CYCLONEDX_PROGRAM) ## build the files of a release for all platforms in bin/release; needs dpkg-deb and zip
	$(call apt-install,$(call unless-installed,zip,zip))
	@$(PACKAGING) NUMBER='$(NUMBER)' IMAGE='$(IMAGE)' CYCLONEDX='$(CYCLONEDX_PROGRAM)' packaging/release

# A chart can read only its own folder. A test fails if these copies are outdated.
chart: ## copy the version number, the alert rules and the dashboard into the Helm chart
	sed -i -e 's/^version: .*/version: $(NUMBER)/' -e 's/^appVersion: .*/appVersion: "$(NUMBER)"/' packaging/helm/Chart.yaml
	cp conf/prometheus-alerts.yaml conf/grafana-dashboard.json packaging/helm/files/
