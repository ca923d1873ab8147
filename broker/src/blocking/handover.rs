//! Hands work on many partitions to the threads of their disks.

use std::sync::Arc;

use alluvium_log_manager::tasks::{Disk, Lane};

use super::Usage;

/// One disk's part of the work.
struct Part<I> {
    disk: Disk,
    lane: Lane,
    inputs: Vec<I>,
    /// The position of each input among those of all disks.
    positions: Vec<usize>,
}

/// Runs `work` on the inputs of each disk, and returns one result per input, in order. An `Err`
/// already has its result.
///
/// The disks work concurrently. A call runs on [`Lane::Commit`] if any of its inputs needs that.
pub(crate) async fn by_disk<I: Send + 'static, T: Send + 'static>(
    inputs: Vec<Result<(Disk, Lane, I), T>>,
    usage: Option<&Arc<Usage>>,
    work: impl FnOnce(Vec<I>) -> Vec<T> + Clone + Send + 'static,
) -> Vec<T> {
    let (mut results, mut parts) = (Vec::with_capacity(inputs.len()), Vec::<Part<I>>::new());
    for (at, input) in inputs.into_iter().enumerate() {
        let queue = |(disk, lane, input): (Disk, _, _)| {
            let Some(part) = parts.iter_mut().find(|it| it.disk.id() == disk.id()) else {
                return parts.push(Part { disk, lane, inputs: vec![input], positions: vec![at] });
            };
            part.lane = if lane == Lane::Commit { lane } else { part.lane };
            part.inputs.push(input);
            part.positions.push(at);
        };
        results.push(input.map(queue).err());
    }
    let start = |Part { disk, lane, inputs, positions }| {
        let (usage, work) = (usage.cloned(), work.clone());
        let all = move || work(inputs);
        let run = move || if let Some(usage) = usage { usage.busy(all) } else { all() };
        (disk.run(lane, run), positions)
    };
    for (call, positions) in parts.into_iter().map(start).collect::<Vec<_>>() {
        for (result, at) in call.await.into_iter().zip(positions) {
            results[at] = Some(result);
        }
    }
    results.into_iter().map(|it| it.expect("the work returns a result per input")).collect()
}
