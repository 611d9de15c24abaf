# Container image with gnatsd. Build it at the top of the repository:
#
#   docker build -f configs/Dockerfile -t gnatsd .

FROM rust:1.95-bookworm AS build
WORKDIR /gnatsd
COPY . .
# The build reads its commit from .git. In a linked worktree, add --build-arg GNATSD_COMMIT=$(git rev-parse --short HEAD)
ARG GNATSD_COMMIT
RUN cargo build --release --locked --package gnatsd && strip target/release/gnatsd

FROM debian:bookworm-slim
COPY --from=build /gnatsd/target/release/gnatsd /usr/local/bin/gnatsd
# The official Helm chart stops a server with `nats-server -sl=ldm=/var/run/nats/nats.pid`.
RUN ln -s gnatsd /usr/local/bin/nats-server && install -d -o 65534 /var/run/nats /var/lib/gnatsd
# Streams are stored here, unless store_dir is set. Mount a named volume, so that the next container finds them.
ENV STATE_DIRECTORY=/var/lib/gnatsd
VOLUME /var/lib/gnatsd
USER 65534
EXPOSE 4222 8222
# A working server greets each client with INFO. It loads its streams first, so failures count only after the first
# success, or after the start period.
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h \
  CMD ["bash", "-c", "read -r line </dev/tcp/127.0.0.1/4222 && [[ $line == INFO* ]]"]
ENTRYPOINT ["gnatsd"]
