//! Frees the connection slot of a client that has left while its request waits for a disk.
//!
//! The connection continues, because the client's `acks=0` requests must still be appended, and a
//! client that has closed only its sending side still expects the responses.

use std::time::Duration;

use futures_util::future::poll_immediate;
use tokio::io::{Interest, Ready};
use tokio::time::sleep;

use super::admission::Slot;
use crate::net::Stream;

/// The time between two checks. A socket with unread requests is always ready, so a close cannot
/// be awaited.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Runs `work`, and releases `slot` if the client closes its connection meanwhile.
pub(super) async fn watching<T>(
    stream: &Stream,
    slot: &mut Option<Slot>,
    work: impl Future<Output = T>,
) -> T {
    let watch = async {
        while slot.is_some() {
            sleep(CHECK_INTERVAL).await;
            let ready = poll_immediate(stream.socket().ready(Interest::READABLE)).await;
            slot.take_if(|_| ready.is_some_and(|it| it.is_ok_and(Ready::is_read_closed)));
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        output = work => output,
        never = watch => never,
    }
}
