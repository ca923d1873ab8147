//! The flags that select records.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use alluvium_log_manager::read::RecordRef;
use alluvium_log_manager::repair::RecordFilter;
use alluvium_record_format::{Offset, ProducerId, Timestamp};
use clap::Args;
use regex::bytes::Regex;

use crate::error::CliError;
use crate::values::{self, Point};

/// The record filters.
#[derive(Args, Clone, Debug)]
#[group(skip)]
#[command(next_help_heading = "Selecting records")]
pub(crate) struct Options {
    /// Read only this topic's partitions of a log directory or bucket (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) topic: Vec<String>,

    /// First offset, `earliest` or `latest`
    #[arg(long, value_name = "OFFSET", value_parser = values::offset)]
    pub(super) from_offset: Option<Point>,

    /// Last offset, inclusive
    #[arg(long, value_name = "OFFSET", value_parser = values::offset)]
    to_offset: Option<Point>,

    /// Records at or after a time: Unix milliseconds, 2025-10-10T08:53:21, or an age such as 7d
    #[arg(long, value_name = "TIME", value_parser = values::time_point, allow_hyphen_values = true)]
    since: Option<Point>,

    /// Records before a time
    #[arg(long, value_name = "TIME", value_parser = values::time_point, allow_hyphen_values = true)]
    until: Option<Point>,

    /// Stop at the first record at or after --until; faster, but misses late records
    #[arg(long, requires = "until", conflicts_with = "follow")]
    pub(super) assume_ordered: bool,

    /// Records with exactly this key (repeatable: any may match)
    #[arg(long, value_name = "TEXT", allow_negative_numbers = true)]
    key: Vec<OsString>,

    /// Like --key, for a binary key in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    key_hex: Vec<Box<[u8]>>,

    /// Records with this header (repeatable: all must match)
    #[arg(long, value_name = "NAME[=VALUE]")]
    header: Vec<OsString>,

    /// Records whose value contains a match of this regular expression
    #[arg(long, value_name = "REGEX", value_parser = Regex::new)]
    value_regex: Option<Regex>,

    /// Records of this producer (repeatable: any may match)
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i64).range(0..))]
    producer_id: Vec<i64>,

    /// Stop after this many records in total
    #[arg(long, value_name = "COUNT")]
    pub(super) limit: Option<u64>,

    /// Keep printing records as they are appended to the partitions
    #[arg(long, short)]
    pub(super) follow: bool,

    /// Number of search threads [default: all CPUs]
    #[arg(long, value_name = "COUNT")]
    pub(super) jobs: Option<NonZeroUsize>,
}

impl Options {
    /// Returns the first of these options that is set.
    pub(super) fn given(&self) -> Option<&'static str> {
        self.narrowing().or_else(|| (!self.topic.is_empty()).then_some("--topic"))
    }

    /// Returns the first option that makes the output differ from a whole log.
    pub(super) fn narrowing(&self) -> Option<&'static str> {
        let options = [
            (self.from_offset.is_some(), "--from-offset"),
            (self.to_offset.is_some(), "--to-offset"),
            (self.since.is_some(), "--since"),
            (self.until.is_some(), "--until"),
            (!self.key.is_empty(), "--key"),
            (!self.key_hex.is_empty(), "--key-hex"),
            (!self.header.is_empty(), "--header"),
            (self.value_regex.is_some(), "--value-regex"),
            (!self.producer_id.is_empty(), "--producer-id"),
            (self.limit.is_some(), "--limit"),
            (self.follow, "--follow"),
        ];
        options.into_iter().find_map(|(is_set, name)| is_set.then_some(name))
    }

    /// Rejects a range that cannot hold a record.
    pub(super) fn check(&self) -> Result<(), CliError> {
        let (option, requirement) = match (self.from_offset, self.to_offset, self.since, self.until)
        {
            (Some(Point::At(from)), Some(Point::At(to)), ..) if from > to => {
                ("--to-offset", "must not be below `--from-offset`")
            }
            (.., Some(Point::At(since)), Some(Point::At(until))) if since >= until => {
                ("--until", "is exclusive and must be after `--since`")
            }
            _ => return Ok(()),
        };
        Err(CliError::Misplaced { option, requirement })
    }

    /// Returns the filter for a log with these offsets. It may extend past the log end.
    pub(super) fn resolve(&self, log: &Range<Offset>) -> RecordFilter {
        let after = |offset: i64| Offset::new(offset.saturating_add(1));
        let start = match (self.from_offset, self.since) {
            (Some(Point::Latest), _) | (_, Some(Point::Latest)) => log.end,
            (Some(Point::At(offset)), _) => log.start.max(Offset::new(offset)),
            _ => log.start,
        };
        let end = match (self.to_offset, self.until) {
            (_, Some(Point::Earliest)) => log.start,
            (Some(Point::Earliest), _) => after(log.start.get()),
            (Some(Point::At(offset)), _) => after(offset),
            (Some(Point::Latest), _) | (_, Some(Point::Latest)) => log.end,
            _ => Offset::MAX,
        };
        let time = |point| match point {
            Some(Point::At(millis)) => Some(Timestamp::new(millis)),
            _ => None,
        };
        let mut filter = RecordFilter::default();
        filter.offsets = start..end.max(start);
        (filter.since, filter.until) = (time(self.since), time(self.until));
        filter.producers = self.producer_id.iter().copied().map(ProducerId::new).collect();
        if self.has_keys() || !self.header.is_empty() || self.value_regex.is_some() {
            let options = self.clone();
            filter.predicate = Some(Arc::new(move |record| options.matches_content(record)));
        }
        filter
    }

    fn has_keys(&self) -> bool {
        !(self.key.is_empty() && self.key_hex.is_empty())
    }

    fn matches_content(&self, record: &RecordRef<'_>) -> bool {
        let is_listed = |key: &[u8]| {
            self.key.iter().any(|it| it.as_bytes() == key)
                || self.key_hex.iter().any(|it| **it == *key)
        };
        let has_header = |wanted: &OsString| {
            record.headers.clone().any(|header| match wanted.as_bytes().strip_prefix(header.key) {
                Some([]) => true,
                Some([b'=', value @ ..]) => header.value == Some(value),
                _ => false,
            })
        };
        let has_match = |regex: &Regex| record.value.is_some_and(|value| regex.is_match(value));
        (!self.has_keys() || record.key.is_some_and(is_listed))
            && !record.batch.is_control
            && self.header.iter().all(has_header)
            && self.value_regex.as_ref().is_none_or(has_match)
    }
}

fn parse_hex(text: &str) -> Result<Box<[u8]>, &'static str> {
    let text = text.to_ascii_lowercase().replace([' ', ':', '-'], "");
    let bytes = hex::decode(text.trim_start_matches("0x"));
    bytes.map(Vec::into_boxed_slice).or(Err("expected pairs of hexadecimal digits, such as 00ff2a"))
}
