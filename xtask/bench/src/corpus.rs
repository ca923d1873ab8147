//! The benchmark corpus: keyed JSON events of 50 to 2,000 bytes with two headers.
//!
//! This file uses only `std`, so that other benchmark crates can include it with `#[path]`.

use std::fmt::Write as _;

/// The timestamp of the first event. Events are one millisecond apart.
pub(crate) const FIRST_TIMESTAMP: i64 = 1_750_000_000_000;

/// The number of distinct keys, which are uniformly distributed.
const KEYS: u64 = 100_000;

/// An upper bound on the encoded size of a record without its key and value.
const RECORD_OVERHEAD: usize = 52;

const SOURCES: [&str; 4] = ["web", "android", "checkout-api", "batch-import"];
const KINDS: [&str; 4] = ["view", "search", "purchase", "refund"];
const WORDS: [&str; 12] = [
    "blue", "steel", "cable", "lamp", "organic", "travel", "kettle", "wireless", "desk", "cotton",
    "mini", "garden",
];

/// One record of the corpus.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) timestamp: i64,
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) headers: [(&'static str, String); 2],
}

/// A deterministic, endless source of events.
#[derive(Debug, Default)]
pub(crate) struct Corpus {
    state: u64,
    generated: i64,
    /// The event that did not fit into the previous batch.
    pending: Option<Event>,
}

impl Corpus {
    /// Returns the events that fit into an uncompressed batch of `bytes`, and at least one.
    pub(crate) fn batch(&mut self, bytes: usize) -> Vec<Event> {
        let (mut events, mut size) = (Vec::new(), 61);
        loop {
            let event = self.pending.take().unwrap_or_else(|| self.event());
            size += event.key.len() + event.value.len() + RECORD_OVERHEAD;
            if size > bytes && !events.is_empty() {
                self.pending = Some(event);
                return events;
            }
            events.push(event);
        }
    }

    fn event(&mut self) -> Event {
        let timestamp = FIRST_TIMESTAMP + self.generated;
        self.generated += 1;
        let trace = format!("{:016x}", self.below(u64::MAX));
        Event {
            timestamp,
            key: format!("user-{}", self.below(KEYS)),
            value: self.value(timestamp),
            headers: [("trace", trace), ("source", self.pick(&SOURCES).to_owned())],
        }
    }

    fn value(&mut self, timestamp: i64) -> String {
        // The product of two uniform numbers skews the sizes: most are small, with a long tail.
        let size = 50 + self.below(1_951) * self.below(1_001) / 1_000;
        let (id, kind) = (self.below(1 << 30), self.pick(&KINDS));
        let mut json = format!(r#"{{"id":{id},"ts":{timestamp},"type":"{kind}","items":["#);
        // An item takes less than 80 bytes.
        while json.len() as u64 + 80 <= size {
            let comma = if json.ends_with('}') { "," } else { "" };
            let (sku, cents, count) = (self.below(1 << 24), self.below(50_000), 1 + self.below(5));
            let (one, two) = (self.pick(&WORDS), self.pick(&WORDS));
            write!(
                json,
                r#"{comma}{{"sku":"{sku:06x}","name":"{one} {two}","cents":{cents},"qty":{count}}}"#
            )
            .expect("writing to a string cannot fail");
        }
        json + "]}"
    }

    fn pick(&mut self, words: &[&'static str]) -> &'static str {
        words[usize::try_from(self.below(words.len() as u64)).expect("below a length")]
    }

    /// Returns the next `SplitMix64` number modulo `bound`.
    const fn below(&mut self, bound: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}
