//! Memory accounting and buffer pooling for in-flight requests.

use std::sync::Arc;

use alluvium_log_manager::tasks::Disk;
use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Limits the total size of all large in-flight frames.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes: Arc<Semaphore>,
    max_bytes: usize,
    /// The disks for which requests can wait while they hold memory.
    pub(super) disks: Vec<Disk>,
    pool: Mutex<Vec<BytesMut>>,
}

impl Budget {
    pub(crate) fn new(max_bytes: u32) -> Self {
        let max_bytes =
            usize::try_from(max_bytes).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let bytes = Arc::new(Semaphore::new(max_bytes));
        Self { bytes, max_bytes, disks: Vec::new(), pool: Mutex::default() }
    }

    pub(crate) fn for_disks(self, disks: Vec<Disk>) -> Self {
        Self { disks, ..self }
    }

    /// Grows `share` to `bytes` without waiting, unless less than half of the budget would be free.
    pub(super) fn try_grow(&self, share: &mut Reservation, bytes: usize) -> bool {
        let Some(missing) = share.missing(bytes) else { return true };
        let more = Arc::clone(&self.bytes).try_acquire_many_owned(missing).ok();
        let more = more.filter(|_| self.bytes.available_permits() >= self.max_bytes / 2);
        more.map(|more| share.add(more)).is_some()
    }

    pub(super) fn is_nearly_used(&self) -> bool {
        self.bytes.available_permits() < self.max_bytes / 4
    }

    /// Returns an empty reservation.
    pub(crate) fn share(&self) -> Reservation {
        Reservation { bytes: Arc::clone(&self.bytes), permit: None }
    }

    /// Returns the initial buffer for a frame of `bytes`.
    ///
    /// A pooled buffer of similar size is reused only if its whole capacity can be charged to
    /// `share` while memory is plentiful.
    pub(crate) fn buffer(&self, bytes: usize, share: &mut Reservation) -> BytesMut {
        if bytes <= TINY {
            return BytesMut::with_capacity(bytes);
        }
        let most = bytes.saturating_mul(MAX_OVERSIZE_RATIO);
        let mut pool = self.pool.lock();
        let last = pool.iter().rposition(|buffer| buffer.capacity() <= most);
        let fits = last.filter(|at| {
            pool.get(*at).is_some_and(|buffer| self.try_grow(share, buffer.capacity()))
        });
        fits.map(|at| pool.swap_remove(at)).unwrap_or_default()
    }

    /// Returns a buffer to the pool, evicting the oldest if the pool is full. Very small and very
    /// large buffers are freed instead.
    pub(crate) fn recycle(&self, mut buffer: BytesMut) {
        if !(TINY + 1..=HUGE).contains(&buffer.capacity()) {
            return;
        }
        buffer.clear();
        let mut pool = self.pool.lock();
        let oldest = (pool.len() >= POOL_SIZE).then(|| pool.remove(0));
        pool.push(buffer);
        drop(pool);
        drop(oldest);
    }
}

/// One frame's reservation in the budget, released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    /// Waits until `bytes` are reserved in total. Small frames are not charged.
    pub(crate) async fn grow_to(&mut self, bytes: usize) {
        let Some(missing) = self.missing(bytes) else { return };
        let more = Arc::clone(&self.bytes).acquire_many_owned(missing).await;
        if let Ok(more) = more {
            self.add(more);
        }
    }

    /// Returns the number of reserved bytes.
    pub(crate) fn len(&self) -> usize {
        self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Returns how many more bytes must be reserved to cover `bytes`, if any.
    fn missing(&self, bytes: usize) -> Option<u32> {
        let held = self.len();
        let is_enough = bytes <= SMALL || bytes <= held;
        (!is_enough).then(|| u32::try_from(bytes - held).unwrap_or(u32::MAX))
    }

    fn add(&mut self, more: OwnedSemaphorePermit) {
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            None => self.permit = Some(more),
        }
    }
}

/// Largest frame that is not charged. It fits a producer's default 16 KiB batch.
pub(crate) const SMALL: usize = 20 << 10;
/// Largest buffer that is too small to pool.
const TINY: usize = 4 << 10;
/// First reservation for a charged frame. Each later reservation doubles it.
pub(crate) const SMALL_STEP: usize = 64 << 10;
/// Largest buffer that is pooled.
const HUGE: usize = 2 << 20;
/// Maximum ratio of a reused buffer's capacity to the frame size.
const MAX_OVERSIZE_RATIO: usize = 4;
const POOL_SIZE: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_frame_waits_for_budget() {
        let budget = Budget::new(100_000);
        let (mut first, mut second) = (budget.share(), budget.share());
        first.grow_to(30_000).await;
        first.grow_to(70_000).await;
        second.grow_to(100).await;
        let mut waiting = Box::pin(second.grow_to(70_000));
        assert!(is_pending(&mut waiting).await);
        drop(first);
        assert!(!is_pending(&mut waiting).await);
    }

    #[test]
    fn small_frame_does_not_take_a_large_buffer() {
        let budget = Budget::new(8 << 20);
        budget.recycle(BytesMut::with_capacity(HUGE));
        for bytes in [100, TINY + 1, SMALL] {
            let buffer = budget.buffer(bytes, &mut budget.share());
            assert!(
                buffer.capacity() <= MAX_OVERSIZE_RATIO * bytes,
                "{} for {bytes}",
                buffer.capacity()
            );
        }
        let mut share = budget.share();
        assert_eq!(budget.buffer(1 << 20, &mut share).capacity(), HUGE);
    }

    #[tokio::test]
    async fn reused_buffer_is_charged_at_full_capacity() {
        let budget = Budget::new(5 << 20);
        let (mut first, mut second, mut third) = (budget.share(), budget.share(), budget.share());
        budget.recycle(BytesMut::with_capacity(HUGE));
        budget.recycle(BytesMut::with_capacity(HUGE));
        assert_eq!(budget.buffer(HUGE, &mut first).capacity(), HUGE);
        assert_eq!(budget.buffer(HUGE, &mut second).capacity(), 0, "no room for two");
        let mut waiting = Box::pin(third.grow_to(2 * HUGE));
        assert!(is_pending(&mut waiting).await);
        drop(first);
        assert!(!is_pending(&mut waiting).await);
    }

    #[test]
    fn pool_keeps_the_most_recent_buffers() {
        let budget = Budget::new(64 << 20);
        for kib in 8..8 + 3 * POOL_SIZE {
            budget.recycle(BytesMut::with_capacity(kib << 10));
        }
        let kept = budget.pool.lock();
        let mut kib: Vec<_> = kept.iter().map(|buffer| buffer.capacity() >> 10).collect();
        kib.sort_unstable();
        let last: Vec<_> = (8 + 2 * POOL_SIZE..8 + 3 * POOL_SIZE).collect();
        assert_eq!(kib, last);
    }

    /// Polls the future once and returns whether it is pending.
    async fn is_pending<F: Future + Unpin>(future: &mut F) -> bool {
        std::future::poll_fn(|context| {
            std::task::Poll::Ready(std::pin::Pin::new(&mut *future).poll(context).is_pending())
        })
        .await
    }
}
