# Alert rules for Prometheus. Each job is taken for one name cluster, and its name must begin with
# "signpost". critical: clients are affected, or soon will be. warning: look at it today.
groups:
  - name: signpost-replicas
    rules:
      - alert: SignpostDown
        expr: max by (job) (up{job=~"signpost.*"}) == 0 or absent(up{job=~"signpost.*"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No target of a Signpost job answers, or there is no such job.
          description: Check the processes, and the way from Prometheus to them.

      - alert: SignpostTargetDown
        expr: up{job=~"signpost.*"} == 0 and on (job) max by (job) (up) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: Its last log line says why; a replica also ends when its disk is full or fails. With a replica away, the next fault may cost the quorum.

      # One replica that is cut off says that it has no quorum, too. So all must say it.
      - alert: SignpostNoQuorum
        expr: min by (job) (signpost_alarm{kind="no-quorum"}) == 1 or max by (job) (signpost_raft_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader, so nothing can be registered or changed."
          description: Routes are served as they were. `signpost cluster status` says who does not answer.

      - alert: SignpostPeerUnreachable
        expr: count by (job, peer) (signpost_peer_round_trip_seconds == -1)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Replica {{ $labels.peer }} does not answer {{ $value }} of the others.
          description: Check its process and port 7876. The next fault may cost the quorum.

      - alert: SignpostMassExpiry
        expr: max by (job) (signpost_alarm{kind="mass-expiry"}) == 1
        labels: { severity: critical }
        annotations:
          summary: Many brokers of {{ $labels.job }} fell silent at once.
          description: >-
            Check the network. The brokers are removed only after brake-hold has passed. The alarm stays on after that, until the leader changes.
            `signpost cluster release mass-expiry --token-file FILE` lets their leases end, and ends the alarm.

      - alert: SignpostGroupWithoutMaster
        expr: max by (job) (signpost_alarm{kind="group-without-master"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A broker group of {{ $labels.job }} has no master, and takes no messages.
          description: "`signpost cluster status` names the group. See `signpost groups`; if it shows a live master, read that broker's log."

      - alert: SignpostAlarm
        expr: signpost_alarm{kind!="no-quorum", kind!="mass-expiry", kind!="group-without-master"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has raised the alarm {{ $labels.kind }}."
          description: "`signpost cluster status` shows it, and says how it ends."

      - alert: SignpostReplicaWithoutLeader
        expr: signpost_raft_leader == 0 and on (job) max by (job) (signpost_raft_leader) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows no leader, although there is one."
          description: Check its disk and its network. A replica that was started with --join must be added, and one that was removed must be stopped.

      - alert: SignpostDiskHangs
        expr: changes(signpost_log_last_index[5m]) > 0 and changes(signpost_log_syncs_total[5m]) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} gets log entries, but syncs none."
          description: Check its disk. If it leads, stop it before any other replica, or writes fail.

      - alert: SignpostReplicaLags
        expr: max by (job) (signpost_applied_index) - on (job) group_right signpost_applied_index > 10000 unless signpost_removed == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind."
          description: Its local reads are old, and its linearizable reads wait. Check its disk and its network.

      # A rolling restart of five replicas may cause five elections.
      - alert: SignpostFrequentElections
        expr: max by (job) (changes(signpost_raft_term[15m])) > 6
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} elects leaders again and again."
          description: Look for a slow disk or network, and for paused machines. Perhaps raise election-timeout.

      - alert: SignpostOpenFiles
        expr: signpost_open_files / signpost_open_files_max > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files."
          description: Clients will soon be refused. Raise the limit (LimitNOFILE).

      - alert: SignpostConnections
        expr: signpost_remoting_connections / signpost_remoting_connections_max > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections on 9876."
          description: Clients will soon be refused. Raise remoting-connections-max.

      - alert: SignpostOverloaded
        expr: sum by (job, instance) (rate(signpost_http_requests_total{status="429"}[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses HTTP requests, because it has reached a limit."
          description: The answers name the limit, such as connections-max. Raise it, or find the client that uses it up.

      - alert: SignpostAccessDenied
        expr: sum by (job) (increase(signpost_access_denied_total[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} refuses calls."
          description: The replicas log "a call was refused", with the caller and the reason.

  - name: signpost-brokers
    rules:
      - alert: SignpostUnreadableMessages
        expr: rocketmq_storage_unreadable_messages > 0
        labels: { severity: critical }
        annotations:
          summary: Broker {{ $labels.node_id }} has passed over messages that it cannot read.
          description: Consumers do not get them. Check its log and its disk. The alert ends when the broker restarts.

      - alert: SignpostBrokerDiskFull
        expr: rocketmq_storage_refusing == 1
        labels: { severity: critical }
        annotations:
          summary: Broker {{ $labels.node_id }} refuses messages, because its disk is too full.
          description: Make room. It needs a used share below disk-refuse-above, and room for a whole segment. The alert may stay until the next message is stored.

      - alert: SignpostBrokerStalled
        expr: >-
          rocketmq_replication_unconfirmed_bytes > 0 and rocketmq_replication_master == 1
          and changes(rocketmq_storage_size[3m]) == 0 unless rocketmq_storage_refusing == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Broker {{ $labels.node_id }} has messages that it cannot confirm, and stores no more.
          description: Check its disk and its slaves. If its disk hangs, kill it, so that a slave is elected.

      - alert: SignpostBrokerRefuses
        expr: rocketmq_broker_permission == 4 and rocketmq_replication_master == 1 unless rocketmq_storage_refusing == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The master of {{ $labels.node_id }} refuses messages.
          description: >-
            Too few members are in sync, or the name cluster has not agreed to remove a slave that lags.
            Check its slaves, whether they can reach its ha-listen port, and the name cluster.

      - alert: SignpostBrokerUnregistered
        expr: rocketmq_broker_registered == 0 and rocketmq_replication_master == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Broker {{ $labels.node_id }} holds no lease.
          description: Its log says why. Clients do not find it, unless the cause is that the name cluster has no quorum.

      - alert: SignpostSlaveOutOfSync
        expr: >-
          count by (job, cluster, node_id) (rocketmq_replication_master)
          > max by (job, cluster, node_id) (rocketmq_replication_in_sync_members and rocketmq_replication_master == 1)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A running member of {{ $labels.node_id }} is not in sync.
          description: "`signpost groups` says which one. Check its log and its disk."
