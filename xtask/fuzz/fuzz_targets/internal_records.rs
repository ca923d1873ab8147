//! Records of the internal logs: a decoded record round-trips, and replay keeps topics consistent.
#![no_main]

use alluvium_metadata::{Coordinator, ImageBuilder, Message, schemas};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    schemas::all().flat_map(|schema| Message::decode(schema, data)).for_each(round_trip);

    // The same input, read as a log of records with one-byte length prefixes.
    let (mut builder, mut rest) = (ImageBuilder::new(), data);
    while let Some(&len) = rest.split_off_first()
        && let Some(record) = rest.split_off(..usize::from(len))
    {
        let before = builder.image().clone();
        if builder.apply(record).is_err() {
            assert_eq!(builder.image(), &before);
        }
        for coordinator in [Coordinator::Group, Coordinator::Transaction, Coordinator::Share] {
            if let Ok(decoded) = coordinator.decode(record, Some(rest)) {
                decoded.value.into_iter().chain([decoded.key]).for_each(round_trip);
            }
        }
    }
    let image = builder.finish();
    for topic in image.topics() {
        assert_eq!(image.topic(topic.name()), Some(topic));
        assert_eq!(image.topic_by_id(topic.id()), Some(topic));
    }
});

/// Compares JSON rather than messages, because a NaN is not equal to itself.
fn round_trip(message: Message) {
    let again = Message::decode(message.schema(), &message.encode().unwrap()).unwrap();
    assert_eq!(again.json().to_string(), message.json().to_string());
}
