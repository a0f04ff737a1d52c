# The image of Quorate. From the root of the repository:
#   docker buildx build --file helm/image/Dockerfile --build-arg VERSION=0.1.0 --tag quorate:0.1.0 .
# oci.py makes the same files without Docker, and reads the last stage for the settings of the image.
FROM rust:1.100.1-bookworm AS build
# The toolchain of the base, without the lints that rust-toolchain.toml asks for.
ENV RUSTUP_TOOLCHAIN=1.100.1
ARG SOURCE_DATE_EPOCH=0
WORKDIR /quorate
COPY . .
ARG QUORATE_PROFILE=dist
# The build context has no .git, so `quorate --version` takes its commit from here.
ARG REVISION
ARG QUORATE_COMMIT=$REVISION
RUN cargo build --package quorate-cli --profile "$QUORATE_PROFILE" --locked
# `latest` still builds after Debian has withdrawn a version that packages.json pins.
ARG DEBIAN_PACKAGES=pinned
RUN if [ "$DEBIAN_PACKAGES" = latest ]; then python3 helm/image/oci.py --pin; fi \
    && python3 helm/image/oci.py --tree /image "target/$QUORATE_PROFILE/quorate"

FROM scratch
COPY --from=build /image /
ARG VERSION
ARG REVISION
LABEL org.opencontainers.image.title="Quorate"
LABEL org.opencontainers.image.description="A replicated message broker for work where order matters"
LABEL org.opencontainers.image.licenses="MIT OR Apache-2.0"
LABEL org.opencontainers.image.version="$VERSION"
LABEL org.opencontainers.image.revision="$REVISION"
ENV PATH="/usr/bin"
EXPOSE 5672/tcp 7400/tcp 7401/tcp 7402/tcp
VOLUME ["/var/lib/quorate"]
WORKDIR /var/lib/quorate
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/quorate"]
