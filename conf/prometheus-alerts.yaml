# Alert rules for Prometheus. Name this file in rule_files, and call the scrape job "trunkline".
groups:
  - name: trunkline
    rules:
      - alert: TrunklineBrokerDown
        expr: up{job="trunkline"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: Start the broker, or check its HTTP port and the credentials that Prometheus uses.
      - alert: TrunklineNotReady
        expr: trunkline_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Run trunkline doctor; /readyz has the reason too.
      - alert: TrunklineBrokerUnreachable
        expr: trunkline_broker_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach broker {{ $labels.broker }}"
          description: Run trunkline cluster info.
      - alert: TrunklineMetadataAway
        expr: trunkline_metadata_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the metadata store"
          description: Run trunkline doctor. Leader elections are not possible until the store is available again.
      - alert: TrunklinePartitionsOffline
        expr: trunkline_partitions{state="offline"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} are offline"
          description: Run trunkline doctor.
      - alert: TrunklinePartitionsLeaderless
        expr: max by (job) (trunkline_leaderless_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: Start the brokers that are down; trunkline cluster info names them.
      - alert: TrunklinePublishesRefused
        expr: max by (job) (trunkline_below_min_insync_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have too few in-sync replicas for publishes"
          description: Start the brokers that are down; trunkline cluster info names them.
      - alert: TrunklineUnderReplicated
        expr: max by (job) (trunkline_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
          description: Run trunkline cluster info. trunkline_replica_lag_records shows whether a broker catches up.
      - alert: TrunklineSlowBroker
        expr: trunkline_slow_disk_lag_records >= 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow, and lags by {{ $value }} records"
          description: Run trunkline doctor. Replace the disk if the lag grows, because publishes would pause after a crash of another broker.
      - alert: TrunklineReplicasFlapping
        expr: sum by (job) (changes(trunkline_isr_shrinks_total[30m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "Replicas keep dropping out of sync"
          description: Look for a slow disk or network.
      - alert: TrunklineUncleanElection
        expr: increase(trunkline_unclean_elections_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An unclean election on {{ $labels.instance }} may have lost records"
          description: The log of that broker names the partition.
      - alert: TrunklineDamagedReplicas
        expr: trunkline_damaged_replicas > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has corrupt data that could not be repaired"
          description: Check its disk, and run trunkline doctor.
      - alert: TrunklineProblem
        expr: trunkline_problems{kind!="disk_slow"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.kind }}"
          description: Run trunkline doctor, which says what to do.
      - alert: TrunklineWriteErrors
        expr: increase(trunkline_write_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Writes fail on {{ $labels.instance }}"
          description: Check its disk and its log.
      - alert: TrunklineSlowDisk
        expr: histogram_quantile(0.99, rate(trunkline_sync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls to fsync on {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: Check what else uses that disk.
      - alert: TrunklineDiskLow
        expr: trunkline_disk_free_bytes / trunkline_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: Add space, add a broker, or lower the retention of the largest topics.
      - alert: TrunklineDiskFilling
        expr: >-
          predict_linear(trunkline_disk_free_bytes[1h], 4 * 3600) < 0 and
          trunkline_disk_free_bytes / trunkline_disk_size_bytes < 0.4
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours"
          description: Add space, or lower the retention of the topics that grow.
      - alert: TrunklineTierBucketFailing
        expr: count by (job) (trunkline_tier_up == 0) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Requests to object storage are failing on {{ $value }} brokers"
          description: Run trunkline doctor, which shows the cause. Meanwhile the disks fill, and old records may be unreadable.
      - alert: TrunklineTierBacklog
        expr: max by (job, topic) (trunkline_tier_backlog_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records of {{ $labels.topic }} have waited {{ $value | humanizeDuration }} for their upload"
          description: Run trunkline doctor. If object storage is available, check the bandwidth to it.
      - alert: TrunklineTierBroken
        expr: sum by (job, kind) (trunkline_problems{kind=~"tier_(conflict|owner|damage|unconfigured)"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Tiered storage has the problem {{ $labels.kind }}, which needs an operator"
          description: Run trunkline doctor, which says what to do.
      - alert: TrunklineGroupBehind
        # Committed offsets do not expire, so a group without members for a day counts as abandoned.
        expr: >-
          max by (job, group) (trunkline_group_lag_seconds) > 300 unless
          max by (job, group) (max_over_time(trunkline_group_members[1d])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records have waited {{ $value | humanizeDuration }} for group {{ $labels.group }}"
          description: trunkline group info shows the hosts of its members, and when they last committed.
      - alert: TrunklineRecordsGivenUp
        expr: >-
          max by (job, group) (trunkline_group_given_up_records_total) >
          (max by (job, group) (max_over_time(trunkline_group_given_up_records_total[1h] offset 1h)) or
          0 * max by (job, group) (trunkline_group_given_up_records_total))
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has given up on records"
          description: Read its dead letters before they expire, correct the cause, and run trunkline group redrive.
      - alert: TrunklineRecordsSkipped
        expr: max by (job, group) (trunkline_group_skipped_records_total) > 0
        labels: {severity: warning}
        annotations:
          summary: "Records were deleted before group {{ $labels.group }} read them"
          description: Raise the topic's retention, or start more members. A seek resets the count.
      - alert: TrunklineTransactionOpen
        expr: max by (job) (trunkline_transaction_oldest_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: A transaction has delayed the readers of its partitions for more than five minutes
          description: Run trunkline doctor, which names the transaction. You can abort it with trunkline transaction abort.
      - alert: TrunklinePluginDown
        expr: trunkline_plugin_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Plugin {{ $labels.kind }}/{{ $labels.name }} is not running on {{ $labels.instance }}"
          description: Run trunkline plugin info.
      - alert: TrunklineBridgeDown
        expr: trunkline_bridge_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Bridge {{ $labels.bridge }} is not copying {{ $labels.from }}"
          description: Run trunkline bridge info.
      - alert: TrunklineMirrorDown
        expr: max by (job, mirror) (trunkline_mirror_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy some or all of its topics"
          description: Run trunkline mirror info.
      - alert: TrunklineMirrorIncomplete
        expr: max by (job, mirror, state) (trunkline_mirror_topics{state=~"stopped|refused"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has {{ $labels.state }} topics"
          description: Run trunkline mirror info.
      - alert: TrunklineMirrorFallsBehind
        expr: >-
          max by (job, mirror) (trunkline_mirror_lag_offsets) >
          max by (job, mirror) (trunkline_mirror_lag_offsets offset 15m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of mirror {{ $labels.mirror }} keeps growing"
          description: Check the network to the source, and the mirror's option rate.
      - alert: TrunklineMirrorLostRecords
        expr: max by (job, mirror) (delta(trunkline_mirror_lost_offsets[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Records were deleted before mirror {{ $labels.mirror }} copied them"
          description: Run trunkline mirror info, and raise the retention at the source.
      - alert: TrunklineMirrorSourceGrew
        expr: max by (job, mirror) (trunkline_mirror_grown_offsets) > 0
        labels: {severity: warning}
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has records that a promoted copy lacks"
          description: Stop the source's producers, and publish those records here. Run trunkline mirror info.
      - alert: TrunklineSwitchoverIncomplete
        expr: max by (job, mirror) (trunkline_mirror_role{role=~"fenced|promoting|rejoining"}) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The switchover of mirror {{ $labels.mirror }} is incomplete, so this cluster refuses writes"
          description: Run trunkline mirror info. Repeat trunkline mirror switchover, or add --abandon.
      - alert: TrunklineCertificateExpires
        expr: trunkline_certificate_renewal_timestamp_seconds < time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.key }} of {{ $labels.instance }} expires soon"
          description: Renew the certificate, and replace the file.
      - alert: TrunklineProviderKeysStale
        expr: trunkline_auth_provider_keys_age_seconds > 2 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot download the keys of identity provider {{ $labels.provider }}"
          description: Logins fail when the keys are 24 hours old. Run trunkline doctor.
      - alert: TrunklineProviderUnusable
        expr: trunkline_auth_provider_usable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot check tokens of identity provider {{ $labels.provider }}"
          description: Run trunkline doctor.
