# A container image from the files of "make dist":
#
#   make dist && podman build -t trunkline .
#   podman run -p 127.0.0.1:8765:8765 -v trunkline:/var/lib/trunkline trunkline
#
# Everyone may read and write, unless TRUNKLINE_AUTH_ADMIN and its password are set; see docs/security.md.
FROM scratch
ARG TARGETARCH
COPY bin/dist/${TARGETARCH}/usr/bin/ /usr/bin/
COPY bin/dist/${TARGETARCH}/etc/trunkline/ /etc/trunkline/
COPY bin/dist/${TARGETARCH}/usr/share/doc/ /usr/share/doc/
COPY --chown=65532:65532 bin/dist/${TARGETARCH}/var/lib/ /var/lib/
# These go before the configuration file: inside a container, the loopback address cannot be reached from outside.
ENV TRUNKLINE_LISTEN=0.0.0.0:8765 TRUNKLINE_HTTP=0.0.0.0:8766
EXPOSE 8765 8766
USER 65532:65532
VOLUME /var/lib/trunkline
ENTRYPOINT ["/usr/bin/trunkline-server"]
