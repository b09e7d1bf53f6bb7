# Packages, the container image and the Helm chart.

.PHONY: dist image chart dist-test

# Where make dist puts its files.
DIST      ?= $(CURDIR)/bin/dist

# GOARCH=arm64 or amd64 chooses the machine.
dist: ## build a static tar.gz and a Debian package in bin/dist
	@GO='$(GO)' VERSION='$(VERSION)' GOARCH="$$($(GO) env GOARCH)" DIST='$(DIST)' packaging/build

# ENGINE=podman chooses the engine, and ENGINE=none only writes the archive. The default is the first that answers.
IMAGE := trunkline:latest
image: ## build the container image in bin/dist, and load it into docker, podman or buildah
	@GO='$(GO)' VERSION='$(VERSION)' GOARCH="$$($(GO) env GOARCH)" IMAGE='$(IMAGE)' ENGINE='$(ENGINE)' packaging/image

# A chart can read only its own folder. A test fails if these copies are outdated.
chart: ## copy the version number, the alert rules and the dashboard into the Helm chart
	sed -i -e 's/^version: .*/version: $(NUMBER)/' -e 's/^appVersion: .*/appVersion: "$(NUMBER)"/' packaging/helm/Chart.yaml
	cp conf/prometheus-alerts.yaml conf/grafana-dashboard.json packaging/helm/files/

# Installs the package in a new Debian 12, runs the server there and removes the package. As root; takes two minutes.
dist-test: dist ## install and run the package in a new Debian 12; as root
	@command -v debootstrap >/dev/null || { echo 'make dist-test: debootstrap is missing; apt-get install debootstrap' >&2; exit 1; }
	@set -e; system=$$(mktemp -d); trap 'rm -rf "$$system"' EXIT; \
		debootstrap --variant=minbase bookworm "$$system" >"$$system.log" || { cat "$$system.log" >&2; exit 1; }; rm "$$system.log"; \
		packaging/install-test "$$(ls -t '$(DIST)'/*_"$$(dpkg --print-architecture)".deb | head -n 1)" "$$system"
