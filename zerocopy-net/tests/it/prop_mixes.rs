//! Random mixes of small, large, cold and truncated slices pass through a tiny socket buffer, with
//! cancellations. The peer receives exactly the promised bytes, or a prefix and then an error.

use std::sync::LazyLock;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::ActiveSegment;
use alluvium_zerocopy_net::{FileSlice, Response, SendError, SocketSender};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::cancel::{pair, polled};
use crate::fetches::{Partition, batch_of, read};
use crate::support::{drain, evict, narrow, pattern};

const BATCHES: i64 = 40;
const VALUE_BYTES: usize = 35_000;
const SEGMENTS: usize = 3;

/// The batches of each segment, and last those that replace truncated ones.
static CONTENT: LazyLock<Vec<Vec<Vec<u8>>>> = LazyLock::new(|| {
    let bytes = pattern(2 * VALUE_BYTES);
    let mut values = bytes.windows(VALUE_BYTES);
    let mut batch = |offset| batch_of(offset, 1, values.next().unwrap());
    (0..=SEGMENTS).map(|_| (0..BATCHES).map(&mut batch).collect()).collect()
});

#[derive(Clone, Debug)]
enum Piece {
    Bytes(usize),
    /// Without an offset, the slice continues the segment's previous one.
    Slice {
        segment: usize,
        offset: Option<i64>,
        len: u32,
        is_copied: bool,
    },
}

/// What happens between two attempts to send.
#[derive(Clone, Debug)]
enum Event {
    Nothing,
    Evict(usize),
    /// Truncates a segment at an offset, and appends other records.
    Rewrite(usize, i64),
    ReplaceSender,
}

fn piece() -> impl Strategy<Value = Piece> {
    let len = prop_oneof![40 => 1..3000_u32, 10 => 15_000..80_000_u32, 1 => 900_000..1_400_000_u32];
    let slice = (0..SEGMENTS, prop::option::of(0..BATCHES), len, prop::bool::weighted(0.1));
    prop_oneof![
        prop_oneof![40 => 0..60_usize, 1 => 100_000..140_000_usize].prop_map(Piece::Bytes),
        slice.prop_map(|(segment, offset, len, is_copied)| {
            Piece::Slice { segment, offset, len, is_copied }
        }),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        20 => Just(Event::Nothing),
        8 => (0..SEGMENTS).prop_map(Event::Evict),
        1 => (0..SEGMENTS, 0..BATCHES).prop_map(|(it, offset)| Event::Rewrite(it, offset)),
        2 => Just(Event::ReplaceSender),
    ]
}

struct World {
    segments: Vec<(ActiveSegment, Partition)>,
    response: Response,
    expected: Vec<u8>,
    /// The segment of each slice, its last offset, and its end in the response.
    slices: Vec<(usize, i64, usize)>,
    /// Whether a slice was truncated before it was sent in full.
    may_fail: bool,
}

impl World {
    fn new(pieces: &[Piece]) -> Self {
        let open = |batches: &Vec<_>| {
            let partition = Partition::new();
            (partition.active(0, batches), partition)
        };
        let segments: Vec<_> = CONTENT[..SEGMENTS].iter().map(open).collect();
        let (mut response, mut expected, mut slices) = (Response::new(), Vec::new(), Vec::new());
        let mut next = [0; SEGMENTS];
        for piece in pieces {
            match *piece {
                Piece::Bytes(len) => {
                    response.push_bytes(pattern(len));
                    expected.extend(pattern(len));
                }
                Piece::Slice { segment, offset, len, is_copied } => {
                    let offset = offset.unwrap_or(next[segment]);
                    let slice = read(segments[segment].0.segment(), offset, len).unwrap();
                    slice.read_to(&mut expected).unwrap();
                    next[segment] =
                        offset + i64::from((slice.len() - 1) / slice.first_batch_bytes());
                    slices.push((segment, next[segment], expected.len()));
                    let slice = FileSlice::from(slice);
                    response.push_slice(if is_copied { slice.copied() } else { slice });
                }
            }
        }
        Self { segments, response, expected, slices, may_fail: false }
    }

    fn evict(&self, segment: usize) {
        evict(read(self.segments[segment].0.segment(), 0, 1).unwrap().file());
    }

    fn rewrite(&mut self, segment: usize, offset: i64) {
        let active = &mut self.segments[segment].0;
        active.truncate_to(Offset::new(offset), Timestamp::new(0)).unwrap();
        active.append(&CONTENT[SEGMENTS][usize::try_from(offset).unwrap()..].concat()).unwrap();
        let sent = usize::try_from(self.response.sent()).unwrap();
        self.may_fail |=
            self.slices.iter().any(|it| it.0 == segment && it.1 >= offset && it.2 > sent);
    }

    /// Sends until the response ends or fails, and drops each attempt after `polls` polls.
    async fn send(
        &mut self,
        events: &[Event],
        (polls, is_wrapped): (u32, bool),
    ) -> (Result<(), SendError>, Vec<u8>) {
        let ((mut server, client), mut received) = (pair(), Vec::new());
        narrow(&server);
        let (mut sender, mut events) = (SocketSender::new(), events.iter());
        loop {
            let result = if is_wrapped {
                polled(polls, sender.send_wrapped_async(&mut server, &mut self.response)).await
            } else {
                polled(polls, sender.send_async(&server, &mut self.response)).await
            };
            // A rewrite would change the bytes that `sendfile` has queued.
            drain(&client, &mut received);
            if let Some(result) = result {
                return (result, received);
            }
            match events.next() {
                Some(&Event::Evict(segment)) => self.evict(segment),
                Some(&Event::Rewrite(segment, offset)) => self.rewrite(segment, offset),
                Some(Event::ReplaceSender) => sender = SocketSender::new().turn_bytes(3000),
                Some(Event::Nothing) | None => {}
            }
            tokio::task::yield_now().await;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_received_byte_is_the_promised_one(
        pieces in vec(piece(), 0..150),
        cold in vec(0..SEGMENTS, 0..4),
        events in vec(event(), 0..40),
        way in (1..5_u32, prop::bool::weighted(0.25)),
    ) {
        let mut world = World::new(&pieces);
        for segment in cold {
            world.evict(segment);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let (result, received) = runtime.block_on(world.send(&events, way));
        prop_assert!(world.expected.starts_with(&received));
        prop_assert_eq!(world.response.sent(), received.len() as u64);
        prop_assert_eq!(result.is_ok(), received.len() == world.expected.len());
        let is_truncated = matches!(result, Err(SendError::Truncated { .. }));
        prop_assert!(result.is_ok() || (is_truncated && world.may_fail), "{:?}", result);
    }
}
