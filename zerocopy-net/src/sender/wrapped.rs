//! Sending through a stream that transforms the data, such as TLS.

use std::io::{self, IoSlice, Write};

use super::{SocketSender, note_failure};
use crate::error::SendError;
use crate::path::CopyReason;
use crate::response::{MAX_PIECES, OnCold, Response, len_u64};

impl SocketSender {
    /// Copies the whole response to a blocking writer, such as a TLS stream, and flushes.
    ///
    /// # Errors
    ///
    /// See [`Self::send`]. Any error, including a timeout, fails the response permanently.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_zerocopy_net::{FileSlice, Response, SocketSender};
    ///
    /// # let file = std::sync::Arc::new(tempfile::tempfile()?);
    /// # file.set_len(4096)?;
    /// let mut response = Response::new().slice(FileSlice::new(file, 0, 4096));
    /// let mut stream = Vec::new();
    /// SocketSender::new().send_wrapped(&mut stream, &mut response)?;
    /// assert_eq!(stream.len(), 4096);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn send_wrapped(
        &mut self,
        stream: &mut impl Write,
        response: &mut Response,
    ) -> Result<(), SendError> {
        self.lose_zero_copy(CopyReason::Wrapped);
        response.check()?;
        let sent = self.write_wrapped(stream, response);
        sent.inspect_err(|error| note_failure(response, error))
    }

    fn write_wrapped(
        &mut self,
        stream: &mut impl Write,
        response: &mut Response,
    ) -> Result<(), SendError> {
        while !response.is_done() {
            self.prepare(response, OnCold::Block)?;
            let mut pieces = [IoSlice::new(&[]); MAX_PIECES];
            let (count, _len) = response.front_bytes(&mut pieces);
            match stream.write_vectored(&pieces[..count]) {
                Ok(taken) => self.note_written(response, taken)?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(SendError::socket(response.sent(), error)),
            }
        }
        stream.flush().map_err(|error| SendError::socket(response.sent(), error))
    }

    /// Records the number of bytes that the stream accepted.
    pub(super) fn note_written(
        &self,
        response: &mut Response,
        taken: usize,
    ) -> Result<(), SendError> {
        if taken == 0 {
            let source = io::ErrorKind::WriteZero.into();
            return Err(SendError::socket(response.sent(), source));
        }
        response.advance(len_u64(taken), &self.counters);
        Ok(())
    }
}
