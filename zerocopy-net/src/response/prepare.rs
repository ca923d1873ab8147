//! Makes the next bytes of a response sendable: loads cold slices, and copies slices into a buffer.

use super::unread::{Check, OnCold, Unread};
use super::{MAX_PIECES, Part, Response};
use crate::buffers::{Copying, Staged};
use crate::cold::Streams;
use crate::error::SendError;
use crate::file_slice::FileSlice;

/// How far the loading of a response may run ahead of its socket.
const HORIZON_BYTES: u64 = 64 << 20;

/// The number of slices from which a response coalesces its small ones.
const MIN_COALESCED_SLICES: u32 = 3;

/// How a sender treats slices.
#[derive(Clone, Copy)]
pub(crate) struct Policy<'a> {
    pub(crate) on_cold: OnCold,
    /// Whether the socket can use `sendfile`.
    pub(crate) is_zero_copy: bool,
    /// Returns whether a slice must be copied nonetheless.
    pub(crate) copies: &'a dyn Fn(&FileSlice) -> bool,
}

impl Policy<'_> {
    /// Returns why one of a response's `slices` is copied, or `None` if it uses `sendfile`.
    fn copying(&self, unread: &Unread, slices: u32) -> Option<Copying> {
        if self.is_zero_copy && unread.is_small && slices >= MIN_COALESCED_SLICES {
            return Some(Copying::Coalesced);
        }
        (!self.is_zero_copy || (self.copies)(&unread.slice)).then_some(Copying::Fallback)
    }
}

impl Response {
    /// Prepares the next slice. Returns the limit for a `sendfile` call, or `None` if the sender
    /// must first wait for a load.
    pub(crate) fn prepare(
        &mut self,
        streams: &mut Streams,
        policy: Policy<'_>,
    ) -> Result<Option<u64>, SendError> {
        if self.sent >= self.next_plan_at {
            self.plan(streams, Check::IfCheap);
        }
        loop {
            let slices = self.slices;
            let Some((index, unread)) = self.next_unread() else { return Ok(Some(0)) };
            let ready = match policy.copying(unread, slices) {
                Some(copying) => self.stage(index, copying, policy)?,
                None => unread.ready_bytes(policy.on_cold),
            };
            if ready > 0 {
                return Ok(Some(ready));
            }
            if self.next_unread().is_some_and(|(_, it)| it.load_window(streams)) {
                self.plan(streams, Check::Always);
            }
            if policy.on_cold != OnCold::Block {
                return Ok(None);
            }
        }
    }

    /// Waits for the load that [`Self::prepare`] has started. This is cancel safe.
    #[cfg(feature = "tokio")]
    pub(crate) async fn loaded(&mut self) {
        if let Some((_, unread)) = self.next_unread() {
            crate::metrics::read_cold();
            std::future::poll_fn(|context| unread.poll_loaded(context.waker())).await;
        }
    }

    /// Starts loading the cold slices within the horizon.
    fn plan(&mut self, streams: &mut Streams, later: Check) {
        self.next_plan_at = self.sent.saturating_add(HORIZON_BYTES / 2);
        let (mut room, mut check) = (HORIZON_BYTES, Check::None);
        for part in &mut self.parts {
            if let Part::File(unread) = part {
                unread.plan(streams, room, std::mem::replace(&mut check, later));
            }
            room = room.saturating_sub(part.len());
            if room == 0 {
                break;
            }
        }
    }

    /// Replaces the parts from `index` with one buffer, as far as they fit and are copied for the
    /// same reason. Returns its length, which is 0 if the first slice is cold.
    fn stage(&mut self, index: usize, why: Copying, policy: Policy<'_>) -> Result<u64, SendError> {
        let (mut staged, mut end) = (Staged::new(why), index);
        while let Some(part) = self.parts.get_mut(end).filter(|_| !staged.is_full()) {
            match part {
                Part::Bytes(bytes, sent) if staged.try_push(&bytes[*sent..]) => end += 1,
                Part::File(unread) if policy.copying(unread, self.slices) == Some(why) => {
                    match staged.read(|buffer| unread.read(buffer, policy.on_cold)) {
                        Ok(1..) => end += usize::from(unread.slice.is_empty()),
                        Err(error) if staged.bytes().is_empty() => return Err(error),
                        // The bytes before a failure are sent first, and then it recurs.
                        Ok(0) | Err(_) => break,
                    }
                }
                _ => break,
            }
        }
        let len = staged.bytes().len();
        if len > 0 {
            self.parts.drain(index..end);
            self.parts.insert(index, Part::Staged(staged));
        }
        Ok(super::len_u64(len))
    }

    /// Returns the next slice and its index, if one vectored write reaches it.
    ///
    /// A buffer hides the slices after it, so a response holds at most one.
    fn next_unread(&mut self) -> Option<(usize, &mut Unread)> {
        let mut ahead = self.parts.iter_mut().take(MAX_PIECES).enumerate();
        match ahead.find(|(_, part)| !matches!(part, Part::Bytes(..)))? {
            (index, Part::File(unread)) => Some((index, unread)),
            _ => None,
        }
    }
}
