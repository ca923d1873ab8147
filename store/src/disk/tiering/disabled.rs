//! An uninhabited stand-in, so that callers need no conditional compilation.

use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::hosting::CleaningView;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{Log as RawLog, LogConfig, Offset, ReadOptions, RecordReader};
use alluvium_recovery::TopicPartition;
use parking_lot::MutexGuard;

use super::uploaded::Uploaded;
use crate::values::error::Result;

pub(crate) enum Tiering {}

impl Tiering {
    pub(crate) fn prepare_config(&self, _: &RawLog, _: &LogConfig) -> Result<MutexGuard<'_, ()>> {
        match *self {}
    }

    pub(crate) fn attach_new(&self, _: &TopicPartition, _: &RawLog) {
        match *self {}
    }

    pub(crate) fn prepare_deletion(&self, _: &TopicPartition) -> Result<MutexGuard<'_, ()>> {
        match *self {}
    }

    pub(crate) fn visit_once(&self, _: &RawLog) {
        match *self {}
    }

    pub(crate) fn pending_deletions(&self) -> usize {
        match *self {}
    }

    pub(crate) fn reader(&self, _: &RawLog, _: ReadOptions) -> RecordReader {
        match *self {}
    }

    pub(crate) fn missing_offsets(&self, _: &RawLog) -> Result<Vec<MissingOffsets>> {
        match *self {}
    }

    pub(crate) fn known_missing(&self, _: &RawLog) -> Vec<Range<Offset>> {
        match *self {}
    }

    pub(crate) fn uploaded(&self, _: &RawLog, _: u64) -> Vec<Uploaded> {
        match *self {}
    }

    pub(crate) fn expire(&self, _: &RawLog) -> Result<()> {
        match *self {}
    }

    pub(crate) fn run(&self) -> Result<()> {
        match *self {}
    }

    pub(crate) fn pause(&self) -> MutexGuard<'_, ()> {
        match *self {}
    }

    pub(crate) fn download(&self, _: &str, _: &CleaningView, _: &Path) -> Result<Vec<u32>> {
        match *self {}
    }

    pub(crate) fn stop(&self) {
        match *self {}
    }
}
