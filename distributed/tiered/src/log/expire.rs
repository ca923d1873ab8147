//! Total and local retention, and the cleanup of abandoned uploads.

use std::sync::atomic::Ordering;

use alluvium_log_manager::hosting::CleaningView;
use alluvium_log_manager::{Offset, Timestamp};

use super::copy::copy_lag_ms;
use crate::{
    Lineage, ObjectKind, RemoteSegment, Result, SegmentKey, SegmentSet, SegmentState, TieredError,
    TieredLog,
};

impl TieredLog {
    /// Deletes the uploaded local segments that exceed `local.retention.*`. Returns their number.
    ///
    /// Asks the bucket for each segment first. During an outage, the catalog alone decides.
    ///
    /// # Errors
    ///
    /// Returns `Inconsistent` if the bucket has lost a segment that is due. That segment and the
    /// later ones are kept. Returns an error of the log, or fails like
    /// [`check_bucket`](Self::check_bucket).
    pub fn apply_local_retention(&self) -> Result<usize> {
        let uploaded = self.uploaded_until()?;
        self.check_bucket()?;
        let due = self.log.tiering().local_retention_end(uploaded)?;
        let lost = self.first_lost(due)?;
        let end = lost.as_ref().map_or(due, |key| key.start_offset);
        let deleted = self.guarded(|| Ok(self.log.tiering().delete_uploaded_segments(end)?))?;
        if deleted > 0 && self.log.config().file_delete_delay_ms() == 0 {
            // On a full disk, the next upload may need this space.
            self.log.hosting().delete_pending_files()?;
        }
        let Some(key) = lost else { return Ok(deleted) };
        let reason = format!(
            "object {} is missing, so local retention keeps the only copy of offset {end}; \
             restore the object, or delete its records",
            self.bucket.object_url(&key, ObjectKind::Log)
        );
        Err(TieredError::inconsistent(self.log.name(), reason))
    }

    /// Returns the first remote copy of the local offsets below `end` that is known to be missing.
    fn first_lost(&self, end: Offset) -> Result<Option<SegmentKey>> {
        let (lineage, start) = (self.lineage()?, self.log.local_log_start_offset());
        let keys = lineage.spans_from(start).iter().map(|span| &span.segment.key);
        for key in keys.take_while(|key| key.start_offset.max(start) < end) {
            match self.bucket.has_object(key, ObjectKind::Log) {
                Ok(true) => {}
                Ok(false) if self.bucket.check_available().is_ok() => return Ok(Some(key.clone())),
                // The bucket is unreachable. Local retention continues, or the disk would fill.
                _ => break,
            }
        }
        Ok(None)
    }

    /// Advances the log start offset according to `retention.*`. Then deletes the remote segments
    /// below it, abandoned uploads and interrupted deletions, and returns their number.
    ///
    /// # Errors
    ///
    /// Returns the first error of the log, the bucket or the catalog. Another call resumes.
    pub fn expire(&self, is_leader: &dyn Fn() -> bool) -> Result<usize> {
        let _writing = self.state.writing.lock();
        // The log start offset of a log that is not tiered says nothing about remote segments.
        if !is_leader() || !self.log.config().remote_storage() {
            return Ok(0);
        }
        self.check_bucket()?;
        let skipped = self.skip_deleted();
        let lineage = self.lineage()?;
        let never_uploads = self.log.config().tiering().copy_disable;
        self.guarded(|| self.raise_log_start(self.retained_from(&lineage, never_uploads)?))?;
        let segments = self.catalog.segments()?;
        // With only expired segments left, nothing else has identified the bucket.
        if !self.is_replicated && !self.state.is_bucket_checked.load(Ordering::Relaxed) {
            self.bucket.check_holds(&segments)?;
        }
        let mut garbage: Vec<_> =
            segments.iter().filter(|it| self.is_garbage(it, &lineage)).collect();
        // Oldest first, so that an interruption leaves no gap.
        garbage.sort_by_key(|segment| segment.key.start_offset);
        let mut deleted = 0;
        for segment in garbage.into_iter().take_while(|_| is_leader()) {
            let (broker_id, event_timestamp) = (self.broker_id, self.log.now());
            let base = segment.key.start_offset.get();
            let segment = RemoteSegment { broker_id, event_timestamp, ..(**segment).clone() };
            self.bucket.delete_recorded(&*self.catalog, segment)?;
            tracing::info!(log = self.log.name(), base, "deleted a remote segment");
            deleted += 1;
        }
        if is_leader() {
            self.publish_log_start(&lineage)?;
        }
        skipped.map(|()| deleted)
    }

    /// Tells the bucket if the log starts inside a remote segment. A restore would otherwise bring
    /// back the deleted records of that segment.
    fn publish_log_start(&self, lineage: &Lineage) -> Result<()> {
        let start = self.log.log_start_offset();
        let first = lineage.spans_from(start).first().map(|it| &it.segment.key);
        if let Some(key) = first.filter(|it| it.start_offset < start)
            && self.state.published_start.load(Ordering::Relaxed) != start.get()
        {
            self.bucket.set_log_start(key, start)?;
            self.state.published_start.store(start.get(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Advances the log start offset according to `retention.*`, also past sealed segments that
    /// have not been uploaded. Sends no request, so it frees a full disk during an outage.
    ///
    /// Kafka waits for the upload instead. [`Log::delete_old_segments`] then deletes the local
    /// segments, and [`expire`](Self::expire) the remote ones.
    ///
    /// # Errors
    ///
    /// Returns an error of the log or the catalog.
    ///
    /// [`Log::delete_old_segments`]: alluvium_log_manager::Log::delete_old_segments
    pub fn expire_without_upload(&self) -> Result<()> {
        if !self.log.config().remote_storage() {
            return Ok(());
        }
        self.guarded(|| self.raise_log_start(self.retained_from(&*self.lineage()?, true)?))
    }

    /// Returns the first time after `since` at which a segment exceeds `retention.ms` or
    /// `local.retention.ms`, or reaches `remote.copy.lag.ms`.
    ///
    /// If [`run_leader`](Self::run_leader) was called at `since`, succeeded and changed nothing, it
    /// has no work before that time unless the log or its config changes.
    ///
    /// # Errors
    ///
    /// Returns an error of the log or the catalog.
    pub fn next_deadline(&self, since: Timestamp) -> Result<Option<Timestamp>> {
        let (view, remote) = (self.log.cleaning().view()?, self.catalog.segments()?);
        let [total, local] = [view.config.retention_ms(), view.config.local_retention_ms()]
            .map(|limit| limit?.checked_add(1));
        let mut ages: Vec<_> = remote.iter().map(|it| (it.max_timestamp, total)).collect();
        for segment in remote.iter() {
            let arrival = self.log.tiering().arrival(None, segment.event_timestamp)?;
            ages.extend(arrival.map(|it| (it, total)));
        }
        for segment in view.segments.iter().filter(|it| it.size_bytes() > 0) {
            let newest = self.newest(segment)?;
            ages.extend([total, local].map(|age| (newest, age)));
            ages.push((segment.largest_timestamp()?, copy_lag_ms(&view.config)));
        }
        let times =
            ages.into_iter().filter_map(|(from, age)| from.get().checked_add_unsigned(age?));
        Ok(times.map(Timestamp::new).filter(|time| *time > since).min())
    }

    /// Moves the log start offset past segments that are already deleted. Its checkpoint can lag
    /// after a crash or a leader change.
    fn skip_deleted(&self) -> Result<()> {
        let (start, first) = (self.log.log_start_offset(), self.first_stored()?);
        // Accepting a loss deletes nothing, and a higher log start offset would.
        if first <= start || self.log.hosting().is_gap_accepted(start..first) {
            return Ok(());
        }
        self.bucket.check_available()?;
        self.check_deleted(&self.catalog.segments()?, first)?;
        self.guarded(|| self.raise_log_start(first))
    }

    /// Returns the first offset of the oldest segment in either tier.
    pub(super) fn first_stored(&self) -> Result<Offset> {
        let (local, segments) = (self.log.local_log_start_offset(), self.catalog.segments()?);
        let live = segments.iter().filter(|it| it.state <= SegmentState::CopyFinished);
        Ok(live.map(|it| it.key.start_offset).fold(local, Offset::min))
    }

    /// Fails if the bucket has unlisted records from the log start offset to `first`. A catalog
    /// that has lost segments looks like one whose segments were deleted.
    fn check_deleted(&self, segments: &SegmentSet, first: Offset) -> Result<()> {
        let (start, mut newest) = (self.log.log_start_offset(), None);
        self.bucket.list(&self.partition.dir(), |object, _| {
            if let Some((key, ObjectKind::Manifest)) = SegmentKey::parse(object)
                && key.start_offset < first
                && segments.get(key.id).is_none()
            {
                newest = newest.take().max(Some(key));
            }
            Ok(())
        })?;
        let Some(key) = newest else { return Ok(()) };
        if self.bucket.manifest(&key)?.segment.as_ref().is_some_and(|it| it.end_offset < start) {
            return Ok(());
        }
        let reason = format!(
            "the remote log metadata lacks offsets {start}..{first}, but {} exists; \
             recover them with `alluvium restore`, or skip them with DeleteRecords",
            self.bucket.object_url(&key, ObjectKind::Manifest)
        );
        Err(TieredError::inconsistent(self.log.name(), reason))
    }

    pub(super) fn raise_log_start(&self, offset: Offset) -> Result<()> {
        if offset > self.log.log_start_offset() {
            // Uploaded records were committed, whatever a stale checkpoint says.
            self.log
                .hosting()
                .raise_high_watermark(offset.min(self.log.local_log_start_offset()))?;
            self.log.increment_log_start_offset(offset.min(self.log.high_watermark()))?;
        }
        Ok(())
    }

    /// Returns the first offset that `retention.ms` and `retention.bytes` keep. Only with
    /// `skips_upload` can it pass a segment that is not in the bucket.
    fn retained_from(&self, lineage: &Lineage, skips_upload: bool) -> Result<Offset> {
        let view = self.log.cleaning().view()?;
        let (config, mut start) = (&view.config, view.log_start_offset);
        if !config.cleanup_policy().deletes() {
            return Ok(start);
        }
        // The end, size and newest timestamp of each segment that retention may delete.
        let mut candidates = Vec::new();
        let tiering = self.log.tiering();
        let (mut end, mut total) = (start, 0);
        for span in lineage.spans() {
            // Do not expire local records that precede this span and are not uploaded yet.
            if span.segment.key.start_offset > end.max(self.log.local_log_start_offset()) {
                break;
            }
            (end, total) = (span.end, total + u64::from(span.segment.size_bytes));
            let local = view.segments.binary_search_by_key(&end, |it| it.base_offset());
            let local = local.ok().and_then(|next| view.segments.get(next.checked_sub(1)?));
            let arrival = tiering.arrival(local.map(|it| &**it), span.segment.event_timestamp)?;
            let newest =
                arrival.map_or(span.segment.max_timestamp, |it| it.max(span.segment.max_timestamp));
            candidates.push((end, span.segment.size_bytes, newest));
        }
        let ends = view.segments.iter().skip(1).map(|it| it.base_offset()).chain([Offset::MAX]);
        for (local, next) in view.segments.iter().zip(ends).filter(|(_, next)| *next > end) {
            // The active segment can grow between two reads.
            let size = local.size_bytes();
            total += u64::from(size);
            if skips_upload {
                candidates.push((next, size, self.newest(local)?));
            }
        }
        // An only copy splits no open transaction.
        let limit =
            if self.log.copies().is_sole() { view.last_stable_offset } else { view.high_watermark };
        for (end, size, newest) in candidates {
            total -= u64::from(size);
            let is_excess = config.retention_bytes().is_some_and(|limit| total >= limit);
            let is_old = config.retention_ms().is_some_and(|limit| self.age(newest) > Some(limit));
            if end > limit || !(is_excess || (is_old && self.is_old(&view, end)?)) {
                break;
            }
            start = end;
        }
        Ok(start)
    }

    /// Returns the time from which the age of a local segment counts.
    fn newest(&self, local: &alluvium_segment::Segment) -> Result<Timestamp> {
        let largest = local.largest_timestamp()?;
        let arrival = self.log.tiering().arrival(Some(local), largest)?;
        Ok(arrival.map_or(largest, |it| it.max(largest)))
    }

    /// Confirms that the local segment before `end`, if there is one, has exceeded `retention.ms`.
    /// Its time index has no checksum.
    fn is_old(&self, view: &CleaningView, end: Offset) -> Result<bool> {
        let mut pairs = view.segments.windows(2);
        let Some([local, _]) = pairs.find(|it| it[1].base_offset() == end) else { return Ok(true) };
        Ok(self.age(local.confirmed_timestamp()?) > view.config.retention_ms())
    }

    fn is_garbage(&self, segment: &RemoteSegment, lineage: &Lineage) -> bool {
        let start = self.log.log_start_offset();
        match segment.state {
            SegmentState::CopyFinished => segment.end_offset < start,
            // If the record of its completion was lost, this upload may be the only copy.
            SegmentState::CopyStarted => {
                let covered = lineage.covered_until(segment.key.start_offset.max(start));
                // Another broker can still finish its upload, and then delete its local copy.
                covered >= segment.next_offset()
                    || (self.is_own(segment) && covered >= self.log.local_log_start_offset())
            }
            SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
        }
    }

    /// Returns the milliseconds since `time`, or `None` if it is unknown or in the future.
    pub(super) fn age(&self, time: Timestamp) -> Option<u64> {
        u64::try_from(self.log.now().get()).ok()?.checked_sub(time.get().try_into().ok()?)
    }
}
