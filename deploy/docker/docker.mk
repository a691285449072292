# These targets build the image. Podman supports health checks only in the docker format.
DOCKER ?= docker
IMAGE  ?= trunkline:latest
ROOTFS := $(BIN)/image
# Brokers need the public CAs for webhooks and identity providers.
CA_BUNDLE ?= $(firstword $(wildcard /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem))

.PHONY: image image-rootfs

image: image-rootfs ## build a container image from the programs in dist/, for this machine's architecture (DOCKER=docker or podman, IMAGE=name)
	BUILDAH_FORMAT=docker $(DOCKER) build -t $(IMAGE) --build-arg TARGETARCH=$$($(GO) env GOARCH) -f deploy/docker/Dockerfile $(ROOTFS)

image-rootfs: dist
	rm -rf $(ROOTFS)
	install -D -m 644 $(or $(CA_BUNDLE),$(error Set CA_BUNDLE to a PEM file with the CAs that the image trusts)) $(ROOTFS)/ca-certificates.crt
	for arch in $(DIST_ARCHS); do \
	  mkdir -p $(ROOTFS)/$$arch/usr $(ROOTFS)/$$arch/var/lib/trunkline $(ROOTFS)/$$arch/etc/trunkline/tls && \
	  tar -xzf $(DIST)/trunkline_*_linux_$$arch.tar.gz --strip-components=1 -C $(ROOTFS)/$$arch/usr --wildcards '*/bin/*' || exit 1; \
	done
