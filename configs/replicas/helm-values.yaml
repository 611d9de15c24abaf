# Three members with replicated streams, for the official chart.
# For a release that runs nats-server, follow ../manual/guide/nats-server.md.
#
#   helm upgrade --install nats nats/nats -f configs/replicas/helm-values.yaml
#
# The chart names each member after its pod, and lists all in `routes`. Keep its probes and its stop hook: an update then
# waits for the replicas of each pod before it stops the next one.
container:
  # Replace this with the name under which you have pushed the image.
  image: {repository: registry.example.com/gnatsd, tag: "2.14.1"}

config:
  cluster:
    enabled: true
    replicas: 3
    # Whoever has this login can read and destroy all streams. Choose your own password.
    routeURLs: {user: route_user, password: T0pS3cr3tT00}
  jetstream:
    enabled: true
    fileStore:
      pvc: {size: 10Gi}

# Two members on one node would fail together.
podTemplate:
  topologySpreadConstraints:
    kubernetes.io/hostname: {maxSkew: 1, whenUnsatisfiable: DoNotSchedule}
