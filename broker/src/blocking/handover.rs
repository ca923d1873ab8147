//! Hands work on many partitions to the threads of their disks.

use std::sync::Arc;

use alluvium_log_manager::{Disk, Lane};

use super::Usage;

/// One disk's part of the work.
struct Part<I> {
    disk: Disk,
    lane: Lane,
    /// Each input with its position.
    inputs: Vec<(usize, I)>,
}

/// Runs `work` on each input, and returns the results in order. An `Err` already has its result.
///
/// Each disk gets one call, which keeps the order of its inputs. The disks work concurrently.
/// A call runs on [`Lane::Commit`] if any of its inputs needs that lane.
pub(crate) async fn by_disk<I: Send + 'static, T: Send + 'static>(
    inputs: Vec<Result<(Disk, Lane, I), T>>,
    usage: Option<&Arc<Usage>>,
    work: impl Fn(I) -> T + Copy + Send + 'static,
) -> Vec<T> {
    let (mut results, mut parts) = (Vec::with_capacity(inputs.len()), Vec::<Part<I>>::new());
    for (at, input) in inputs.into_iter().enumerate() {
        let queue = |(disk, lane, input): (Disk, _, _)| match parts
            .iter_mut()
            .find(|it| it.disk.id() == disk.id())
        {
            Some(part) => {
                part.lane = if lane == Lane::Commit { lane } else { part.lane };
                part.inputs.push((at, input));
            }
            None => parts.push(Part { disk, lane, inputs: vec![(at, input)] }),
        };
        results.push(input.map(queue).err());
    }
    let mut calls = Vec::with_capacity(parts.len());
    for Part { disk, lane, inputs } in parts {
        let all = move || inputs.into_iter().map(|(at, it)| (at, work(it))).collect::<Vec<_>>();
        calls.push(match usage.cloned() {
            Some(usage) => disk.run(lane, move || usage.busy(all)),
            None => disk.run(lane, all),
        });
    }
    for call in calls {
        for (at, result) in call.await {
            results[at] = Some(result);
        }
    }
    results.into_iter().flatten().collect()
}
