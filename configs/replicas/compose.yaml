# Three members with replicated streams, for `docker compose -f configs/replicas/compose.yaml up`. See
# ../manual/guide/install.md for the image.
#
# Give clients all of the ports 4222 to 4224. They need no login, so only this machine and the other services can reach them.
x-server: &server
  image: gnatsd
  restart: unless-stopped
  # A stop waits up to 20 s for the disk.
  stop_grace_period: 30s
  # This needs the other members, so no member may have `depends_on` for another one.
  healthcheck:
    test: ["CMD", "wget", "-q", "--spider", "http://localhost:8222/healthz"]
    interval: 10s
    start_period: 10m

services:
  server-1:
    <<: *server
    command: -c /etc/nats/nats-server.conf --name server-1
    ports: ["127.0.0.1:4222:4222", "127.0.0.1:8222:8222"]
    volumes: ["./container.conf:/etc/nats/nats-server.conf:ro", "streams-1:/data"]
  server-2:
    <<: *server
    command: -c /etc/nats/nats-server.conf --name server-2
    ports: ["127.0.0.1:4223:4222", "127.0.0.1:8223:8222"]
    volumes: ["./container.conf:/etc/nats/nats-server.conf:ro", "streams-2:/data"]
  server-3:
    <<: *server
    command: -c /etc/nats/nats-server.conf --name server-3
    ports: ["127.0.0.1:4224:4222", "127.0.0.1:8224:8222"]
    volumes: ["./container.conf:/etc/nats/nats-server.conf:ro", "streams-3:/data"]

volumes:
  streams-1:
  streams-2:
  streams-3:
