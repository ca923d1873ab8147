//! Hands work on many partitions to the threads of their disks.

use std::sync::Arc;

use alluvium_log_manager::{Disk, DiskCall, Lane};

use super::Usage;

/// Collects inputs by disk. Each disk gets one call, which keeps the order of its inputs.
#[derive(Debug)]
pub(crate) struct DiskWork<I, T> {
    results: Vec<Option<T>>,
    parts: Vec<Part<I>>,
}

/// One disk's part of the work.
#[derive(Debug)]
struct Part<I> {
    disk: Disk,
    lane: Lane,
    inputs: Vec<I>,
    /// The position of each input among those of all disks.
    positions: Vec<usize>,
}

/// Work that its disks run concurrently. Dropping it withdraws the calls that have not started.
#[derive(Debug)]
pub(crate) struct Handover<T> {
    results: Vec<Option<T>>,
    /// Each call with the positions of its results.
    calls: Vec<(DiskCall<Vec<T>>, Vec<usize>)>,
}

impl<I, T> Default for DiskWork<I, T> {
    fn default() -> Self {
        Self { results: Vec::new(), parts: Vec::new() }
    }
}

impl<I: Send + 'static, T: Send + 'static> DiskWork<I, T> {
    /// Avoids the minimum capacity of a vector, which is a slow size for `malloc`.
    pub(crate) fn reserve(&mut self, inputs: usize) {
        self.results.reserve_exact(inputs);
    }

    /// Adds an input. A disk's call runs on [`Lane::Commit`] if any of its inputs needs that lane.
    pub(crate) fn add(&mut self, disk: &Disk, lane: Lane, input: I) {
        let found = self.parts.iter().position(|it| it.disk.id() == disk.id());
        let at = found.unwrap_or_else(|| {
            let disk = disk.clone();
            self.parts.push(Part { disk, lane, inputs: Vec::new(), positions: Vec::new() });
            self.parts.len() - 1
        });
        let part = &mut self.parts[at];
        part.lane = if lane == Lane::Commit { lane } else { part.lane };
        part.inputs.push(input);
        part.positions.push(self.results.len());
        self.results.push(None);
    }

    /// Adds a result that needs no work.
    pub(crate) fn add_result(&mut self, result: T) {
        self.results.push(Some(result));
    }

    /// Runs `work` on each input, and returns the results in order.
    pub(crate) async fn run(
        self,
        usage: Option<&Arc<Usage>>,
        work: impl Fn(I) -> T + Copy + Send + 'static,
    ) -> Vec<T> {
        let mut handover = self.start(usage, move |all| all.into_iter().map(work).collect());
        handover.wait().await;
        handover.into_results()
    }

    /// Queues `work` for the inputs of each disk. It must return one result per input.
    pub(crate) fn start(
        self,
        usage: Option<&Arc<Usage>>,
        work: impl FnOnce(Vec<I>) -> Vec<T> + Clone + Send + 'static,
    ) -> Handover<T> {
        let start = |Part { disk, lane, inputs, positions }| {
            let (usage, work) = (usage.cloned(), work.clone());
            let all = move || work(inputs);
            let run = move || if let Some(usage) = usage { usage.busy(all) } else { all() };
            (disk.run(lane, run), positions)
        };
        Handover { results: self.results, calls: self.parts.into_iter().map(start).collect() }
    }
}

impl<T> Handover<T> {
    /// Waits for every disk. This method is cancel safe.
    pub(crate) async fn wait(&mut self) {
        while let Some((call, positions)) = self.calls.last_mut() {
            for (result, at) in call.await.into_iter().zip(positions) {
                self.results[*at] = Some(result);
            }
            self.calls.pop();
        }
    }

    /// Returns the results in the order of the inputs, after [`Self::wait`].
    pub(crate) fn into_results(self) -> Vec<T> {
        self.results.into_iter().map(|it| it.expect("every call has ended")).collect()
    }
}
