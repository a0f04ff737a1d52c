# Alert rules for Prometheus 2.42 or later. Load this file directly, or install it with the chart.
#
# `job` identifies the cluster. `namespace` is the Kubernetes namespace, if any, kept for alert routing.
#
# Only a shard's leader exports its member and queue metrics, so these series move on failover. Expressions aggregate over all
# nodes, and `keep_firing_for` covers the gap until the new leader is scraped.
#
# Disk metrics have a series per replica. Their alerts drop `shard`, so that a node raises one.
groups:
  - name: quorate-cluster
    rules:
      - alert: QuorateNoLeader
        # `in_touch` holds if any shard of the node is in touch, so the leader's silent voters are counted too.
        # Also fires when all scrapes fail: series of shard 0 seen in the last 6 hours count as 0. Those of data shards do not,
        # because a shard that fails to form disappears. The last line covers a data shard whose nodes are all down.
        expr: |
          max by (job, namespace, shard) (
            quorate_leader * on (job, namespace, instance) group_left () quorate_ready{check="in_touch"}
            unless on (job, namespace, instance, shard) (
              2 * count by (job, namespace, instance, shard) (quorate_member_answers{role="voter"} == 0)
              >= max by (job, namespace, instance, shard) (quorate_members{role="voter"})
            )
            or 0 * quorate_leader
            or 0 * max_over_time(quorate_leader{shard="0"}[6h])
          ) == 0
          or on (job, namespace) max by (job, namespace) (quorate_shards{state="leaderless"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}{{ else }}A data shard{{ end }} of {{ $labels.job }} has no leader"
          description: "No node of {{ $labels.job }} has reported leading a majority of the shard for 1 minute. Nothing can be published or acknowledged in its namespaces."
          runbook_url: docs/operations/runbooks/QuorateNoLeader.md
      - alert: QuorateQuorumCritical
        expr: |
          max by (job, namespace, shard) (quorate_members{role="voter"})
            - count by (job, namespace, shard) (max by (job, namespace, shard, member) (quorate_member_answers{role="voter"}) == 0)
          == floor(max by (job, namespace, shard) (quorate_members{role="voter"}) / 2) + 1
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.job }} loses its quorum if one more node fails"
          description: "Only {{ $value }} voters of shard {{ $labels.shard }} of {{ $labels.job }} are reachable, the minimum for a quorum."
          runbook_url: docs/operations/runbooks/QuorateQuorumCritical.md
      - alert: QuorateMemberSilent
        # One alert for a node, however many of its shards miss it.
        expr: min by (job, namespace, member) (max by (job, namespace, shard, member) (quorate_member_answers)) == 0
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} is unreachable"
          description: "A leader in {{ $labels.job }} has had no response from {{ $labels.member }} for 5 minutes."
          runbook_url: docs/operations/runbooks/QuorateMemberSilent.md
      - alert: QuorateMemberLags
        expr: |
          max by (job, namespace, shard, member) (quorate_member_lag_entries) > 10000
          and max by (job, namespace, shard, member) (quorate_member_answers) == 1
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} has high replication lag in shard {{ $labels.shard }}"
          description: "{{ $labels.member }} is reachable but {{ $value }} log entries behind the leader of shard {{ $labels.shard }}."
          runbook_url: docs/operations/runbooks/QuorateMemberLags.md
      - alert: QuorateNodeNotReady
        expr: min without (check) (quorate_ready) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.job }} is not ready"
          description: "/readyz on {{ or $labels.pod $labels.instance }} has been failing for 10 minutes."
          runbook_url: docs/operations/runbooks/QuorateNodeNotReady.md
      - alert: QuorateLeadershipUnstable
        # The term increases with every election, including requested leadership transfers.
        expr: |
          max by (job, namespace, shard) (quorate_raft_term)
            - max by (job, namespace, shard) (quorate_raft_term offset 30m) > 5
        labels:
          severity: warning
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.job }} has frequent leader elections"
          description: "The Raft term of shard {{ $labels.shard }} of {{ $labels.job }} increased by {{ $value }} in 30 minutes."
          runbook_url: docs/operations/runbooks/QuorateLeadershipUnstable.md
      - alert: QuorateClusterChanged
        expr: |
          count by (job, namespace) (
            count by (job, namespace, cluster_id) (max_over_time(quorate_cluster_info[1h]))
          ) > 1
        labels:
          severity: critical
        annotations:
          summary: "The cluster id of {{ $labels.job }} changed"
          description: "Nodes of {{ $labels.job }} reported {{ $value }} cluster ids within an hour. Messages from the previous cluster are missing."
          runbook_url: docs/operations/runbooks/QuorateClusterChanged.md
      - alert: QuorateVersionsDiffer
        expr: count by (job, namespace) (count by (job, namespace, version, commit) (quorate_build_info)) > 1
        for: 2h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} is running mixed versions"
          description: "Nodes of {{ $labels.job }} have been running {{ $value }} different versions for 2 hours."
          runbook_url: docs/operations/runbooks/QuorateVersionsDiffer.md
      - alert: QuorateClocksDiffer
        # Offsets are relative to the leader: if its clock is wrong, all others appear skewed.
        expr: max by (job, namespace, member) (abs(quorate_member_clock_ahead_seconds)) > 1
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Clock skew in {{ $labels.job }}"
          description: "The clock of {{ $labels.member }} has differed from that of a leader in {{ $labels.job }} by more than 1 second for 5 minutes (currently {{ $value | humanizeDuration }})."
          runbook_url: docs/operations/runbooks/QuorateClocksDiffer.md

  - name: quorate-shards
    rules:
      - alert: QuorateNodeDown
        # Unlike QuorateMemberSilent, this covers data nodes that have no replica.
        expr: max by (job, namespace) (quorate_nodes{state="down"}) > 0
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Nodes of {{ $labels.job }} are down"
          description: "{{ $value }} nodes of {{ $labels.job }} do not report to the leader of shard 0."
          runbook_url: docs/operations/runbooks/QuorateNodeDown.md
      - alert: QuorateCatalogueOld
        expr: quorate_catalogue_age_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.job }} is cut off from shard 0"
          description: "{{ or $labels.pod $labels.instance }} has not reached the leader of shard 0 for {{ $value | humanizeDuration }}. It may accept revoked credentials."
          runbook_url: docs/operations/runbooks/QuorateCatalogueOld.md
      - alert: QuorateShardsLagging
        expr: max by (job, namespace) (quorate_shards{state="lagging"}) > 0
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Data shards of {{ $labels.job }} lag behind the catalogue"
          description: "{{ $value }} data shards of {{ $labels.job }} have not confirmed the current users and namespaces. They may accept revoked credentials."
          runbook_url: docs/operations/runbooks/QuorateShardsLagging.md
      - alert: QuorateShardStuck
        # A long rebalance is not stuck while new replicas keep appearing.
        expr: |
          max by (job, namespace, state) (quorate_shards{state=~"moving|forming|blocked"}) > 0
          unless on (job, namespace) (quorate_leader unless quorate_leader offset 30m)
        for: 30m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A shard of {{ $labels.job }} is stuck {{ $labels.state }}"
          description: "{{ $value }} data shards of {{ $labels.job }} are {{ $labels.state }}, and no new replica has started for at least 30 minutes."
          runbook_url: docs/operations/runbooks/QuorateShardStuck.md

  - name: quorate-disks
    rules:
      - alert: QuorateNewBytesRefused
        # The leader also rejects publishes when it reaches its own --map-bytes-max.
        expr: |
          max by (job, namespace) (quorate_refusing_new_bytes) == 1
          or sum by (job, namespace) (rate(quorate_refused_batches_total{reason="NO_SPACE"}[5m])) > 0
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} is rejecting publishes: out of disk space"
          description: "A leader in {{ $labels.job }} is out of disk space, or too few of its voters have space to form a majority."
          runbook_url: docs/operations/runbooks/QuorateNewBytesRefused.md
      - alert: QuorateDiskShort
        expr: min without (shard) (quorate_room_bytes < quorate_reserve_bytes)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.job }} is out of disk space"
          description: "{{ or $labels.pod $labels.instance }} has {{ $value | humanize1024 }}B available, less than its reserve."
          runbook_url: docs/operations/runbooks/QuorateDiskShort.md
      - alert: QuorateDiskLow
        expr: |
          min without (shard) (quorate_room_bytes < 2 * quorate_reserve_bytes)
          unless min without (shard) (quorate_room_bytes < quorate_reserve_bytes)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.job }} is low on disk space"
          description: "{{ or $labels.pod $labels.instance }} has {{ $value | humanize1024 }}B available, less than twice its reserve."
          runbook_url: docs/operations/runbooks/QuorateDiskLow.md
      - alert: QuorateDiskFills
        # Two windows, so that the log's cycle of growth and purging is not taken for a trend.
        # A replica that has moved away has no current reserve, and so drops out.
        expr: |
          min without (shard) (
            predict_linear(quorate_room_bytes[6h], 24 * 3600) < quorate_reserve_bytes
            and predict_linear(quorate_room_bytes[1h], 24 * 3600) < quorate_reserve_bytes
            and quorate_room_bytes >= 2 * quorate_reserve_bytes
          )
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.job }} will run out of disk space within a day"
          description: "At the recent rate of growth, {{ or $labels.pod $labels.instance }} will reach its disk reserve within 24 hours."
          runbook_url: docs/operations/runbooks/QuorateDiskFills.md
      - alert: QuorateLogStalled
        expr: max without (shard) (quorate_log_stalled_seconds) >= 5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Disk writes are stalled on {{ or $labels.pod $labels.instance }} of {{ $labels.job }}"
          description: "Log writes on {{ or $labels.pod $labels.instance }} have made no progress for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks/QuorateLogStalled.md
      - alert: QuorateDiskSlow
        # Without syncs there is no quantile, and no alert. A single slow sync leaves the window before the alert fires.
        expr: histogram_quantile(0.99, rate(quorate_log_sync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ or $labels.pod $labels.instance }} of {{ $labels.job }} is slow"
          description: "The p99 log sync latency on {{ or $labels.pod $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks/QuorateDiskSlow.md

  - name: quorate-backups
    rules:
      - alert: QuorateBackupsFail
        # The leader retries every minute, so one failure is no reason to act.
        expr: sum by (job, namespace) (increase(quorate_failed_backups_total[10m])) > 2
        labels:
          severity: warning
        annotations:
          summary: "Scheduled backups of {{ $labels.job }} are failing"
          description: "{{ $value | printf \"%.0f\" }} backups of {{ $labels.job }} failed in 10 minutes."
          runbook_url: docs/operations/runbooks/QuorateBackupsFail.md
      - alert: QuorateBackupOld
        # The interval is 0 without scheduled backups. The timestamp is 0 until the first one is complete.
        expr: |
          time() - max by (job, namespace) (quorate_backup_timestamp_seconds)
          > 2 * max by (job, namespace) (quorate_backup_interval_seconds > 0)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has no recent backup"
          description: "{{ $labels.job }} has completed no backup for more than twice its backup interval."
          runbook_url: docs/operations/runbooks/QuorateBackupOld.md

  - name: quorate-access
    rules:
      - alert: QuorateCertificateExpires
        # A node without a certificate reports 0.
        expr: (quorate_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 24 * 3600
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of {{ or $labels.pod $labels.instance }} of {{ $labels.job }} is expiring"
          description: "The certificate of {{ or $labels.pod $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}."
          runbook_url: docs/operations/runbooks/QuorateCertificateExpires.md
      - alert: QuorateLoginsFail
        expr: sum by (job, namespace) (increase(quorate_failed_logins_total[10m])) > 50
        labels:
          severity: warning
        annotations:
          summary: "Repeated authentication failures on {{ $labels.job }}"
          description: "{{ $labels.job }} rejected {{ $value | printf \"%.0f\" }} invalid tokens or passwords in 10 minutes."
          runbook_url: docs/operations/runbooks/QuorateLoginsFail.md

  - name: quorate-queues
    rules:
      - alert: QuorateSlowPublishes
        expr: histogram_quantile(0.99, sum by (job, namespace, le) (rate(quorate_publish_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Publishing to {{ $labels.job }} is slow"
          description: "The p99 publish latency of {{ $labels.job }} is {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks/QuorateSlowPublishes.md
      - alert: QuorateParkedGrow
        # A subscription that did not exist 30 minutes ago counts as 0. Workflows have their own alert.
        expr: |
          max by (job, namespace, queue_namespace, queue, subscription) (quorate_queue_parked) - (
            max by (job, namespace, queue_namespace, queue, subscription) (quorate_queue_parked offset 30m)
            or 0 * max by (job, namespace, queue_namespace, queue, subscription) (quorate_queue_parked)
          ) > 0
          unless on (job, namespace, queue_namespace, queue) quorate_workflow_runs
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Messages are being parked in queue {{ $labels.queue }}"
          description: "{{ $value }} messages were parked in {{ $labels.queue }}/{{ $labels.subscription }} of {{ $labels.job }} in the last 30 minutes."
          runbook_url: docs/operations/runbooks/QuorateParkedGrow.md
      - alert: QuorateRunsParked
        expr: max by (job, namespace, queue_namespace, queue) (quorate_workflow_runs{state="parked"}) > 0
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Runs of workflow {{ $labels.queue }} are parked"
          description: "{{ $value }} runs of {{ $labels.queue }} in {{ $labels.job }} wait to be resumed or cancelled."
          runbook_url: docs/operations/runbooks/QuorateRunsParked.md
      - alert: QuorateCopiesPending
        expr: max by (job, namespace, queue_namespace, queue) (quorate_queue_pending_copies) > 0
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Dead letters of queue {{ $labels.queue }} cannot be delivered"
          description: "{{ $value }} dead letters or forwarded copies of {{ $labels.queue }} in {{ $labels.job }} are waiting for their targets."
          runbook_url: docs/operations/runbooks/QuorateCopiesPending.md
      - alert: QuorateTransitBlocked
        expr: max by (job, namespace, shard) (quorate_transit_blocked_seconds) > 0
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Shard {{ $labels.shard }} cannot relay messages to another partition"
          description: "A partition has taken nothing from shard {{ $labels.shard }} of {{ $labels.job }} for {{ $value }} s."
          runbook_url: docs/operations/runbooks/QuorateTransitBlocked.md
      - alert: QuorateNamespaceNearLimit
        expr: max by (job, namespace, queue_namespace, resource) (quorate_namespace_used / quorate_namespace_limit) > 0.8
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Namespace {{ $labels.queue_namespace }} is near its limit on {{ $labels.resource }}"
          description: "{{ $labels.queue_namespace }} in {{ $labels.job }} uses {{ $value | humanizePercentage }} of its limit on {{ $labels.resource }}."
          runbook_url: docs/operations/runbooks/QuorateNamespaceNearLimit.md
      - alert: QuorateQueueNotConsumed
        # Leased messages count as consumption, even if no consumer is connected.
        expr: |
          max by (job, namespace, queue_namespace, queue, subscription) (quorate_queue_ready) > 0
          and max by (job, namespace, queue_namespace, queue, subscription) (quorate_queue_consumers + quorate_queue_leased) == 0
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.queue }} has no consumers"
          description: "{{ $labels.queue }}/{{ $labels.subscription }} of {{ $labels.job }} has {{ $value }} ready messages and has had no consumer for 15 minutes."
          runbook_url: docs/operations/runbooks/QuorateQueueNotConsumed.md
      - alert: QuorateQueueBehind
        # The oldest message may be parked, delayed or a waiting run. Its age then says nothing about consumer lag.
        expr: |
          max by (job, namespace, queue_namespace, queue, subscription) (
            quorate_queue_oldest_age_seconds
            and quorate_queue_ready > 0 and quorate_queue_consumers > 0
            and quorate_queue_parked + quorate_queue_delayed == 0
          ) > 3600
          unless on (job, namespace, queue_namespace, queue) quorate_workflow_runs
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Consumers of queue {{ $labels.queue }} are falling behind"
          description: "The oldest message in {{ $labels.queue }}/{{ $labels.subscription }} of {{ $labels.job }} has waited for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks/QuorateQueueBehind.md

  # The chart labels a relay's pods with `relay`, such as `outbox-shop`. Elsewhere, add that label or use one job for each.
  - name: quorate-relays
    rules:
      - alert: QuorateOutboxStalled
        # A standby keeps the age that it last saw. `up` covers relays that exit at once, and so have no metrics.
        expr: |
          max by (job, namespace, relay) (quorate_outbox_oldest_age_seconds and quorate_outbox_active == 1) > 600
          or max by (job, namespace, relay) (quorate_outbox_active or up{relay=~"outbox-.+"} == 0) == 0
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Rows of {{ or $labels.relay $labels.job }} are not being published"
          description: "{{ or $labels.relay $labels.job }} has {{ if gt $value 0.0 }}a row that has waited for {{ $value | humanizeDuration }}{{ else }}no active relay{{ end }}."
          runbook_url: docs/operations/runbooks/QuorateOutboxStalled.md
      - alert: QuoratePushEndpointDown
        # A replica reports 1 until its own next request, also after another has delivered all messages.
        # In total order, a standby makes no requests.
        expr: |
          min by (job, namespace, relay) (quorate_push_endpoint_down) == 1
          or (
            sum by (job, namespace, relay) (rate(quorate_push_requests_total{outcome="postponed"}[5m])) > 0
            unless sum by (job, namespace, relay) (rate(quorate_push_requests_total{outcome!="postponed"}[5m])) > 0
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The endpoint of {{ or $labels.relay $labels.job }} is down"
          description: "{{ or $labels.relay $labels.job }} has paused delivery for 10 minutes."
          runbook_url: docs/operations/runbooks/QuoratePushEndpointDown.md
