# syntax=docker/dockerfile:1
# One image for every role: the binary, the libraries it is linked to, and the public CAs. No shell, not root.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# The build context has no .git, so pass --build-arg ISTHMUS_COMMIT=$(git rev-parse --short=8 HEAD).
ARG ISTHMUS_COMMIT
RUN cargo build --locked --profile dist -p isthmus
RUN bin/image-root target/dist/isthmus /out && mv /out/data /data

FROM scratch
COPY --from=build /out /
COPY --from=build --chown=65532:65532 /data /data
USER 65532:65532
WORKDIR /data
ENV SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
ENTRYPOINT ["/usr/bin/isthmus"]
