# Prometheus alert rules for Alluvium. See ../reference/operations.md#alerts.
groups:
  - name: logs
    rules:
      - alert: LogDirOffline
        expr: log_offline_dirs > 0
        for: 0m
        labels: { severity: page }
        annotations: { summary: "A disk has failed: its partitions are offline until a restart" }
      - alert: LogDirStalled
        expr: log_dir_oldest_pending_seconds > 30
        for: 0m
        labels: { severity: page }
        annotations: { summary: "An operation in {{ $labels.dir }} has been pending for over 30 seconds" }
      - alert: LogsAreOffline
        expr: log_offline_count > 0
        for: 5m
        labels: { severity: page }
        annotations: { summary: "Logs are offline after a disk or load failure" }
      - alert: LoadTakesLong
        expr: log_remaining_to_load > 0 and log_remaining_to_load == log_remaining_to_load offset 15m
        for: 0m
        labels: { severity: page }
        annotations: { summary: "Startup has loaded no log for 15 minutes" }
      - alert: RestartWouldBeSlow
        expr: log_recovery_bytes > 8e9
        for: 30m
        labels: { severity: warn }
        annotations: { summary: "A restart after a crash would scan more than 8 GB" }
      - alert: FlushIsSlow
        expr: log_flush_seconds{quantile="0.99"} > 1
        for: 10m
        labels: { severity: warn }
        annotations: { summary: "p99 flush latency exceeds one second" }
      - alert: NothingIsAppended
        expr: rate(log_bytes_in_total[15m]) == 0 and rate(log_bytes_in_total[15m] offset 1d) > 0
        for: 15m
        labels: { severity: warn }
        annotations: { summary: "No appends, unlike this time yesterday" }
      - alert: NothingIsRead
        expr: rate(log_bytes_out_total[15m]) == 0 and rate(log_bytes_in_total[15m]) > 0
        for: 30m
        labels: { severity: warn }
        annotations: { summary: "Data is appended but never fetched" }
      - alert: SegmentsRollOften
        expr: rate(log_rolls_total[15m]) * 900 > 3 * log_count
        for: 30m
        labels: { severity: warn }
        annotations: { summary: "Logs roll more than three times in 15 minutes: see tiny-segments" }
      - alert: ManySegments
        expr: log_segments > 25000
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "Approaching the default vm.max_map_count: see maps" }
      - alert: SegmentsAreTiny
        expr: log_size_bytes / log_segments < 1e6 and log_segments > 20 * log_count
        for: 1d
        labels: { severity: warn }
        annotations: { summary: "Logs have over 20 segments of less than a megabyte on average: see tiny-segments" }
      - alert: DiskWillBeFull
        # Set `mountpoint` to match your log directories. `host` is `instance` without the port.
        expr: >-
          sum by (host) (label_replace(deriv(log_size_bytes[6h]), "host", "$1", "instance", "(.+?)(:[0-9]+)?")) * 86400
          >
          sum by (host) (label_replace(node_filesystem_avail_bytes{mountpoint="/var/lib/kafka"}, "host", "$1", "instance", "(.+?)(:[0-9]+)?"))
        for: 1h
        labels: { severity: page }
        annotations: { summary: "At this rate the disk is full within a day, see free-space" }
      - alert: RetentionStands
        expr: increase(log_segments_deleted_total[2d]) == 0 and delta(log_segments[2d]) > 100
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "Retention deletes nothing: check timestamps" }
      - alert: LogsVanish
        expr: log_count < 0.9 * (log_count offset 10m)
        for: 0m
        labels: { severity: page }
        annotations: { summary: "The log count fell by 10% in ten minutes" }
      - alert: DamageFound
        expr: increase(log_damages_found_total[1h]) > 0
        for: 0m
        labels: { severity: page }
        annotations: { summary: "The scrubber found a corrupt segment" }
      - alert: ScrubberStands
        expr: increase(log_scrubbed_bytes_total[1d]) == 0 and log_scrubbed_bytes_total > 0
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "The scrubber has read nothing for a day" }
      - alert: PageCacheIsTooSmall
        expr: rate(log_disk_read_bytes_total[15m]) > 0.3 * rate(log_bytes_out_total[15m]) and rate(log_bytes_out_total[15m]) > 1e6
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "Over 30% of fetched bytes miss the page cache" }
  - name: cleaning
    rules:
      - alert: PartitionsAreUncleanable
        expr: log_cleaner_uncleanable_partitions > 0
        for: 0m
        labels: { severity: page }
        annotations: { summary: "Partitions cannot be cleaned: see stuck-cleaner" }
      - alert: UncleanableBytesGrow
        expr: log_cleaner_uncleanable_bytes > 10e9
        for: 1h
        labels: { severity: page }
        annotations: { summary: "Over 10 GB is uncleanable: see stuck-cleaner" }
      - alert: TombstonesAreHeld
        expr: log_tombstone_hold_seconds > 86400
        for: 0m
        labels: { severity: warn }
        annotations: { summary: "Compaction has kept tombstones for an absent replica or an unfinished move for a day" }
      - alert: CleanerThreadsAreDead
        expr: log_cleaner_dead_threads > 0
        for: 0m
        labels: { severity: page }
        annotations: { summary: "A cleaner thread has died" }
      - alert: CleaningsFail
        expr: increase(log_cleaner_failures_total[1h]) > 0
        for: 0m
        labels: { severity: warn }
        annotations: { summary: "Compaction failed: see the application log" }
      - alert: NothingIsCleaned
        expr: >-
          (log_cleaner_time_since_last_run_ms > 6 * 3600 * 1000 or log_cleaner_cleanings_total offset 6h == 0)
          and increase(log_cleaner_cleanings_total[6h]) == 0 and log_cleaner_max_dirty_percent > 60
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "A log is dirty and none was cleaned for six hours: see stuck-cleaner" }
      - alert: CleanerDoesNotRun
        # The cleaner updates its gauges after each round, so they cannot show that it is stuck.
        expr: increase(log_cleaner_rounds_total[15m]) == 0 and increase(log_cleaner_read_bytes_total[15m]) == 0
        for: 1h
        labels: { severity: page }
        annotations: { summary: "The cleaner has been stuck or disabled for an hour: see stuck-cleaner" }
      - alert: LogsStayDirty
        expr: log_cleaner_max_dirty_percent > 80
        for: 6h
        labels: { severity: warn }
        annotations: { summary: "The cleaner is lagging: check threads, I/O and open transactions" }
      - alert: CompactionIsLate
        expr: log_cleaner_max_compaction_delay_seconds > 3600
        for: 15m
        labels: { severity: page }
        annotations: { summary: "Compaction is an hour past max.compaction.lag.ms" }
      - alert: CleaningIsSlow
        expr: log_cleaner_clean_seconds{quantile="0.99"} > 3600
        for: 0m
        labels: { severity: warn }
        annotations: { summary: "p99 compaction time exceeds one hour" }
      - alert: OffsetMapIsFull
        expr: log_cleaner_max_buffer_utilization_percent > 95
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "The offset map is full: raise log.cleaner.dedupe.buffer.size" }
      - alert: CleaningIsIdleWork
        expr: log_cleaner_recopy_percent > 95 and rate(log_cleaner_read_bytes_total[1h]) > 1e6
        for: 6h
        labels: { severity: warn }
        annotations: { summary: "Compaction frees under 5%: raise min.cleanable.dirty.ratio" }
      - alert: CleanerWritesMuch
        expr: rate(log_cleaner_written_bytes_total[1h]) > rate(log_bytes_in_total[1h]) * 5
        for: 6h
        labels: { severity: warn }
        annotations: { summary: "Cleaning writes five times what producers do, see large-compacted-segments" }
      - alert: NothingIsSuperseded
        expr: increase(log_cleaner_dropped_records_total[1d]) == 0 and increase(log_cleaner_cleanings_total[1d]) > 10
        for: 1d
        labels: { severity: warn }
        annotations: { summary: "Compaction removes no records: keys may be unique" }
  - name: sending
    rules:
      - alert: ZeroCopyIsLost
        expr: >-
          rate(net_bytes_copied_total[15m]) > 0.1 * (
            rate(net_bytes_zero_copy_total[15m]) + rate(net_bytes_coalesced_total[15m]) or rate(net_bytes_zero_copy_total[15m]))
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "Over 10% of sent bytes are copied because sendfile is unavailable" }
      - alert: SocketsRefuseSendfile
        expr: rate(net_fallbacks_total[15m]) > 1
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "sendfile falls back to copying: see the application log" }
      - alert: ReadsAreCold
        expr: rate(net_cold_reads_total[15m]) > 100
        for: 30m
        labels: { severity: warn }
        annotations: { summary: "Fetches read from disk: consumers lag or memory is low" }
      - alert: SegmentsCutDuringSends
        expr: increase(net_truncated_total[1h]) > 0
        for: 0m
        labels: { severity: warn }
        annotations: { summary: "A segment was truncated during a send" }
      - alert: HeadersOutweighRecords
        expr: >-
          rate(net_bytes_inline_total[15m]) > rate(net_bytes_copied_total[15m]) + (
            rate(net_bytes_zero_copy_total[15m]) + rate(net_bytes_coalesced_total[15m]) or rate(net_bytes_zero_copy_total[15m]))
        for: 1h
        labels: { severity: warn }
        annotations: { summary: "Responses are mostly headers: consumers fetch too little at a time" }
  - name: replication
    rules:
      - alert: UnderReplicatedPartitions
        expr: replication_under_replicated_partitions > 0
        for: 10m
        labels: { severity: warn }
        annotations: { summary: "Followers are out of sync: check their brokers" }
      - alert: UnderMinIsrPartitions
        expr: replication_under_min_isr_partitions > 0
        for: 1m
        labels: { severity: page }
        annotations: { summary: "Partitions reject acks=all: the ISR is below min.insync.replicas" }
      - alert: IsrIsFlapping
        expr: increase(replication_isr_shrinks_total[15m]) > 0 and increase(replication_isr_expands_total[15m]) > 0
        for: 30m
        labels: { severity: warn }
        annotations: { summary: "Followers repeatedly leave and rejoin the ISR" }
      - alert: IsrUpdatesFail
        expr: increase(replication_isr_update_failures_total[10m]) > 0
        for: 15m
        labels: { severity: page }
        annotations: { summary: "The controller is unreachable or rejects ISR changes" }
      - alert: FollowerLagGrows
        expr: replication_follower_max_lag > 10000 and deriv(replication_follower_max_lag[15m]) > 0
        for: 20m
        labels: { severity: warn }
        annotations: { summary: "A follower on this broker is falling further behind" }
      - alert: FollowerFetchesFail
        expr: rate(replication_fetch_failures_total[10m]) > 0.01
        for: 15m
        labels: { severity: warn }
        annotations: { summary: "This broker cannot replicate from a leader: see its log" }
