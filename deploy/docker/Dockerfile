# The image has the programs of `make dist` and the public CAs, but no shell. `make image` builds it.
FROM scratch
ARG TARGETARCH=amd64
COPY ${TARGETARCH}/usr /usr
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume gets the owner of the directory on which it is mounted.
COPY --chown=65532:65532 ${TARGETARCH}/var/lib /var/lib
COPY --chown=65532:65532 ${TARGETARCH}/etc/trunkline /etc/trunkline
USER 65532:65532
WORKDIR /var/lib/trunkline
ENV TRUNKLINE_DATA_DIR=/var/lib/trunkline TRUNKLINE_CONTEXT=/var/lib/trunkline/context.json
VOLUME ["/var/lib/trunkline"]
EXPOSE 7400/udp 7400/tcp 7401/tcp 7402/tcp 9092/tcp 1883/tcp 8883/tcp 8083/tcp 14567/udp
STOPSIGNAL SIGTERM
# This checks liveness and not readiness, because a broker that waits for the others must not be replaced.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/trunkline", "broker", "probe"]
ENTRYPOINT ["/usr/bin/trunklined"]
