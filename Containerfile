# The container image; docs/guides/containers.md shows how to run it. "make image" prepares the files and builds it without an
# engine, so only the forms that packaging/internal/image knows may stand here. After that, an engine can build it too:
#
#   podman build --format docker -t trunkline .
FROM scratch
ARG TARGETARCH
COPY bin/dist/${TARGETARCH}/usr/bin/ /usr/bin/
COPY bin/dist/${TARGETARCH}/etc/ /etc/
COPY bin/dist/${TARGETARCH}/usr/share/doc/ /usr/share/doc/
COPY --chown=65532:65532 bin/dist/${TARGETARCH}/var/lib/ /var/lib/
ENV PATH=/usr/bin
# The image has no /tmp, which --ephemeral would need.
ENV TMPDIR=/var/lib/trunkline
# These go before the configuration file: inside a container, the loopback address cannot be reached from outside.
# The server therefore starts only with users and TLS, or with TRUNKLINE_INSECURE, which the image must never set.
ENV TRUNKLINE_LISTEN=0.0.0.0:8765 TRUNKLINE_HTTP=0.0.0.0:8766
EXPOSE 8765 8766
USER 65532:65532
VOLUME /var/lib/trunkline
# The limits suit a slow or emulated machine. The first successful check ends the start period.
HEALTHCHECK --interval=10s --timeout=1m --start-period=10m CMD ["/usr/bin/trunkline-server", "health"]
ENTRYPOINT ["/usr/bin/trunkline-server"]
