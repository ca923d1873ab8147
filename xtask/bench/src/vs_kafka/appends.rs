//! Leader appends, with full validation on both sides.

use alluvium_record_format::Codec;
use anyhow::Result;

use super::Harness;
use crate::batches::{BATCH_BYTES, Batches, ONE_RECORD, codec_of};
use crate::contest::{Contest, Turn};
use crate::leader::{Role, check_validation};
use crate::limit::BareCodec;
use crate::log_dir::append_all;
use crate::outcome::Outcome;
use crate::units::{float, seconds};

pub(super) fn full_batches(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let batches = Batches::compressed(harness.bench.size(256), BATCH_BYTES, codec_of(name))?;
    let (passes, target) = if codec_of(name) == Codec::None { (16, 2.0) } else { (6, 1.6) };
    run(harness, name, &batches, passes, target)
}

pub(super) fn single_records(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let batches = Batches::build(harness.bench.size(4_096), ONE_RECORD)?;
    run(harness, name, &batches, 6, 1.6)
}

fn run(
    harness: &mut Harness,
    name: &'static str,
    batches: &Batches,
    passes: usize,
    target: f64,
) -> Result<Outcome> {
    check_validation(&harness.dir, batches, Role::Leader)?;
    harness.set_input(&batches.bytes)?;
    // Warm up the JIT compiler for this codec.
    for _ in 0..3 {
        harness.kafka("append", 5 * passes)?;
    }
    let (mut copies, mut bare) = (batches.copies(), BareCodec::new(batches, codec_of(name))?);
    let contest = Contest::rate(&harness.bench, name, batches.mib() * float(passes), "MiB/s");
    contest.target(target).with_limit().run(|turn| match turn {
        Turn::Ours => {
            let log = harness.dir.log("ours-0", harness.dir.options())?;
            seconds(|| (0..passes).try_for_each(|_| append_all(&log, &mut copies)))
        }
        Turn::Baseline => harness.kafka("append", passes),
        Turn::Limit => bare.seconds(passes, Some(harness.dir.path())),
    })
}
