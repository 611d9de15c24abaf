# Container image with gnatsd, which replaces `nats` and `nats:alpine`. scripts/check-image tests it.
# Build it at the top of the repository:
#
#   docker build -f configs/Dockerfile -t gnatsd .

FROM rust:1.95-bookworm AS build
WORKDIR /gnatsd
COPY . .
# The build reads its commit from .git. In a linked worktree, add --build-arg GNATSD_COMMIT=$(git rev-parse --short HEAD)
ARG GNATSD_COMMIT
RUN cargo build --release --locked --package gnatsd && strip target/release/gnatsd

FROM debian:bookworm-slim
# Health checks in Compose files use these programs.
RUN apt-get update && apt-get install --yes --no-install-recommends netcat-openbsd wget && rm -r /var/lib/apt/lists/*
COPY --from=build /gnatsd/target/release/gnatsd /usr/local/bin/gnatsd
COPY --from=build /gnatsd/configs/image/entrypoint.sh /usr/local/bin/docker-entrypoint.sh
COPY --from=build /gnatsd/configs/image/nats-server.conf /etc/nats/nats-server.conf
# These are the places of the program and of its configuration in the official images.
RUN ln -s docker-entrypoint.sh /usr/local/bin/nats-server && ln -s usr/local/bin/nats-server /nats-server
RUN echo 'include "etc/nats/nats-server.conf"' >/nats-server.conf
# A new volume gets the rights of its folder, so these work with every user.
RUN install -d -m 1777 /data /var/run/nats /var/lib/gnatsd
# Streams are stored here, unless store_dir is set. Mount a named volume, so that the next container finds them.
ENV STATE_DIRECTORY=/var/lib/gnatsd
VOLUME /var/lib/gnatsd
# If the server starts as root, it gives its store to this user, and then becomes that user.
ENV GNATSD_USER=65534
# Root without capabilities can become that user only through a program that belongs to it. Nobody else may start this one.
RUN install -d -m 700 /usr/local/lib/gnatsd && install -o 65534 -g 65534 -m 6555 /usr/bin/setpriv /usr/local/lib/gnatsd
EXPOSE 4222 6222 8222
# A working server greets each client with INFO. It loads its streams first, so failures count only after the first
# success, or after the start period.
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h \
  CMD ["bash", "-c", "read -r line </dev/tcp/127.0.0.1/4222 && [[ $line == INFO* ]]"]
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["--config", "/nats-server.conf"]
