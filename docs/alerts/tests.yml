# Run with `promtool test rules tests.yml`. Each series covers 50 hours.
rule_files: [rules.yml]
evaluation_interval: 1h
tests:
  - name: each fault raises only its own alert
    interval: 5m
    input_series:
      - { series: 'log_offline_dirs{instance="LogDirOffline"}', values: 1+0x600 }
      - { series: 'log_dir_oldest_pending_seconds{instance="LogDirStalled",dir="/d1"}', values: 45+0x600 }
      - { series: 'log_offline_count{instance="LogsAreOffline"}', values: 1+0x600 }
      - { series: 'log_remaining_to_load{instance="LoadTakesLong"}', values: 3+0x600 }
      - { series: 'log_recovery_bytes{instance="RestartWouldBeSlow"}', values: 9e9+0x600 }
      - { series: 'log_flush_seconds{instance="FlushIsSlow",quantile="0.99"}', values: 2+0x600 }
      - { series: 'log_bytes_in_total{instance="NothingIsAppended"}', values: 0+1x400 400+0x199 }
      - { series: 'log_bytes_in_total{instance="NothingIsRead"}', values: 0+1x600 }
      - { series: 'log_bytes_out_total{instance="NothingIsRead"}', values: 0+0x600 }
      - { series: 'log_rolls_total{instance="SegmentsRollOften"}', values: 0+20x600 }
      - { series: 'log_count{instance="SegmentsRollOften"}', values: 10+0x600 }
      - { series: 'log_segments{instance="ManySegments"}', values: 30000+0x600 }
      - { series: 'log_size_bytes{instance="SegmentsAreTiny"}', values: 1e6+0x600 }
      - { series: 'log_segments{instance="SegmentsAreTiny"}', values: 300+0x600 }
      - { series: 'log_count{instance="SegmentsAreTiny"}', values: 10+0x600 }
      - { series: 'log_segments_deleted_total{instance="RetentionStands"}', values: 0+0x600 }
      - { series: 'log_segments{instance="RetentionStands"}', values: 0+1x600 }
      - { series: 'log_count{instance="LogsVanish"}', values: 100+0x599 50 }
      - { series: 'log_damages_found_total{instance="DamageFound"}', values: 0+0x599 1 }
      - { series: 'log_scrubbed_bytes_total{instance="ScrubberStands"}', values: 5+0x600 }
      - { series: 'log_disk_read_bytes_total{instance="PageCacheIsTooSmall"}', values: 0+5e8x600 }
      - { series: 'log_bytes_out_total{instance="PageCacheIsTooSmall"}', values: 0+1e9x600 }
      - { series: 'log_cleaner_uncleanable_partitions{instance="PartitionsAreUncleanable"}', values: 1+0x600 }
      - { series: 'log_cleaner_uncleanable_bytes{instance="UncleanableBytesGrow"}', values: 2e10+0x600 }
      - { series: 'log_tombstone_hold_seconds{instance="TombstonesAreHeld"}', values: 0+300x600 }
      - { series: 'log_cleaner_dead_threads{instance="CleanerThreadsAreDead"}', values: 1+0x600 }
      - { series: 'log_cleaner_failures_total{instance="CleaningsFail"}', values: 0+0x599 1 }
      - { series: 'log_cleaner_cleanings_total{instance="NothingIsCleaned"}', values: 4+0x600 }
      - { series: 'log_cleaner_time_since_last_run_ms{instance="NothingIsCleaned"}', values: 0+3e5x600 }
      - { series: 'log_cleaner_max_dirty_percent{instance="NothingIsCleaned"}', values: 70+0x600 }
      - { series: 'log_cleaner_rounds_total{instance="CleanerDoesNotRun"}', values: 9+0x600 }
      - { series: 'log_cleaner_read_bytes_total{instance="CleanerDoesNotRun"}', values: 9+0x600 }
      - { series: 'log_cleaner_time_since_last_run_ms{instance="CleanerDoesNotRun"}', values: 20+0x600 }
      - { series: 'log_cleaner_max_dirty_percent{instance="CleanerDoesNotRun"}', values: 0+0x600 }
      - { series: 'log_cleaner_max_dirty_percent{instance="LogsStayDirty"}', values: 90+0x600 }
      - { series: 'log_cleaner_max_compaction_delay_seconds{instance="CompactionIsLate"}', values: 4000+0x600 }
      - { series: 'log_cleaner_clean_seconds{instance="CleaningIsSlow",quantile="0.99"}', values: 0+0x599 4000 }
      - { series: 'log_cleaner_max_buffer_utilization_percent{instance="OffsetMapIsFull"}', values: 99+0x600 }
      - { series: 'log_cleaner_recopy_percent{instance="CleaningIsIdleWork"}', values: 99+0x600 }
      - { series: 'log_cleaner_read_bytes_total{instance="CleaningIsIdleWork"}', values: 0+1e9x600 }
      - { series: 'log_cleaner_written_bytes_total{instance="CleanerWritesMuch"}', values: 0+6x600 }
      - { series: 'log_bytes_in_total{instance="CleanerWritesMuch"}', values: 0+1x600 }
      - { series: 'log_cleaner_dropped_records_total{instance="NothingIsSuperseded"}', values: 0+0x600 }
      - { series: 'log_cleaner_cleanings_total{instance="NothingIsSuperseded"}', values: 0+1x600 }
      - { series: 'net_bytes_copied_total{instance="ZeroCopyIsLost"}', values: 0+2x600 }
      - { series: 'net_bytes_zero_copy_total{instance="ZeroCopyIsLost"}', values: 0+10x600 }
      - { series: 'net_fallbacks_total{instance="SocketsRefuseSendfile"}', values: 0+600x600 }
      - { series: 'net_cold_reads_total{instance="ReadsAreCold"}', values: 0+6e4x600 }
      - { series: 'net_truncated_total{instance="SegmentsCutDuringSends"}', values: 0+0x599 1 }
      - { series: 'net_bytes_inline_total{instance="HeadersOutweighRecords"}', values: 0+20x600 }
      - { series: 'net_bytes_zero_copy_total{instance="HeadersOutweighRecords"}', values: 0+10x600 }
      - { series: 'net_bytes_copied_total{instance="HeadersOutweighRecords"}', values: 0+0x600 }
      - { series: 'log_cleaner_cleanings_total{instance="never-cleaned"}', values: 0+0x600 }
      - { series: 'log_cleaner_max_dirty_percent{instance="never-cleaned"}', values: 70+0x600 }
      - { series: 'replication_under_replicated_partitions{instance="UnderReplicatedPartitions"}', values: 1+0x600 }
      - { series: 'replication_under_min_isr_partitions{instance="UnderMinIsrPartitions"}', values: 1+0x600 }
      - { series: 'replication_isr_shrinks_total{instance="IsrIsFlapping"}', values: 0+1x600 }
      - { series: 'replication_isr_expands_total{instance="IsrIsFlapping"}', values: 0+1x600 }
      - { series: 'replication_isr_update_failures_total{instance="IsrUpdatesFail"}', values: 0+9x600 }
      - { series: 'replication_follower_max_lag{instance="FollowerLagGrows"}', values: 0+1000x600 }
      - { series: 'replication_fetch_failures_total{instance="FollowerFetchesFail"}', values: 0+300x600 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 50h
        exp_samples:
          - { labels: '{alertname="LogDirOffline",instance="LogDirOffline"}', value: 1 }
          - { labels: '{alertname="LogDirStalled",instance="LogDirStalled"}', value: 1 }
          - { labels: '{alertname="LogsAreOffline",instance="LogsAreOffline"}', value: 1 }
          - { labels: '{alertname="LoadTakesLong",instance="LoadTakesLong"}', value: 1 }
          - { labels: '{alertname="RestartWouldBeSlow",instance="RestartWouldBeSlow"}', value: 1 }
          - { labels: '{alertname="FlushIsSlow",instance="FlushIsSlow"}', value: 1 }
          - { labels: '{alertname="NothingIsAppended",instance="NothingIsAppended"}', value: 1 }
          - { labels: '{alertname="NothingIsRead",instance="NothingIsRead"}', value: 1 }
          - { labels: '{alertname="SegmentsRollOften",instance="SegmentsRollOften"}', value: 1 }
          - { labels: '{alertname="ManySegments",instance="ManySegments"}', value: 1 }
          - { labels: '{alertname="SegmentsAreTiny",instance="SegmentsAreTiny"}', value: 1 }
          - { labels: '{alertname="RetentionStands",instance="RetentionStands"}', value: 1 }
          - { labels: '{alertname="LogsVanish",instance="LogsVanish"}', value: 1 }
          - { labels: '{alertname="DamageFound",instance="DamageFound"}', value: 1 }
          - { labels: '{alertname="ScrubberStands",instance="ScrubberStands"}', value: 1 }
          - { labels: '{alertname="PageCacheIsTooSmall",instance="PageCacheIsTooSmall"}', value: 1 }
          - { labels: '{alertname="PartitionsAreUncleanable",instance="PartitionsAreUncleanable"}', value: 1 }
          - { labels: '{alertname="UncleanableBytesGrow",instance="UncleanableBytesGrow"}', value: 1 }
          - { labels: '{alertname="TombstonesAreHeld",instance="TombstonesAreHeld"}', value: 1 }
          - { labels: '{alertname="CleanerThreadsAreDead",instance="CleanerThreadsAreDead"}', value: 1 }
          - { labels: '{alertname="CleaningsFail",instance="CleaningsFail"}', value: 1 }
          - { labels: '{alertname="NothingIsCleaned",instance="NothingIsCleaned"}', value: 1 }
          - { labels: '{alertname="CleanerDoesNotRun",instance="CleanerDoesNotRun"}', value: 1 }
          - { labels: '{alertname="LogsStayDirty",instance="LogsStayDirty"}', value: 1 }
          - { labels: '{alertname="CompactionIsLate",instance="CompactionIsLate"}', value: 1 }
          - { labels: '{alertname="CleaningIsSlow",instance="CleaningIsSlow"}', value: 1 }
          - { labels: '{alertname="OffsetMapIsFull",instance="OffsetMapIsFull"}', value: 1 }
          - { labels: '{alertname="CleaningIsIdleWork",instance="CleaningIsIdleWork"}', value: 1 }
          - { labels: '{alertname="CleanerWritesMuch",instance="CleanerWritesMuch"}', value: 1 }
          - { labels: '{alertname="NothingIsSuperseded",instance="NothingIsSuperseded"}', value: 1 }
          - { labels: '{alertname="ZeroCopyIsLost",instance="ZeroCopyIsLost"}', value: 1 }
          - { labels: '{alertname="SocketsRefuseSendfile",instance="SocketsRefuseSendfile"}', value: 1 }
          - { labels: '{alertname="ReadsAreCold",instance="ReadsAreCold"}', value: 1 }
          - { labels: '{alertname="SegmentsCutDuringSends",instance="SegmentsCutDuringSends"}', value: 1 }
          - { labels: '{alertname="HeadersOutweighRecords",instance="HeadersOutweighRecords"}', value: 1 }
          - { labels: '{alertname="NothingIsCleaned",instance="never-cleaned"}', value: 1 }
          - { labels: '{alertname="UnderReplicatedPartitions",instance="UnderReplicatedPartitions"}', value: 1 }
          - { labels: '{alertname="UnderMinIsrPartitions",instance="UnderMinIsrPartitions"}', value: 1 }
          - { labels: '{alertname="IsrIsFlapping",instance="IsrIsFlapping"}', value: 1 }
          - { labels: '{alertname="IsrUpdatesFail",instance="IsrUpdatesFail"}', value: 1 }
          - { labels: '{alertname="FollowerLagGrows",instance="FollowerLagGrows"}', value: 1 }
          - { labels: '{alertname="FollowerFetchesFail",instance="FollowerFetchesFail"}', value: 1 }

  - name: growth is compared with the free space of the same host
    interval: 5m
    input_series:
      - { series: 'log_size_bytes{instance="small:9404"}', values: 0+1e9x600 }
      - { series: 'node_filesystem_avail_bytes{instance="small:9100",mountpoint="/var/lib/kafka"}', values: 1e11+0x600 }
      - { series: 'log_size_bytes{instance="large:9404"}', values: 0+1e9x600 }
      - { series: 'node_filesystem_avail_bytes{instance="large:9100",mountpoint="/var/lib/kafka"}', values: 1e13+0x600 }
      - { series: 'log_size_bytes{instance="steady:9404"}', values: 1e12+0x600 }
      - { series: 'node_filesystem_avail_bytes{instance="steady:9100",mountpoint="/var/lib/kafka"}', values: 1e11+0x600 }
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 50h
        exp_samples:
          - { labels: '{alertname="DiskWillBeFull",host="small"}', value: 1 }

  - name: healthy brokers never raise an alert
    interval: 5m
    input_series:
      - { series: 'log_offline_dirs{instance="busy"}', values: 0+0x600 }
      - { series: 'log_dir_oldest_pending_seconds{instance="busy",dir="/d1"}', values: 3+0x600 }
      - { series: 'log_offline_count{instance="busy"}', values: 0+0x600 }
      - { series: 'log_remaining_to_load{instance="busy"}', values: 0+0x600 }
      - { series: 'log_tombstone_hold_seconds{instance="busy"}', values: 60+0x600 }
      - { series: 'log_recovery_bytes{instance="busy"}', values: 2e8+0x600 }
      - { series: 'log_flush_seconds{instance="busy",quantile="0.99"}', values: 0.01+0x600 }
      - { series: 'log_bytes_in_total{instance="busy"}', values: 0+1e9x600 }
      - { series: 'log_bytes_out_total{instance="busy"}', values: 0+1e9x600 }
      - { series: 'log_rolls_total{instance="busy"}', values: 0+1x600 }
      - { series: 'log_count{instance="busy"}', values: 10+0x600 }
      - { series: 'log_segments{instance="busy"}', values: 300+0x600 }
      - { series: 'log_size_bytes{instance="busy"}', values: 3e11+0x600 }
      - { series: 'log_segments_deleted_total{instance="busy"}', values: 0+1x600 }
      - { series: 'log_damages_found_total{instance="busy"}', values: 0+0x600 }
      - { series: 'log_scrubbed_bytes_total{instance="busy"}', values: 0+1e6x600 }
      - { series: 'log_disk_read_bytes_total{instance="busy"}', values: 0+1e6x600 }
      - { series: 'log_cleaner_uncleanable_partitions{instance="busy"}', values: 0+0x600 }
      - { series: 'log_cleaner_uncleanable_bytes{instance="busy"}', values: 0+0x600 }
      - { series: 'log_cleaner_dead_threads{instance="busy"}', values: 0+0x600 }
      - { series: 'log_cleaner_failures_total{instance="busy"}', values: 0+0x600 }
      - { series: 'log_cleaner_cleanings_total{instance="busy"}', values: 0+1x600 }
      - { series: 'log_cleaner_rounds_total{instance="busy"}', values: 0+20x600 }
      - { series: 'log_cleaner_time_since_last_run_ms{instance="busy"}', values: 1e5+0x600 }
      - { series: 'log_cleaner_max_dirty_percent{instance="busy"}', values: 40+0x600 }
      - { series: 'log_cleaner_max_compaction_delay_seconds{instance="busy"}', values: 0+0x600 }
      - { series: 'log_cleaner_clean_seconds{instance="busy",quantile="0.99"}', values: 5+0x600 }
      - { series: 'log_cleaner_max_buffer_utilization_percent{instance="busy"}', values: 10+0x600 }
      - { series: 'log_cleaner_recopy_percent{instance="busy"}', values: 50+0x600 }
      - { series: 'log_cleaner_read_bytes_total{instance="busy"}', values: 0+1e9x600 }
      - { series: 'log_cleaner_written_bytes_total{instance="busy"}', values: 0+5e8x600 }
      - { series: 'log_cleaner_dropped_records_total{instance="busy"}', values: 0+100x600 }
      - { series: 'net_bytes_coalesced_total{instance="wide"}', values: 0+1e9x600 }
      - { series: 'net_bytes_copied_total{instance="wide"}', values: 0+1e3x600 }
      - { series: 'net_bytes_zero_copy_total{instance="wide"}', values: 0+0x600 }
      - { series: 'net_bytes_inline_total{instance="wide"}', values: 0+1e7x600 }
      - { series: 'net_bytes_copied_total{instance="busy"}', values: 0+0x600 }
      - { series: 'net_bytes_zero_copy_total{instance="busy"}', values: 0+1e9x600 }
      - { series: 'net_bytes_inline_total{instance="busy"}', values: 0+1e6x600 }
      - { series: 'net_fallbacks_total{instance="busy"}', values: 0+0x600 }
      - { series: 'net_cold_reads_total{instance="busy"}', values: 0+10x600 }
      - { series: 'net_truncated_total{instance="busy"}', values: 0+0x600 }
      - { series: 'replication_under_replicated_partitions{instance="peer-restarted"}', values: 0+0x300 50 0+0x298 }
      - { series: 'replication_under_min_isr_partitions{instance="peer-restarted"}', values: 0+0x600 }
      - { series: 'replication_isr_shrinks_total{instance="peer-restarted"}', values: 0+0x300 50+0x299 }
      - { series: 'replication_isr_expands_total{instance="peer-restarted"}', values: 0+0x300 50+0x299 }
      - { series: 'replication_isr_update_failures_total{instance="peer-restarted"}', values: 0+0x300 50+0x299 }
      - { series: 'replication_follower_max_lag{instance="peer-restarted"}', values: 0+0x300 50 0+0x298 }
      - { series: 'replication_fetch_failures_total{instance="peer-restarted"}', values: 0+0x300 50+0x299 }
      - { series: 'log_remaining_to_load{instance="loading"}', values: 700-1x600 }
      - { series: 'log_cleaner_rounds_total{instance="idle"}', values: 0+20x600 }
      - { series: 'log_cleaner_read_bytes_total{instance="idle"}', values: 0+0x600 }
      - { series: 'log_cleaner_rounds_total{instance="long-compaction"}', values: 1+0x600 }
      - { series: 'log_cleaner_read_bytes_total{instance="long-compaction"}', values: 0+1e6x600 }
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[50h]))
        eval_time: 50h
        exp_samples: []
