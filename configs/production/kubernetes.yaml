# Three members on Kubernetes, with the file gnatsd.conf of this folder. The chapter "Install the server" of the guide
# shows how to create the secrets `gnatsd` and `gnatsd-certs`.
#
# Clients connect to tls://gnatsd:4222. The certificate for clients must be valid for the name `gnatsd`, and that for
# routes for `gnatsd-members`.
#
# With --js=false, these members store no streams. That needs volumes, and each member in the routes: see ../replicas/helm-values.yaml.
apiVersion: v1
kind: Service
metadata:
  name: gnatsd
spec:
  selector: {app: gnatsd}
  ports:
    - {name: clients, port: 4222}
---
# This name has the addresses of all members.
apiVersion: v1
kind: Service
metadata:
  name: gnatsd-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: gnatsd}
  ports:
    - {name: routes, port: 6222}
    - {name: monitoring, port: 8222}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gnatsd
spec:
  serviceName: gnatsd-members
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: gnatsd}
  template:
    metadata:
      labels: {app: gnatsd}
    spec:
      # This must be longer than lame_duck_duration.
      terminationGracePeriodSeconds: 45
      securityContext: {runAsNonRoot: true, runAsUser: 65534, fsGroup: 65534}
      containers:
        - name: gnatsd
          # Replace this with the name under which you have pushed the image.
          image: gnatsd
          workingDir: /etc/gnatsd
          # With --no_advertise, clients reconnect through the service and not to the addresses of pods.
          args: [-c, config/gnatsd.conf, --routes, "nats://gnatsd-members:6222", --no_advertise, --js=false]
          env:
            - name: SERVER_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: SERVER_HOST
              value: 0.0.0.0
          # The server starts one shard for each CPU of the limit, and keeps its clients within the memory.
          resources:
            limits: {cpu: "4", memory: 2Gi}
          # With this parameter, one offline stream does not take the server out of the service.
          readinessProbe:
            httpGet: {path: "/healthz?js-server-only=true", port: 8222, scheme: HTTPS}
          # With this parameter, a server that is still loading streams counts as alive.
          livenessProbe:
            httpGet: {path: "/healthz?js-enabled-only=true", port: 8222, scheme: HTTPS}
            failureThreshold: 6
          # The hook starts the lame duck mode, in which the server ignores the SIGTERM that follows.
          lifecycle:
            preStop:
              exec:
                command: [gnatsd, -sl, ldm=1]
          volumeMounts:
            - {name: config, mountPath: /etc/gnatsd/config}
            - {name: certs, mountPath: /etc/gnatsd/certs}
      volumes:
        - name: config
          secret: {secretName: gnatsd}
        - name: certs
          secret: {secretName: gnatsd-certs}
