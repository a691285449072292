# The programs of `make dist` and nothing else: no shell, no package manager, no root. `make image` builds it.
FROM scratch
ARG TARGETARCH=amd64
COPY ${TARGETARCH}/usr /usr
# Directories with the owner that a new volume on them gets.
COPY --chown=65532:65532 ${TARGETARCH}/var/lib /var/lib
COPY --chown=65532:65532 ${TARGETARCH}/etc /etc
USER 65532:65532
WORKDIR /var/lib/trunkline
ENV TRUNKLINE_DATA_DIR=/var/lib/trunkline
VOLUME ["/var/lib/trunkline"]
EXPOSE 7400/udp 7400/tcp 7401/tcp 7402/tcp 9092/tcp 1883/tcp 8883/tcp 8083/tcp 14567/udp
STOPSIGNAL SIGTERM
# Alive, not ready: a broker that waits for the others must not be replaced for it.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/trunkline", "broker", "probe"]
ENTRYPOINT ["/usr/bin/trunklined"]
