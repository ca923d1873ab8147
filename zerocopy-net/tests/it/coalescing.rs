//! Small slices share one write.

use std::os::unix::net::UnixDatagram;

use alluvium_zerocopy_net::{
    BYTES_COALESCED, BYTES_COPIED, BYTES_INLINE, BYTES_ZERO_COPY, Response, SendError, SendPath,
    SocketSender,
};
use testkit::Values;

use crate::support::{file_of, pattern, reader, slice, tcp_pair};

/// Returns a response with a two-byte header before each slice, and its bytes.
fn with_slices(lens: &[usize]) -> (Response, Vec<u8>) {
    let bytes = pattern(100_000);
    let (file, mut response, mut expected) = (file_of(&bytes), Response::new(), Vec::new());
    for (from, &len) in lens.iter().enumerate() {
        response.push_bytes(*b"hd");
        response.push_slice(slice(&file, from as u64, len as u64));
        expected.extend([b"hd", &bytes[from..from + len]].concat());
    }
    (response, expected)
}

/// Each write to a datagram socket is one message.
#[test]
fn small_slices_are_written_one_bounded_buffer_at_a_time() {
    let (mut response, expected) = with_slices(&[1000; 200]);
    let (server, client) = UnixDatagram::pair().unwrap();
    let sender = std::thread::spawn(move || SocketSender::new().send(server, &mut response));
    let mut received = vec![0; expected.len()];
    let first = client.recv(&mut received).unwrap();
    let second = client.recv(&mut received[first..]).unwrap();
    assert_eq!((first, first + second), (2 + 128 * 1024, expected.len()));
    sender.join().unwrap().unwrap();
    assert!(received == expected);
}

#[test]
fn a_zero_copy_socket_counts_small_slices_apart_from_fallbacks() {
    let ((mut response, expected), counts) =
        (with_slices(&[10, 65_536, 200, 3000]), Values::default());
    let (server, client) = tcp_pair();
    let received = reader(client);
    let mut sender = metrics::with_local_recorder(&counts, SocketSender::new);
    sender.send(server, &mut response).unwrap();
    assert!(received.join().unwrap() == expected);
    assert_eq!(sender.path(), SendPath::ZeroCopy);
    let names = [BYTES_COALESCED, BYTES_ZERO_COPY, BYTES_COPIED, BYTES_INLINE];
    assert_eq!(names.map(|it| counts.count(it)), [3210, 65_536, 0, 8]);
}

#[test]
fn a_wrapped_stream_counts_small_slices_as_copied() {
    let ((mut response, expected), counts) = (with_slices(&[10, 200, 3000]), Values::default());
    let (mut sender, mut received) =
        (metrics::with_local_recorder(&counts, SocketSender::new), vec![]);
    sender.send_wrapped(&mut received, &mut response).unwrap();
    assert_eq!(received, expected);
    assert_eq!(
        [BYTES_COALESCED, BYTES_COPIED, BYTES_INLINE].map(|it| counts.count(it)),
        [0, 3210, 6]
    );
}

#[test]
fn everything_before_a_short_file_is_sent() {
    let (response, expected) = with_slices(&[10, 20, 30]);
    let mut response = response.slice(slice(&file_of(b"123"), 0, 10)).bytes(*b"never");
    let (server, client) = tcp_pair();
    let error = SocketSender::new().send(server, &mut response).unwrap_err();
    assert!(matches!(error, SendError::Truncated { position: 3, missing: 7, .. }), "{error}");
    assert_eq!(reader(client).join().unwrap(), [&expected, &b"123"[..]].concat());
}
