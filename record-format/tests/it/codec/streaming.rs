//! Streaming validation must agree with buffered decoding.

use alluvium_record_format::{
    Codec, Corruption, Decompressor, Offset, PartialRecord, RecordPiece, RecordStream, Timestamp,
};

use super::support::{CODECS, batch, field, pack, parse, varint};

/// Larger than the 64 KiB buffering threshold.
const LARGE: usize = 70_000;

type Seen = (Offset, Option<Timestamp>, Option<usize>, Option<usize>);

/// A record with a large key and value and two headers, one of them large.
fn large() -> Vec<u8> {
    large_at(1)
}

/// The same with this timestamp delta.
fn large_at(timestamp_delta: i32) -> Vec<u8> {
    let parts = [
        vec![0],
        varint(timestamp_delta),
        vec![0],
        field(&vec![b'k'; LARGE]),
        field(&vec![b'v'; LARGE]),
        varint(2),
        field(b"h"),
        varint(-1),
        field(&vec![b'h'; LARGE]),
        field(b"x"),
    ];
    field(&parts.concat())
}

fn read(
    codec: Codec,
    payload: &[u8],
    next: impl Fn(&mut RecordStream<'_>) -> Option<Result<Seen, Corruption>>,
) -> Vec<Result<Seen, Corruption>> {
    let bytes = batch(codec, 1, payload);
    let mut decompressor = Decompressor::new();
    let mut records = decompressor.records(&parse(&bytes), usize::MAX).unwrap();
    std::iter::from_fn(|| next(&mut records)).collect()
}

fn buffered(codec: Codec, payload: &[u8]) -> Vec<Result<Seen, Corruption>> {
    read(codec, payload, |records| {
        Some(records.next_record()?.map(|record| {
            let [key_bytes, value_bytes] =
                [record.key(), record.value()].map(|f| f.map(<[u8]>::len));
            (record.offset(), record.timestamp(), key_bytes, value_bytes)
        }))
    })
}

fn checked(codec: Codec, payload: &[u8]) -> Vec<Result<Seen, Corruption>> {
    read(codec, payload, |records| {
        let record = records.next_checked()?;
        Some(record.map(|it| (it.offset, it.timestamp, it.key_bytes, it.value_bytes)))
    })
}

/// Reads with `next_pieces` and checks the pieces against the record's metadata.
fn by_pieces(codec: Codec, payload: &[u8]) -> Vec<Result<Seen, Corruption>> {
    read(codec, payload, |records| {
        let (mut start, mut key, mut left) = (None, 0, 0);
        let record = records.next_pieces(&mut |piece| match piece {
            RecordPiece::Start { offset, timestamp, key_bytes, rest_bytes } => {
                start = Some((offset, timestamp, key_bytes));
                left = key_bytes.unwrap_or(0) + rest_bytes;
            }
            RecordPiece::Key(bytes) => {
                key += bytes.len();
                left -= bytes.len();
            }
            RecordPiece::Rest(bytes) => left -= bytes.len(),
        })?;
        Some(record.map(|record| {
            let PartialRecord { offset, timestamp, key_bytes, value_bytes, .. } = record;
            assert_eq!((start, left), (Some((offset, timestamp, key_bytes)), 0));
            assert_eq!(key_bytes.unwrap_or(0), key);
            (offset, timestamp, key_bytes, value_bytes)
        }))
    })
}

#[test]
fn streaming_and_buffering_agree_on_a_large_record() {
    for codec in CODECS {
        for (timestamp_delta, timestamp) in [(-1, None), (0, Some(0)), (1, Some(1))] {
            let payload = pack(codec, &large_at(timestamp_delta));
            let timestamp = timestamp.map(Timestamp::new);
            let seen = (Offset::new(0), timestamp, Some(LARGE), Some(LARGE));
            assert_eq!(buffered(codec, &payload), [Ok(seen)], "{codec}");
            assert_eq!(checked(codec, &payload), [Ok(seen)], "{codec}");
            assert_eq!(by_pieces(codec, &payload), [Ok(seen)], "{codec}");
        }
    }
}

/// Sets each length and count byte to boundary values, and truncates around it.
#[test]
fn streaming_and_buffering_report_the_same_errors() {
    let valid = large();
    let second = 6 + 3 + LARGE; // the length of the value
    let third = second + 3 + LARGE; // the count of headers
    let spots = (0..10).chain(second..second + 4).chain(third..third + 8);
    let spots: Vec<usize> = spots.chain(valid.len() - 3..valid.len()).collect();
    let mut wrong = 0;
    for at in spots {
        for value in [0, 1, 2, 0x7e, 0x7f, 0x80, 0xff] {
            let mut bad = valid.clone();
            bad[at] = value;
            let payload = pack(Codec::Lz4, &bad);
            let expected = buffered(Codec::Lz4, &payload);
            assert_eq!(checked(Codec::Lz4, &payload), expected, "{value:#x} at {at}");
            assert_eq!(by_pieces(Codec::Lz4, &payload), expected, "{value:#x} at {at}");
            wrong += usize::from(expected.iter().any(Result::is_err));
        }
        for len in [at, at + 1] {
            let payload = pack(Codec::Lz4, &valid[..len]);
            assert_eq!(
                checked(Codec::Lz4, &payload),
                buffered(Codec::Lz4, &payload),
                "cut at {len}"
            );
            assert_eq!(
                by_pieces(Codec::Lz4, &payload),
                buffered(Codec::Lz4, &payload),
                "cut at {len}"
            );
        }
        let more = [&valid[..at], &[0xff; 12], &valid[at..]].concat();
        let payload = pack(Codec::Lz4, &more);
        assert_eq!(checked(Codec::Lz4, &payload), buffered(Codec::Lz4, &payload), "more at {at}");
    }
    assert!(wrong > 50, "{wrong}");
}

#[test]
fn a_stream_that_breaks_within_a_large_record_is_refused_alike() {
    for codec in CODECS {
        let payload = pack(codec, &large());
        for len in (1..payload.len()).step_by(payload.len() / 40 + 1) {
            let cut = &payload[..len];
            let bytes = batch(codec, 1, cut);
            if Decompressor::new().records(&parse(&bytes), usize::MAX).is_ok() {
                assert_eq!(checked(codec, cut), buffered(codec, cut), "{codec} {len}");
                assert_eq!(by_pieces(codec, cut), buffered(codec, cut), "{codec} {len}");
            }
        }
    }
}

#[test]
fn next_pieces_reports_errors_in_small_records() {
    let parts =
        [vec![0, 2, 0], field(b"key"), field(b"v"), varint(1), field(b"h"), varint(-1)].concat();
    let valid = field(&parts);
    for codec in [Codec::None, Codec::Lz4] {
        let mut wrong = 0;
        for at in 0..valid.len() {
            for value in 0..=255 {
                let mut bad = valid.clone();
                bad[at] = value;
                let payload = pack(codec, &bad);
                let expected = buffered(codec, &payload);
                assert_eq!(by_pieces(codec, &payload), expected, "{codec} {value:#x} at {at}");
                wrong += usize::from(expected.iter().any(Result::is_err));
            }
            let payload = pack(codec, &valid[..at]);
            assert_eq!(
                by_pieces(codec, &payload),
                buffered(codec, &payload),
                "{codec} cut at {at}"
            );
        }
        assert!(wrong > 1000, "{wrong}");
    }
}
