# One server with streams, for `docker compose -f configs/single/compose.yaml up`. See ../manual/guide/install.md for the image.
services:
  nats:
    image: gnatsd
    restart: unless-stopped
    # The server has no login, so only this machine and the other services can reach it.
    ports: ["127.0.0.1:4222:4222", "127.0.0.1:8222:8222"]
    volumes:
      - ./nats-server.conf:/etc/nats/nats-server.conf:ro
      - streams:/data
    # A stop waits up to 20 s for the disk.
    stop_grace_period: 30s
    healthcheck:
      test: ["CMD", "wget", "-q", "--spider", "http://localhost:8222/healthz"]
      interval: 10s
      start_period: 10m

volumes:
  streams:
