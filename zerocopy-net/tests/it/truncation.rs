//! What a peer receives when a segment is truncated and rewritten, as on a deposed leader.

use std::io::Read;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::ActiveSegment;
use alluvium_zerocopy_net::{FileSlice, Response, SendError, SendPath, SocketSender};

use crate::fetches::{Partition, batch_of, read};
use crate::support::{reader, tcp_pair};

/// Returns a segment with offsets 0 and 1, and a response with its first `batches` batches.
fn fetch(partition: &Partition, batches: usize) -> (ActiveSegment, Response) {
    let active = partition.active(0, &[batch_of(0, 1, b"old"), batch_of(1, 1, b"old")]);
    let len = u32::try_from(batches * batch_of(0, 1, b"old").len()).unwrap();
    let response = Response::new().slice(read(active.segment(), 0, len).unwrap());
    (active, response)
}

/// Replaces the log from `offset` with one batch. The size is the same and the CRC is valid.
fn rewrite(active: &mut ActiveSegment, offset: i64) {
    active.truncate_to(Offset::new(offset), Timestamp::new(0)).unwrap();
    active.append(&batch_of(offset, 1, b"new")).unwrap();
}

fn senders() -> [SocketSender; 2] {
    [SocketSender::new(), SocketSender::new().copying()]
}

#[test]
fn rewritten_slice_is_not_sent() {
    for mut sender in senders() {
        let partition = Partition::new();
        let (mut active, mut response) = fetch(&partition, 2);
        rewrite(&mut active, 1);
        let (server, client) = tcp_pair();
        let error = sender.send(server, &mut response).unwrap_err();
        assert!(matches!(error, SendError::Truncated { position: 0, .. }), "{error}");
        assert_eq!(reader(client).join().unwrap(), b"");
    }
}

#[test]
fn slices_below_or_after_a_truncation_are_sent() {
    for mut sender in senders() {
        let partition = Partition::new();
        let (mut active, mut response) = fetch(&partition, 1);
        rewrite(&mut active, 1);
        response.push_slice(read(active.segment(), 1, 1000).unwrap());
        let (server, client) = tcp_pair();
        sender.send(server, &mut response).unwrap();
        let expected = [batch_of(0, 1, b"old"), batch_of(1, 1, b"new")].concat();
        assert_eq!(reader(client).join().unwrap(), expected);
    }
}

#[test]
fn later_truncation_does_not_hide_an_earlier_one() {
    let partition = Partition::new();
    let (mut active, mut response) = fetch(&partition, 1);
    rewrite(&mut active, 0);
    active.append(&batch_of(1, 1, b"new")).unwrap();
    rewrite(&mut active, 1);
    let error = SocketSender::new().send_wrapped(&mut Vec::new(), &mut response).unwrap_err();
    assert!(matches!(error, SendError::Truncated { .. }), "{error}");
}

/// Pins the kernel behaviour that `docs/internals/serving.md` describes.
#[test]
fn queued_bytes_past_the_truncation_change_unless_copied() {
    for mut sender in senders() {
        let partition = Partition::new();
        let (mut active, mut response) = fetch(&partition, 2);
        response.push_slice(FileSlice::from(read(active.segment(), 1, 1000).unwrap()).copied());
        let (server, mut client) = tcp_pair();
        sender.send(server, &mut response).unwrap();
        rewrite(&mut active, 1);
        let mut received = Vec::new();
        client.read_to_end(&mut received).unwrap();
        let second = if sender.path() == SendPath::ZeroCopy { b"new" } else { b"old" };
        assert_eq!(
            received,
            [batch_of(0, 1, b"old"), batch_of(1, 1, second), batch_of(1, 1, b"old")].concat()
        );
    }
}
