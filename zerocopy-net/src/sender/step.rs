//! A single send attempt on a plain socket.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use alluvium_platform::socket::{Errno, send, send_file};

use super::{Limits, SocketSender, Step};
use crate::cold::read_checked;
use crate::error::SendError;
use crate::path::refusal;
use crate::response::{MAX_PIECES, Response, len_u64};

impl SocketSender {
    /// Retries until a system call sends data or no progress is possible.
    pub(super) fn step(
        &mut self,
        socket: BorrowedFd<'_>,
        response: &mut Response,
        limits: Limits,
    ) -> Result<Step, SendError> {
        loop {
            let Some(ready) = self.prepare(response, limits.on_cold)? else {
                return Ok(Step::Cold);
            };
            let step = if response.front_file().is_some() {
                self.send_file(socket, response, limits.budget.min(ready))?
            } else {
                self.send_bytes(socket, response)?
            };
            if let Some(step) = step {
                return Ok(step);
            }
        }
    }

    /// Calls `sendfile`. Returns `None` if the caller should retry, possibly by copying.
    fn send_file(
        &mut self,
        socket: BorrowedFd<'_>,
        response: &mut Response,
        budget: u64,
    ) -> Result<Option<Step>, SendError> {
        if response.piece_count() > 1 {
            self.cork.enable(socket);
        }
        let Some(slice) = response.front_file() else { return Ok(None) };
        slice.check()?;
        // Never send past the slice, even if the file is longer.
        let count = slice.len().min(budget);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (file, position) = (slice.file(), slice.position());
        match read_checked(file, position, || send_file(socket, file, position, count)) {
            Ok(0) => Err(SendError::Truncated { position, missing: slice.len() }),
            Ok(moved) => {
                let intact = slice.check();
                response.advance(len_u64(moved), &self.counters);
                self.refusals.note_success();
                intact.map(|()| Some(Step::Moved))
            }
            Err(Errno::INTR) => Ok(None),
            Err(Errno::AGAIN) => Ok(Some(Step::Full)),
            Err(Errno::IO) => Err(SendError::file(slice.position(), Errno::IO.into())),
            Err(errno) => {
                let Some(reason) = refusal(errno) else {
                    return Err(SendError::socket(response.sent(), errno.into()));
                };
                let file = Arc::clone(slice.file());
                self.note_refusal(&file, reason);
                Ok(None)
            }
        }
    }

    /// Sends in-memory bytes. Returns `None` if the caller should retry.
    fn send_bytes(
        &self,
        socket: BorrowedFd<'_>,
        response: &mut Response,
    ) -> Result<Option<Step>, SendError> {
        let mut pieces = [IoSlice::new(&[]); MAX_PIECES];
        let (count, len) = response.front_bytes(&mut pieces);
        match send(socket, &pieces[..count], len < response.remaining()) {
            Ok(0) => {
                let source = std::io::ErrorKind::WriteZero.into();
                Err(SendError::socket(response.sent(), source))
            }
            Ok(taken) => {
                response.advance(len_u64(taken), &self.counters);
                Ok(Some(Step::Moved))
            }
            Err(Errno::INTR) => Ok(None),
            Err(Errno::AGAIN) => Ok(Some(Step::Full)),
            Err(errno) => Err(SendError::socket(response.sent(), errno.into())),
        }
    }
}
