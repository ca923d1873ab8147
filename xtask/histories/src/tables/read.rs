//! Reads a log in each way that the store offers.

use std::ops::ControlFlow;

use alluvium_store::{Error, ErrorKind, Log, StoredRecord};
use anyhow::{Context, Result};

use super::CONSUMER;
use super::mark::{Read, Reader, Row};

/// Reads a log, and calls `pause` after each record.
pub(super) fn read(
    log: &Log,
    reader: Reader,
    pause: &mut dyn FnMut() -> Result<()>,
) -> Result<Read> {
    let (mut from, end, mut rows) = (log.start_offset(), log.end_offset(), Vec::new());
    let mut visit = |offset, key: Option<&[u8]>, value: Option<&[u8]>| {
        let key = number(key.context("a record has no key")?)?.into();
        rows.push((offset, Row { key, value: value.map(number).transpose()? }));
        // Formatting keeps another call's `OutOfRange` from passing for this read's.
        pause().map_err(|error| anyhow::anyhow!("{error:#}"))
    };
    let take = |record: Result<StoredRecord, Error>| {
        let record = record?;
        visit(record.offset, record.key.as_deref(), record.value.as_deref())
    };
    let result = match reader {
        Reader::Forward => log.records(..).try_for_each(take),
        Reader::Stream => {
            let runtime = tokio::runtime::Builder::new_current_thread().build()?;
            let mut records = runtime.block_on(log.records_async(..))?;
            std::iter::from_fn(|| runtime.block_on(records.next())).try_for_each(take)
        }
        Reader::Backward => log.records(..).rev().try_for_each(take),
        Reader::Scan => log
            .try_scan(.., |it| visit(it.offset, it.key, it.value).map(ControlFlow::<()>::Continue))
            .map(drop),
        Reader::Consumer(count) => {
            let consumer = log.consumer(CONSUMER)?;
            from = consumer.position();
            consumer.records().take(count).try_for_each(take)
        }
        Reader::Latest(key) => log.latest(key.to_string()).transpose().map_or(Ok(()), take),
    };
    let kind = result.as_ref().err().and_then(|it| it.downcast_ref().map(Error::kind));
    let is_overtaken = kind == Some(ErrorKind::OutOfRange);
    if !is_overtaken {
        result.with_context(|| format!("{reader:?} of log {} failed", log.name()))?;
    }
    if reader == Reader::Backward {
        rows.reverse();
    }
    Ok(Read { reader, from, end, start: log.start_offset(), rows, is_overtaken })
}

fn number(bytes: &[u8]) -> Result<u32> {
    Ok(str::from_utf8(bytes)?.trim_end().parse()?)
}
