# Cluster of three servers, for `docker compose -f configs/compose.yaml up`. See manual/guide/install.md for the image.
#
# Each server connects to the first one, and learns the addresses of the others from it. Clients can
# use any of the ports 4222 to 4224. These servers store no streams, unlike those of replicas/compose.yaml.
x-server: &server
  image: gnatsd
  command: --cluster_name main --cluster nats://0.0.0.0:6222 --routes nats://server-1:6222
  restart: unless-stopped

services:
  server-1:
    <<: *server
    ports: ["4222:4222"]
  server-2:
    <<: *server
    ports: ["4223:4222"]
  server-3:
    <<: *server
    ports: ["4224:4222"]
