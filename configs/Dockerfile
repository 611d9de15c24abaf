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
# An edge needs the authorities to reach a hosted hub. Health checks in Compose files use the programs.
RUN apt-get update && apt-get install --yes --no-install-recommends busybox ca-certificates netcat-openbsd wget && rm -r /var/lib/apt/lists/*
# As in the Alpine image, the shell knows `echo -e`, and nc ends with its input.
RUN ln -sf /bin/busybox /bin/sh && for name in netstat pidof ps; do ln -s /bin/busybox /usr/local/bin/$name; done
RUN printf '#!/bin/sh\nexec nc.openbsd -N "$@"\n' >/usr/local/bin/nc && chmod +x /usr/local/bin/nc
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
# A working server answers on this socket, whatever its ports are. It loads its streams first, so failures count only
# after the first success, or after the start period.
ENV GNATSD_HEALTH_SOCKET=/dev/shm/gnatsd-health
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h \
  CMD ["sh", "-c", "nc -U $GNATSD_HEALTH_SOCKET </dev/null | grep -qx ok"]
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["--config", "/nats-server.conf"]
