# Alert rules for Prometheus. If one fires, run `raftctl doctor`, and see ALERTS in raft-operations(7).
# Clusters may share a name, so the rules keep them apart by the label namespace. They also work without that label.
groups:
  - name: raft
    # With the default of 1m, an alert would fire up to two minutes after its `for`.
    interval: 5s
    rules:
      # The leader's verdict on each member, without the leader's labels, so that an election does not restart a `for`.
      - record: raft:member_up
        expr: min by (namespace, cluster, member, kind) (raftnode_member_up)
      # Without the label instance, because a pod may restart at another address.
      - record: raft:member_start_time_seconds
        expr: max by (namespace, cluster, member) (label_replace(raftnode_start_time_seconds, "member", "$1", "node", "(.*)"))
      # Rises at each start after a crash, and falls to 0 at a start after a clean stop.
      - record: raft:member_crash_time_seconds
        expr: >
          max by (namespace, cluster, member) (
            label_replace(raftnode_start_time_seconds * raftnode_started_after_crash, "member", "$1", "node", "(.*)")
          )
      # The members that are not up. During an election, the last verdict holds. A restarted member is left out for 15 s,
      # so that each step of a rolling restart begins a new `for`. A member that keeps restarting is not left out again.
      - record: raft:member_down
        expr: >
          1 - (raft:member_up or (last_over_time(raft:member_up[1m]) unless on (namespace, cluster) raft:member_up)) > 0
          unless on (namespace, cluster, member) (
            changes(raft:member_start_time_seconds[5m]) > 0
            unless changes(raft:member_start_time_seconds[5m] offset 15s) > 0
          )
      # Prefers the nodes that have a leader, because a removed node may still report the former number.
      - record: raft:voters
        expr: max by (namespace, cluster) (raftnode_voters and raftnode_has_leader == 1) or max by (namespace, cluster) (raftnode_voters)
      - alert: RaftNodeDown
        expr: up{job="raft"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The node at {{ $labels.instance }} does not answer. If you have removed it, update the targets of Prometheus; otherwise run raftctl doctor."
      - alert: RaftAllNodesDown
        # `up` has no label cluster. The Helm chart sets statefulset, which separates the clusters of one namespace.
        expr: max by (namespace, statefulset, job) (up{job="raft"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "None of the nodes answers: check their machines, and see FIND THE CAUSE in raft-operations(7)."
      - alert: RaftNoLeader
        expr: max by (namespace, cluster) (raftnode_has_leader) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no leader, so it takes no writes: run raftctl doctor."
      - alert: RaftMemberDown
        expr: raft:member_down
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.member }} of {{ $labels.cluster }} cannot acknowledge entries: run raftctl doctor."
      - alert: RaftMemberFlaps
        # Counts crashes, restarts and outages. An upgrade, its rollback and a second upgrade are three restarts.
        # The second half ends the alert after 15 quiet minutes.
        expr: >
          (
            changes(raft:member_crash_time_seconds[1h]) - resets(raft:member_crash_time_seconds[1h]) >= 4
            or changes(raft:member_start_time_seconds[30m]) >= 5
            or sum without (kind) (resets(raft:member_up[30m])) >= 5
          ) and on (namespace, cluster, member) (
            changes(raft:member_start_time_seconds[15m]) > 0 or resets(raft:member_up[15m]) > 0
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} keeps crashing, freezing or losing its connection: see A NODE KEEPS CRASHING in raft-operations(7)."
      - alert: RaftStrayNode
        # A node of another cluster dials this one, two processes run as one member, or two nodes lead. After a
        # restart, Prometheus still returns the former series of a relabeled leader, so a sample must be recent.
        expr: >
          group by (namespace, cluster) (
            increase(raftnode_hellos_foreign_total[2m]) > 0
            or max_over_time(raftnode_finding{code="identity.twice"}[1m]) == 1
            or count by (namespace, cluster) (group by (namespace, cluster, instance) (
              raftnode_role{role="leader"} == 1 and last_over_time(raftnode_role{role="leader"}[1m])
            )) > 1
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A copy of a member, or a second cluster, runs beside {{ $labels.cluster }}: see A STRAY NODE RUNS in raft-operations(7)."
      - alert: RaftChangeUnfinished
        expr: >
          max by (namespace, cluster, code) (raftnode_finding{code=~"cluster.forming|member.joining"}) == 1
          or label_replace(raftnode_gateway_node_removed == 1, "code", "gateway.removed", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A change of members is unfinished at {{ or $labels.cluster $labels.instance }} ({{ $labels.code }}): run raftctl doctor."
      - alert: RaftLinkDown
        # Only between members that are up, because RaftMemberDown covers the others.
        expr: >
          raftnode_member_unreachable == 1
          and on (namespace, cluster, member) max_over_time(raft:member_up[1m]) == 1
          and on (namespace, cluster, node) label_replace(max_over_time(raft:member_up[1m]), "node", "$1", "member", "(.*)") == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} cannot connect to {{ $labels.member }}, so an election may fail: run raftctl doctor."
      - alert: RaftToleratesNoFailure
        # The first part counts the voters that run, and needs no leader. The second counts the voters that are not up.
        expr: >
          count by (namespace, cluster) (raftnode_role{role=~"leader|follower|candidate|pre_candidate"} == 1)
          <= floor(max by (namespace, cluster) (raftnode_voters) / 2) + 1
          or count by (namespace, cluster) (raft:member_down{kind="voter"})
          >= ceil(raft:voters / 2) - 1
          or raft:voters < 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "If one more voter of {{ $labels.cluster }} fails, it takes no writes: run raftctl doctor."
      - alert: RaftLeadershipFlaps
        # The elections that no handover explains, plus the unplanned handovers.
        # The label `part` keeps `or` from dropping those. increase() extrapolates, so three count as slightly more than 3.
        expr: >
          round(sum by (namespace, cluster) (
            clamp_min(increase(raftnode_elections_won_total[15m]) - increase(raftnode_elections_transfer_total[15m]), 0)
            or label_replace(increase(raftnode_transfers_unplanned_total[15m]), "part", "handovers", "", "")
          )) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} had {{ $value | humanize }} unplanned elections in 15 minutes: run raftctl events explain --since 1h."
      - alert: RaftMemberLags
        # Entries that the member has not stored, or not applied.
        expr: >
          raftnode_member_lag_entries > 10000
          or on (namespace, cluster, member)
            label_replace(raftnode_commit_index - raftnode_applied_index > 10000, "member", "$1", "node", "(.*)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} is {{ $value }} entries behind: run raftctl doctor."
      - alert: RaftDiskFull
        expr: raftnode_storage_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} has no room for entries: see A DISK IS FULL in raft-operations(7)."
      - alert: RaftDamagedFiles
        expr: raftnode_damaged_files > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} has damaged files and cannot restart: run raftctl doctor."
      - alert: RaftSnapshotsFail
        expr: raftnode_snapshot_failed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} cannot take snapshots, so its log grows and backups fail: run raftctl doctor."
      - alert: RaftDiskNearlyFull
        expr: raftnode_disk_free_bytes / raftnode_disk_bytes < 0.1 and raftnode_disk_free_bytes < 10 * 2 ^ 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} has {{ $value | humanizePercentage }} of its disk left: see A DISK IS FULL in raft-operations(7)."
      - alert: RaftQuotaNearlyFull
        expr: max by (namespace, cluster) (raftnode_data_bytes / raftnode_quota_bytes) >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its quota: make room or add memory; run raftctl doctor."
      - alert: RaftQuotaExceeded
        expr: max by (namespace, cluster) (raftnode_data_bytes / raftnode_quota_bytes) >= 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} refuses writes that add data: delete keys or add memory; run raftctl doctor."
      - alert: RaftClientsRefused
        expr: increase(raftnode_limit_refusals_total[10m]) > 0 or increase(raftnode_gateway_limit_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.node `The etcd gateway` }} at {{ $labels.instance }} has refused clients at its limit on {{ $labels.limit }}: run raftctl doctor."
      - alert: RaftSlowDisk
        expr: histogram_quantile(0.99, rate(raftnode_fsync_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} needs up to {{ $value | humanizeDuration }} for an fsync: see WRITES ARE SLOW in raft-operations(7)."
      - alert: RaftClockDiffers
        expr: abs(raftnode_clock_seconds - timestamp(raftnode_clock_seconds)) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.node }} of {{ $labels.cluster }} is {{ $value | humanizeDuration }} off: see A CLOCK IS WRONG in raft-operations(7)."
      - alert: RaftCertificateEnds
        # A CA takes longer to replace.
        expr: raftnode_certificate_end_time_seconds - time() < 14 * 86400 or raftnode_authority_end_time_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.node }} of {{ $labels.cluster }}, or of its CA, ends in {{ $value | humanizeDuration }}: run raftctl doctor."
      - alert: RaftClientEnds
        # A node forgets a client if it reconnects to that node renewed, is revoked, or is absent for eight days.
        # A restarted node has forgotten all clients.
        expr: min by (namespace, cluster) (raftnode_client_end_time_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate or token of a client of {{ $labels.cluster }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}: run raftctl doctor."
      - alert: RaftSettingsRefused
        expr: max without (code) (raftnode_finding{code=~"reload.failed|settings.refused|settings.waiting"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} has not loaded its new settings or TLS files, and may not start again: run raftctl doctor."
      - alert: RaftNodeAtRisk
        expr: raftnode_finding{code=~"machine.inexact|quota.small-member|quota.too-high|settings.long-time|tls.inherited"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} works, but its setup is unsafe ({{ $labels.code }}): run raftctl doctor."
      - alert: RaftAccessDiffers
        expr: >
          count by (namespace, cluster) (count by (namespace, cluster, revocations, tokens) (
            raftnode_tls_info or raftnode_gateway_tls_info
          )) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A node or gateway of {{ $labels.cluster }} lacks a revocation, or has other tokens: run raftctl doctor."
      - alert: RaftGatewayDown
        expr: up{job="raft-gateway"} == 0 or raftnode_gateway_healthy == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The etcd gateway at {{ $labels.instance }} does not answer, or reaches no leader: see A GATEWAY IS DOWN in raft-operations(7)."
      - alert: RaftGatewayMissing
        # Also fires for gateways that are not listed under the job raft-gateway, which no other alert would cover.
        expr: >
          sum by (namespace) (max by (namespace, cluster) (raftnode_gateways))
          > (count by (namespace) (raftnode_gateway_healthy) or 0 * count by (namespace) (raftnode_gateways))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Of {{ $value }} registered etcd gateways, some are stopped, or not scraped with their nodes' namespace label: run raftctl doctor."
      - alert: RaftGatewayClientEnds
        expr: min by (namespace, client, kind) (raftnode_gateway_client_end_time_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} of {{ $labels.client }} ends in {{ $value | humanizeDuration }}: see RENEW CERTIFICATES in raft-operations(7)."
  # Without targets, no other alert can fire. These rules remember a cluster for 26 hours, as RaftBackupOld does.
  - name: raft-targets
    interval: 1m
    rules:
      # The present and former targets. They have the label cluster if any of their nodes has answered.
      - record: raft:known_target
        expr: >
          group by (namespace, statefulset, cluster, instance) (
            last_over_time(raftnode_has_leader{job="raft"}[26h])
            or on (namespace, statefulset) last_over_time(up{job="raft"}[26h])
          )
      # How many targets share an instance, as pods of different namespaces do. A relabeled target has two series, but
      # only one of them has samples in both ranges.
      - record: raft:instance_targets
        expr: count by (instance) (last_over_time(up{job="raft"}[1m]) and last_over_time(up{job="raft"}[1m] offset 2m))
      - alert: RaftNotScraped
        # A cluster is still scraped if one of its targets is left, or was relabeled: its instance has lost no target.
        # Once the alert fires, a new pod with the same name in another namespace does not end it.
        # `up` must be recent, because a restarted Prometheus returns it for five minutes, even if it scrapes nothing.
        expr: >
          group by (namespace, statefulset, cluster) (raft:known_target) unless on (namespace, statefulset, cluster) (
            raft:known_target and on (namespace, statefulset, instance) (up{job="raft"} and last_over_time(up{job="raft"}[1m]))
            or raft:known_target and on (instance)
              count by (instance) (up{job="raft"} and last_over_time(up{job="raft"}[1m])) >= max_over_time(raft:instance_targets[26h5m])
              unless on (namespace, statefulset) ALERTS{alertname="RaftNotScraped", alertstate="firing", statefulset!=""}
          )
          or absent(up{job="raft"}) unless on () raft:known_target
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus scrapes no node of {{ or $labels.cluster $labels.statefulset `any cluster` }}{{ with $labels.namespace }} in {{ . }}{{ end }}, so an outage would go unnoticed: see IF NO NODE IS SCRAPED in raft-operations(7)."
  # For a nightly backup. Only the node that served a backup reports it, and that node may be down.
  - name: raft-backups
    interval: 1m
    rules:
      - alert: RaftBackupOld
        # The exception is a cluster's former namespace: the same node at the same address has also reported with other
        # labels, and neither that target nor a node of the cluster is left in the namespace.
        expr: >
          time() - max by (namespace, cluster) (max_over_time(raftnode_backup_time_seconds[26h])) > 26 * 3600
          unless on (namespace, cluster) (
            last_over_time(raftnode_backup_time_seconds{instance!=""}[26h])
            and on (cluster, node, instance)
              count by (cluster, node, instance) (last_over_time(raftnode_backup_time_seconds[26h])) > 1
            unless on (namespace, instance) up
            unless on (namespace, cluster) raftnode_has_leader
          )
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.cluster }} is {{ $value | humanizeDuration }} old: see FAILED AND OVERDUE BACKUPS in raft-operations(7)."
      - alert: RaftBackupFails
        # A restart of the node does not end it.
        expr: last_over_time(raftnode_finding{code=~"backup.failed|backup.overdue|backup.copy-failed"}[5m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The scheduled backup of {{ $labels.node }} of {{ $labels.cluster }} was not saved, or not copied to the remote ({{ $labels.code }}): run raftctl doctor."
      - alert: RaftNoBackup
        expr: count by (namespace, cluster) (raftnode_has_leader) unless on (namespace, cluster) raftnode_backup_time_seconds
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "No node of {{ $labels.cluster }} has recorded a backup: see SCHEDULED BACKUPS in raft-operations(7)."
