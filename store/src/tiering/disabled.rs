//! An uninhabited stand-in, so that callers need no conditional compilation.

use std::path::Path;

use alluvium_log_manager::{CleaningView, Log as RawLog, ReadOptions, RecordReader};
use parking_lot::MutexGuard;

use crate::error::Result;

pub(crate) enum Tiering {}

impl Tiering {
    pub(crate) fn attach(&self, _: &RawLog) -> Result<()> {
        match *self {}
    }

    pub(crate) fn detach(&self, _: &str) -> Result<()> {
        match *self {}
    }

    pub(crate) fn reader(&self, _: &RawLog, _: ReadOptions) -> RecordReader {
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
