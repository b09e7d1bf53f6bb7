# The tier that tests a release in an emulated machine.

.PHONY: test-deploy deploy-tools deploy-disk

GUEST := bin/guest
# The commit of the release from which the package is upgraded.
PREVIOUS_RELEASE := 915323c6

DEPLOY_PACKAGES = $(strip \
	$(call unless-installed,qemu-system-x86_64,qemu-system-x86) \
	$(call unless-installed,qemu-img,qemu-utils) \
	$(call unless-installed,debootstrap,debootstrap) \
	$(call unless-installed,mke2fs,e2fsprogs))

deploy-tools:
	@command -v micromamba >/dev/null || { echo 'make $@: put micromamba on the PATH, which installs Kubernetes in the guest' >&2; exit 1; }
	$(call apt-install,$(DEPLOY_PACKAGES))

$(GUEST)/root.img: server/test/deploy/build-root | deploy-tools
	$< $(GUEST)

$(GUEST)/$(PREVIOUS_RELEASE).deb:
	rm -rf $(GUEST)/previous && mkdir -p $(GUEST)/previous
	git archive $(PREVIOUS_RELEASE) | tar -x -C $(GUEST)/previous
	cd $(GUEST)/previous && MAKEFLAGS= GOFLAGS='$(COMPILE_FLAGS)' make dist GOARCH=amd64
	mv $(GUEST)/previous/bin/dist/*.deb $@
	rm -r $(GUEST)/previous

# The guest mounts this disk at /project.
deploy-disk: $(GUEST)/$(PREVIOUS_RELEASE).deb deploy-tools release
	rm -rf $(GUEST)/project $(GUEST)/project.img && mkdir -p $(GUEST)/project/bin/dist
	cp bin/release/*_amd64.deb bin/release/*-image.tar.gz $(GUEST)/project/bin/dist/
	dpkg-deb --fsys-tarfile $(GUEST)/project/bin/dist/*.deb | tar -x -C $(GUEST)/project/bin --strip-components=3 ./usr/bin
	cp -r --parents docs packaging/compose packaging/helm $(GUEST)/project/
	cp $< $(GUEST)/project/previous.deb
	CGO_ENABLED=0 GOARCH=amd64 $(GO) test $(COMPILE_FLAGS) -vet=off -c -o $(GUEST)/project/inside.test ./$(DEPLOY)/inside
	mke2fs -q -t ext4 -d $(GUEST)/project $(GUEST)/project.img 2G

test-deploy: $(GUEST)/root.img deploy-disk ## a tier of its own: systemd, Docker, Kubernetes, power cuts and the clock under QEMU; as root
	CGO_ENABLED=0 $(GO) test $(COMPILE_FLAGS) -vet=off -v -count=1 -timeout 0 ./$(DEPLOY) -guest '$(CURDIR)/$(GUEST)' $(TESTFLAGS)
