//! The known differences in time lookups. See `docs/reference/kafka-differences.md`.

use alluvium_log_manager::Log;
use alluvium_record_format::Position;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::files::{self, Allowed};

const DELETED: &str = "Kafka's time lookup does not skip the records below the log start offset";

/// The `ListOffsets` timestamp that asks for the newest record.
const MAX_TIMESTAMP: i64 = -3;

/// Returns the known reason that two results differ, if any. Fails if a scan contradicts ours.
pub(super) fn explain(
    log: &Log,
    timestamp: i64,
    [ours, theirs]: [&Value; 2],
    allowed: Allowed,
) -> Result<Option<&'static str>> {
    if timestamp < 0 && timestamp != MAX_TIMESTAMP {
        return Ok(None);
    }
    let (start, mut stored) = (log.log_start_offset().get(), Vec::new());
    for segment in log.cleaning().view()?.segments {
        let mut walker = segment.walk(Position::new(0))?;
        while let Some(entry) = walker.next_entry()? {
            stored.extend(files::times(entry.bytes())?.0.iter().map(|it| (it.0.get(), it.1.get())));
        }
    }
    let first_from = |start: i64| {
        let records = || stored.iter().filter(move |it| it.0 >= start && it.1 >= 0);
        let time = if timestamp < 0 { records().map(|it| it.1).max()? } else { timestamp };
        records().find(|it| it.1 >= time).copied()
    };
    let record = |found: &Value| found["offset"].as_i64().zip(found["timestamp"].as_i64());
    let deleted = first_from(0).filter(|it| it.0 < start);
    let reason = if deleted.is_some() && (theirs.is_null() || record(theirs) == deleted) {
        DELETED
    } else if allowed.forgotten && theirs.is_null() {
        files::FORGOTTEN
    } else {
        return Ok(None);
    };
    let first = first_from(start);
    ensure!(record(ours) == first, "ours is {ours}, the first record is {}", json!(first));
    Ok(Some(reason))
}
