//! The IDs, causes and remedies of `doctor` findings.

/// Declares the pitfalls: variant, id, cause, remedy.
macro_rules! pitfalls {
    ($($variant:ident $id:literal $cause:literal $remedy:literal)*) => {
        /// A common operational problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Pitfall { $($variant),* }

        impl Pitfall {
            /// All pitfalls, in the order of the checks.
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the ID used in reports and by `--ignore`.
            pub(crate) const fn id(self) -> &'static str {
                match self { $(Self::$variant => $id),* }
            }

            /// Returns an explanation of the problem.
            pub(crate) const fn cause(self) -> &'static str {
                match self { $(Self::$variant => $cause),* }
            }

            /// Returns the remedy.
            pub(crate) const fn remedy(self) -> &'static str {
                match self { $(Self::$variant => $remedy),* }
            }
        }
    };
}

pitfalls! {
    StartupFailure "startup-failure"
        "Kafka exits during startup if its disks contradict each other or its config, or if it \
         cannot parse its config, a name or a state file."
        "Correct or restore the named file. Never format a disk that still has partitions."
    UnservedPartition "unserved-partition"
        "Kafka starts without an error, but the partition is empty, shorter or offline. New \
         records then reuse the offsets of an only replica."
        "Before you start Kafka, mount the disk, or restore the file or the partition from another \
         replica or with `alluvium restore --node`."
    LeftoverDirectory "leftover-directory"
        "Retention does not apply to a -stray directory, and a -future directory is a second copy \
         of a partition."
        "Compare it with the current replica by `alluvium diff`. Delete it only if it has no \
         record that you need, and kafka-log-dirs.sh shows no move."
    SlowStartup "slow-startup"
        "The broker serves nothing until it has read every segment that is unflushed or lacks an \
         index. A liveness probe that kills it meanwhile makes it begin again."
        "Raise num.recovery.threads.per.data.dir and the startup timeout, or run `alluvium \
         recover` first."
    Heap "heap"
        "Kafka serves reads from the page cache. A large heap leaves it little memory, so \
         consumers and followers read from the disk."
        "Lower -Xmx in KAFKA_HEAP_OPTS to at most half of the memory. Few brokers need more than \
         6 GiB."
    Atime "atime"
        "Without noatime, reading a file also writes its inode. relatime does not help the active \
         segment, which changes constantly."
        "Mount the disk with noatime and add the option to /etc/fstab. Kafka does not use access \
         times."
    Barriers "barriers"
        "Without write barriers, fsync does not flush the disk's cache. A power failure can lose \
         data that was reported as durable."
        "Remove the mount option, unless the disk's write cache survives a power failure."
    FileSystem "file-system"
        "Kafka relies on a local file system for crash consistency, file locks and memory \
         mapping. ext4 and XFS are the widely tested choices."
        "Move the log directory to ext4 or XFS on a local disk. Use replication for redundancy."
    ParityRaid "parity-raid"
        "On RAID 4, 5 and 6, each small write also reads and writes parity, and a rebuild \
         consumes most of the I/O capacity."
        "Use RAID 10, or list the individual disks in log.dirs and rely on replication."
    Rotational "rotational"
        "Many partitions on one disk turn sequential I/O into seeks. A hard disk manages about \
         100 seeks per second."
        "Use SSDs, or keep few partitions with large batches on each disk. If a virtual disk only \
         claims to be rotational, pass --ignore rotational."
    FreeSpace "free-space"
        "A full disk takes the whole log directory offline. Compaction also needs room for a copy \
         of the segments that it merges."
        "Add space, move partitions, or lower retention for the largest topics. With the broker \
         stopped, `alluvium retain --config FILE --set retention.bytes=BYTES PARTITION` frees \
         space even on a \
         full disk; preview it with --dry-run."
    Descriptors "descriptors"
        "A broker holds a file descriptor for every segment and connection. At the limit it \
         cannot roll segments or accept connections."
        "Raise the service's LimitNOFILE, or ulimit -n, to at least 100000. Larger segments need \
         fewer descriptors."
    Maps "maps"
        "A broker maps two index files per segment. At vm.max_map_count, a roll or startup fails \
         with `Map failed`."
        "Run sysctl -w vm.max_map_count=262144 and add the setting to /etc/sysctl.d. Larger \
         segments need fewer mappings."
    FlushEveryMessage "flush-every-message"
        "flush.messages=1 calls fsync on every append, which limits throughput to the disk's \
         fsync rate."
        "Leave flush.messages and flush.ms at their defaults. For durability, use acks=all with \
         min.insync.replicas=2."
    TinySegments "tiny-segments"
        "Each segment costs a file descriptor, two mappings, and time at startup. Small segments \
         result from a low segment.bytes or segment.ms, or from erratic timestamps."
        "Raise segment.bytes and segment.ms, and check for out-of-order-timestamps. Retention \
         deletes the existing segments over time."
    LargeCompactedSegments "large-compacted-segments"
        "The active segment is never compacted. With the defaults of 1 GiB and 7 days, old values \
         and deleted keys remain that long."
        "Set segment.bytes to about 100 MiB, as Kafka does for its internal topics, or set \
         max.compaction.lag.ms to a day or less."
    RetentionBelowRoll "retention-below-roll"
        "Retention deletes whole segments, so records can remain for segment.ms plus \
         retention.ms."
        "Set segment.ms to at most half of retention.ms."
    OutOfOrderTimestamps "out-of-order-timestamps"
        "Retention uses a segment's largest timestamp, so one high timestamp delays the deletion \
         of that segment and all later ones. Old timestamps cause early rolls. Both skew lookups \
         by time."
        "Fix the producers' clocks, or set message.timestamp.type=LogAppendTime. The finding \
         remains until retention deletes the affected segments."
    FutureTimestamps "future-timestamps"
        "A future timestamp blocks time-based retention for its segment and all later ones."
        "Set message.timestamp.after.max.ms to reject such records. Remove existing ones with \
         retention.bytes or kafka-delete-records.sh."
    StuckCleaner "stuck-cleaner"
        "A compacted partition has exceeded min.cleanable.dirty.ratio or max.compaction.lag.ms \
         for over a day of broker activity, or cannot be cleaned. The cleaner is disabled or \
         dead, has marked the partition uncleanable, or has an invalid checkpoint."
        "Make sure that the cleaner is enabled, and search log-cleaner.log for the partition. \
         Check for corruption with `alluvium verify PARTITION`. Then restart the broker, or stop \
         it and run `alluvium compact --set cleanup.policy=compact PARTITION`."
    HangingTransaction "hanging-transaction"
        "An open transaction blocks read_committed consumers and the log cleaner at its first \
         offset."
        "Find the producer with `alluvium producers --open PARTITION`, then end the transaction \
         with kafka-transactions.sh abort."
    MisspelledSetting "misspelled-setting"
        "Kafka ignores unknown keys, so a misspelled config keeps its default."
        "Correct the key in the file."
    ForeignOwner "foreign-owner"
        "Files belong to another user than the broker, typically after a copy or repair as root. \
         Kafka takes the log directory offline if it cannot write them."
        "Stop the broker and run chown -R -L with the broker's user and group on the log \
         directory."
    Quarantine "quarantine"
        "Recovery removed valid batches from the log and kept them in quarantine files. Consumers \
         cannot read these records, and retention never deletes the files."
        "If another replica has the records, delete the quarantine-*.bin files. Otherwise stop \
         the broker and run `alluvium salvage PARTITION --replace`. \
         Keep the original if salvage reports skipped files."
    MissingOffsets "missing-offsets"
        "A segment file is missing, empty or truncated, and compaction does not explain the gap. \
         Consumers silently skip the lost records."
        "Stop the broker and restore the segment from another replica or a backup. To accept the \
         loss, run `alluvium salvage PARTITION --replace`."
}
