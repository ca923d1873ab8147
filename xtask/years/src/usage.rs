//! Daily samples of the resources in use, and the bound on their growth.

use std::alloc::System;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::disk;
use crate::report::{Fault, Report};
use crate::year::DAYS;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const RESOURCES: [&str; 5] = ["disk bytes", "files", "heap bytes", "descriptors", "mappings"];

/// A steady leak makes the last month need almost eight times as much as the second.
const MAX_FACTOR: u64 = 2;

/// A smaller count is noise, because a restarted log opens and maps its files on demand.
const MIN_COUNT: u64 = 20;

/// The days of the second month and of the last.
const MONTHS: [Range<u16>; 2] = [30..60, DAYS - 30..DAYS];

type Sample = [u64; RESOURCES.len()];

pub struct Usage {
    /// The process's use before the year, which would hide a part of the growth.
    baseline: Sample,
    months: [Vec<Sample>; 2],
}

impl Usage {
    pub fn new(root: &Path) -> io::Result<Self> {
        // Allocate first, so that the samples belong to the baseline.
        let months = MONTHS.map(|days| Vec::with_capacity(days.len()));
        Ok(Self { baseline: measure(root)?, months })
    }

    pub fn sample(&mut self, day: u16, root: &Path) -> io::Result<()> {
        let Some(month) = MONTHS.iter().position(|it| it.contains(&day)) else { return Ok(()) };
        let now = measure(root)?;
        let sample = std::array::from_fn(|it| now[it].saturating_sub(self.baseline[it]));
        self.months[month].push(sample);
        Ok(())
    }

    /// Compares the last month with the second, and returns the figures.
    pub fn check(&self, report: &mut Report) -> String {
        let mut figures = Vec::new();
        for (resource, name) in RESOURCES.into_iter().enumerate() {
            let [second, last] = self.months.each_ref().map(|it| median(it, resource));
            if last > MAX_FACTOR * second.max(MIN_COUNT) {
                let detail = format!("{second} in the second month, {last} in the last");
                report.violation(Fault::Growth(name), None, detail);
            }
            figures.push(format!("{name} {second} to {last}"));
        }
        figures.join(", ")
    }
}

/// Returns the median, because a move or an outage changes a few days' samples.
fn median(samples: &[Sample], resource: usize) -> u64 {
    let mut values: Vec<_> = samples.iter().map(|it| it[resource]).collect();
    values.sort_unstable();
    values[values.len() / 2]
}

fn measure(root: &Path) -> io::Result<Sample> {
    let heap = HEAP.stats();
    let files = disk::files(root)?;
    let maps = fs::read_to_string("/proc/self/maps")?;
    Ok([
        files.iter().map(|it| it.1).sum(),
        files.len() as u64,
        (heap.bytes_allocated - heap.bytes_deallocated) as u64,
        fs::read_dir("/proc/self/fd")?.count() as u64,
        maps.matches(&*root.to_string_lossy()).count() as u64,
    ])
}
