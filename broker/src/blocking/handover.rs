//! Hands work on many partitions to the threads of their disks.

use std::mem::take;
use std::sync::Arc;

use alluvium_log_manager::{Disk, Lane};
use tokio::task::block_in_place;

use super::Usage;

/// With more inputs, the thread switches of a handover cost little.
const MAX_INPUTS_IN_PLACE: usize = 32;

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
///
/// For a small write to one idle disk, this thread leaves the runtime and runs the call itself.
/// A timeout cannot interrupt that call.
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
    let usage = usage.cloned();
    let run = move |inputs: Vec<(usize, I)>| {
        let all = || inputs.into_iter().map(|(at, it)| (at, work(it))).collect::<Vec<_>>();
        if let Some(usage) = &usage { usage.busy(all) } else { all() }
    };
    let mut finish = |part: Vec<(usize, T)>| {
        for (at, result) in part {
            results[at] = Some(result);
        }
    };
    if let [Part { disk, lane: lane @ (Lane::Append | Lane::Commit), inputs }] = &mut parts[..]
        && inputs.len() <= MAX_INPUTS_IN_PLACE
        && let Some(part) = disk.run_if_idle(*lane, || block_in_place(|| run(take(inputs))))
    {
        finish(part);
    } else {
        let start = |Part { disk, lane, inputs }| {
            let run = run.clone();
            disk.run(lane, move || run(inputs))
        };
        let calls: Vec<_> = parts.into_iter().map(start).collect();
        for call in calls {
            finish(call.await);
        }
    }
    results.into_iter().flatten().collect()
}
