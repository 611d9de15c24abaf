# Alert rules for Prometheus. They expect the job `gnatsd`, and the default `metrics_prefix`.

groups:
  - name: gnatsd
    rules:
      - alert: GnatsdDown
        expr: up{job="gnatsd"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: GnatsdShardSaturated
        expr: rate(gnatsd_shard_busy_seconds_total[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.server_id }} is {{ $value | humanizePercentage }} busy."
          description: It delays its own clients and the publishers that send to it, even if other CPUs are idle.

      - alert: GnatsdRefusedLogins
        expr: increase(gnatsd_refused_logins_total[5m]) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} keeps refusing logins."
          description: The log has the address and the user of each one.

  # The server's list of causes is the source of these rules.
  - name: gnatsd-causes
    rules:
      - alert: GnatsdStreamsSilent
        expr: gnatsd_health_cause{cause="streams_silent"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The stream thread does not answer{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "It is frozen, or gets no CPU time. Restart the server if that lasts."

      - alert: GnatsdJetStreamInCluster
        expr: gnatsd_health_cause{cause="jetstream_in_cluster"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: JetStream is enabled, but a member of a cluster stores no streams{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "To store them here, set server_name, cluster.name and routes, or remove the cluster block, and restart. If nats-server members store them, set \"enabled: false\" in the jetstream block, and leave out -js."

      - alert: GnatsdJetStreamEncrypted
        expr: gnatsd_health_cause{cause="jetstream_encrypted"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: JetStream cannot open its encrypted store{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Set the right key in the jetstream block, after a change with the former one as prev_key, and restart the server. A wrong key has changed no file."

      - alert: GnatsdStoreUnreadable
        expr: gnatsd_health_cause{cause="store_unreadable"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: JetStream cannot read its store{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The log has the reason. Repair the store directory. The server tries again by itself."

      - alert: GnatsdMemberSuperseded
        expr: gnatsd_health_cause{cause="member_superseded"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The cluster was rescued without this member{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Stop this member, move all directories named *.replica out of its store, and start it. They may have messages that the cluster has lost."

      - alert: GnatsdMemberRemoved
        expr: gnatsd_health_cause{cause="member_removed"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: This member was removed from its cluster{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Stop it once its replicas have moved, or restart it to let it join again."

      - alert: GnatsdRescuePending
        expr: gnatsd_health_cause{cause="rescue_pending"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A rescue of the cluster is not complete{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start all members that are not lost. If a further one is lost, name all lost ones in \"gnatsd -c FILE --rescue NAME,NAME\", and reload."

      - alert: GnatsdClusterConflict
        expr: gnatsd_health_cause{cause="cluster_conflict"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The settings or stores of members conflict{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Give each member its own server_name and store, and all the same domain. Then restart those that you have changed. A change between nats-server and gnatsd needs a stop of all members."

      - alert: GnatsdImportPending
        expr: gnatsd_health_cause{cause="import_pending"} == 1
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The streams of nats-server are not imported yet{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "If nats-servers still run, stop them all, and start gnatsd on each of their stores. Otherwise wait. The files of nats-server stay unchanged."

      - alert: GnatsdClusterFounding
        expr: gnatsd_health_cause{cause="cluster_founding"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The cluster is not founded yet{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start all servers in routes, at least two of them with JetStream, or correct the routes."

      - alert: GnatsdCatalogueUnavailable
        expr: gnatsd_health_cause{cause="catalogue_unavailable"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The catalogue of streams has no leader or is not current{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start a majority of the members with their stores, and check their routes. Only if a majority is lost for good, run \"gnatsd -c FILE --rescue NAME,NAME\" with the lost members, and reload. That can lose messages."

      - alert: GnatsdDiskFailing
        expr: gnatsd_health_cause{cause="disk_failing"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The disk reports errors{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Repair the device or the mount of the store directory."

      - alert: GnatsdStreamFailed
        expr: gnatsd_health_cause{cause="streams_failed"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A stream is offline or refuses changes{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Check that the right volume is mounted, or repair the disk or the files, and restart the server. If the files are lost, run \"nats stream rm NAME\" in the stream's account, and restore a backup. After a refused import, follow the error."

      - alert: GnatsdStreamLeaderless
        expr: gnatsd_health_cause{cause="stream_leaderless"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A stream has no leader{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start a majority of the members that hold it, and check their routes and disks. Only if a majority is lost for good, run \"gnatsd -c FILE --rescue NAME,NAME\" with the lost members, and reload. That can lose messages."

      - alert: GnatsdReplicaBehind
        expr: gnatsd_health_cause{cause="replica_behind"} == 1
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A replica on this member is not current{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Stop no other member until it has caught up. If it makes no progress, check the disk and the routes."

      - alert: GnatsdPlainFiles
        expr: gnatsd_health_cause{cause="plain_files"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The store has a key, but files of nats-server are plain{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Once you no longer need the way back to nats-server, run \"gnatsd -c FILE --remove-imported\" with this server's flags. No restart is needed."

      - alert: GnatsdStreamOffline
        expr: gnatsd_health_cause{cause="stream_offline"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A stream is offline, because its members are down{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start the members that hold it. If all are gone for good, remove them, run \"nats stream rm NAME\" in the stream's account, and restore a backup."

      - alert: GnatsdStreamInDoubt
        expr: gnatsd_health_cause{cause="stream_in_doubt"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: An imported stream waits for a decision{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "As a user of its account, delete it with \"nats stream rm NAME\", or serve it as it is with \"nats request '$JS.API.STREAM.ACCEPT.NAME' ''\". The files of nats-server stay in both cases."

      - alert: GnatsdResolverSilent
        expr: gnatsd_health_cause{cause="resolver_silent"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The resolver does not answer{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Check the disk of its directory. After a restart, push the latest JWTs again."

      - alert: GnatsdMemberIll
        expr: gnatsd_health_cause{cause="member_ill"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The disk or the clock of this member is not in order{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Repair the disk, free space or set the clock. Healthy members lead its replicated streams meanwhile, and it returns without a restart."

      - alert: GnatsdDiskFull
        expr: gnatsd_health_cause{cause="disk_full"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The disk is full{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Free space, or purge a stream if the streams are what fills the disk. No restart is needed."

      - alert: GnatsdDiskSlow
        expr: gnatsd_health_cause{cause="disk_slow"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The disk hangs or is very slow{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Check the device of the store directory. A restart does not help."

      - alert: GnatsdMessagesLost
        expr: gnatsd_health_cause{cause="messages_lost"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: Stored messages are damaged or missing{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The log names them. Check the disk."

      - alert: GnatsdMemberMissing
        expr: gnatsd_health_cause{cause="member_missing"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A member of the cluster is missing{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start {{ $labels.item }}. If it is gone for good, take it out of routes, and reload the configuration. If it had JetStream, first run \"nats server cluster peer-remove {{ $labels.item }}\" in the system account."

      - alert: GnatsdRouteDown
        expr: gnatsd_health_cause{cause="route_down"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A configured route is down{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start that server, or correct the routes in the configuration."

      - alert: GnatsdGatewayDown
        expr: gnatsd_health_cause{cause="gateway_down"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: Another cluster is not reached{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "This cluster keeps working. Check the other one, the network and the login. If it is gone for good, take it out of gateways, and reload the configuration."

      - alert: GnatsdRemoteDown
        expr: gnatsd_health_cause{cause="remote_down"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: The connection to a hub is down{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Local clients and streams keep working. Check the hub, the network and the login."

      - alert: GnatsdHubSilent
        expr: gnatsd_health_cause{cause="hub_silent"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A hub does not answer{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Check the hub and the network. The connection is opened again after ping_max PINGs."

      - alert: GnatsdMessagesDropped
        expr: gnatsd_health_cause{cause="messages_dropped"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A connection to another server has dropped messages{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Check that server and its line, and give both servers the same max_payload."

      - alert: GnatsdCertificateExpired
        expr: gnatsd_health_cause{cause="certificate_expired"} == 1
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }}: A certificate has expired{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Replace its files, and reload the configuration."

      - alert: GnatsdOtherMemberIll
        expr: gnatsd_health_cause{cause="other_member_ill"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The disk or the clock of another member is not in order{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Repair that member before you stop another one."

      - alert: GnatsdReplicaMissing
        expr: gnatsd_health_cause{cause="replica_missing"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: A stream lacks a replica on another member{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Start or repair that member before you stop another one. If it is gone for good, remove it with \"nats server cluster peer-remove NAME\" while a majority runs, and delete the streams that stay offline. If too few members are left, add one or lower the number of replicas."

      - alert: GnatsdOtherServerRefused
        expr: gnatsd_health_cause{cause="other_server_refused"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Another server cannot be a member, and the majority goes on without it{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Correct that server, and restart it. It needs gnatsd, its own server_name and store, and the domain of the others."

      - alert: GnatsdClusterSettings
        expr: gnatsd_health_cause{cause="cluster_settings"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: A setting keeps clients from their streams{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Give all members the same accounts and domain, let the routes pass $JS.>, _R_.>, the inboxes and the subjects of the streams, and reload. Across gateways, all clusters with JetStream must run gnatsd, and their streams need different names."

      - alert: GnatsdStrayDirectory
        expr: gnatsd_health_cause{cause="stray_directory"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The store has a directory that the cluster does not use{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The files are kept. Move them out of the store while the server is stopped. A stream with one replica works in the store of a single server."

      - alert: GnatsdAccountUnserved
        expr: gnatsd_health_cause{cause="account_unserved"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: An account with streams has no JetStream{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The files are kept. Enable JetStream for the account, or remove the directories of its streams while the server is stopped."

      - alert: GnatsdStorageLimit
        expr: gnatsd_health_cause{cause="storage_limit"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Streams are at a limit of the server{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Raise the limit and reload the configuration, or purge a stream."

      - alert: GnatsdAccountLimit
        expr: gnatsd_health_cause{cause="account_limit"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Streams are at a limit of their account{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Raise the limit and reload or push the account, purge a stream, or shorten a duplicate window."

      - alert: GnatsdMessagesRefused
        expr: gnatsd_health_cause{cause="messages_refused"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Streams have refused messages{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The disk hangs, or is too slow for the publishers. Check it, or publish less. In a cluster, a route may also have stalled during a change of leader."

      - alert: GnatsdMqttStoreFailing
        expr: gnatsd_health_cause{cause="mqtt_store_failing"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The state of MQTT clients cannot be stored{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The log has the reason. Enable JetStream for the account, raise its limits, or check js_domain and stream_replicas."

      - alert: GnatsdOriginFailed
        expr: gnatsd_health_cause{cause="origin_failed"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: A mirror or source has an error{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Make its origin available, or remove it from the stream. For another domain, check the leaf connection. If the stream itself is full, raise its limit. Create a mirror again if its origin uses sequences again."

      - alert: GnatsdCopyAbsent
        expr: gnatsd_health_cause{cause="copy_absent"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: A stream keeps messages for an absent mirror or source{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Connect the server of the copy. If the copy is gone, delete the named consumer. Replace a mirror that has stopped with an error."

      - alert: GnatsdDeadLettersWaiting
        expr: gnatsd_health_cause{cause="dead_letters_waiting"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Dead letters wait for a stream{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Add a stream for their subject, make room in it, or raise its size limits."

      - alert: GnatsdCalloutFailing
        expr: gnatsd_health_cause{cause="callout_failing"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The auth service gives no valid answer{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The log has the reason. Start or repair the service. Its next answer ends this."

      - alert: GnatsdResolverFailing
        expr: gnatsd_health_cause{cause="resolver_failing"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The resolver cannot take new JWTs{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Repair its directory or its account server, or preload the system account."

      - alert: GnatsdJwtNotApplied
        expr: gnatsd_health_cause{cause="jwt_not_applied"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Older rights of an account may be in force{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Push a valid JWT of the account, or delete it again, while all members are up."

      - alert: GnatsdJwtExpiring
        expr: gnatsd_health_cause{cause="jwt_expiring"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: A JWT has less than a week left{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Push a new JWT of the account, or restart with one of the operator. For a remote, replace its credentials file, which its next connection uses."

      - alert: GnatsdReloadFailed
        expr: gnatsd_health_cause{cause="reload_failed"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The last reload has failed{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "The log names the mistake. Correct it, or the server may not start again."

      - alert: GnatsdCertificateExpiring
        expr: gnatsd_health_cause{cause="certificate_expiring"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: A certificate has less than 30 days left{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Replace its files, and reload the configuration."

      - alert: GnatsdSlowConsumers
        expr: gnatsd_health_cause{cause="slow_consumers"} == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: Slow consumers were closed{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "It has lost messages. Let it read faster, or raise max_pending."

      - alert: GnatsdConnectionLimit
        expr: gnatsd_health_cause{cause="connection_limit"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }}: The server is near max_connections{{ with $labels.item }} ({{ . }}){{ end }}."
          description: "Raise max_connections, or add a server."
