//! Runs the history checker's table workload, with its generated configs, in a traced process.

use std::path::Path;
use std::sync::Mutex;

use anyhow::Result;
use xtask_histories::clock::Clock;
use xtask_histories::setup::{Limits, Setup};
use xtask_histories::tables::{self, Call, Crash, Event, Mark, Model};

use crate::crash::marks::Marks;

pub(in crate::crash) fn run(root: &Path, seed: u64) -> Result<()> {
    let marks = Mutex::new(Marks::new(root)?);
    tables::run(root, &setup(seed), seed, &|mark: Mark| {
        // The first word sets the weight of the crash points that follow.
        let word = match mark.event {
            Event::Calling(Call::Trim(_) | Call::Restart(_)) => "truncate",
            Event::Calling(Call::Maintain) => "compact",
            Event::Returned => "acked",
            _ => "mark",
        };
        marks.lock().expect("no panic").emit(&format!("{word} {}", serde_json::to_string(&mark)?))
    })
}

pub(in crate::crash) fn recover(root: &Path, seed: u64) -> Result<()> {
    Ok(setup(seed).open(root, &Clock::default())?.close()?)
}

pub(super) fn model(seed: u64) -> Model {
    Model::new(setup(seed), Crash::PowerCut)
}

fn setup(seed: u64) -> Setup {
    let mut setup = Setup::generate(seed, Limits::Reached);
    for log in &mut setup.logs {
        // A trace lacks the writes to mapped indexes.
        let config = log.config.clone().set("index.interval.bytes", i32::MAX);
        log.config = config.set("segment.index.bytes", 96);
    }
    setup
}
