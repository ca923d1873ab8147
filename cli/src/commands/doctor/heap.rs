//! Compares the broker's Java heap with the memory that the page cache needs.

use std::fs;
use std::path::Path;

use crate::readable::Bytes;
use crate::values;

/// Describes a heap that takes more than half of the memory of the process `pid`.
pub(super) fn check(root: &Path, pid: &str) -> Option<String> {
    let text =
        |path: &str| Some(String::from_utf8_lossy(&fs::read(root.join(path)).ok()?).into_owned());
    let total = text("proc/meminfo")?
        .lines()
        .find_map(|it| values::size(it.strip_prefix("MemTotal:")?).ok())?;
    // A container's page cache counts against its own limit.
    let groups = text(&format!("proc/{pid}/cgroup")).unwrap_or_default();
    let mut memory = total;
    for (controllers, group) in
        groups.lines().filter_map(|it| it.split_once(':')?.1.split_once(':'))
    {
        let file = if controllers.is_empty() { "memory.max" } else { "memory.limit_in_bytes" };
        let limits = Path::new(group).ancestors().filter_map(|it| {
            text(&format!("sys/fs/cgroup/{controllers}{}/{file}", it.display()))?
                .trim()
                .parse()
                .ok()
        });
        memory = limits.fold(memory, u64::min);
    }
    let environment = text(&format!("proc/{pid}/environ")).unwrap_or_default();
    let variables = environment.split('\0').filter_map(|it| it.split_once('='));
    let options = variables.filter(|it| ["JAVA_TOOL_OPTIONS", "KAFKA_HEAP_OPTS"].contains(&it.0));
    let line = text(&format!("proc/{pid}/cmdline"))?;
    let words: Vec<_> =
        options.flat_map(|it| it.1.split_whitespace()).chain(line.split('\0')).collect();
    let last = |prefix| words.iter().rev().find_map(|it| it.strip_prefix(prefix));
    let heap = match last("-Xmx").or_else(|| last("-XX:MaxHeapSize=")) {
        Some(size) => values::size(size).ok()?,
        None => (memory / 100)
            .saturating_mul(last("-XX:MaxRAMPercentage=")?.split('.').next()?.parse().ok()?),
    };
    (heap > memory / 2)
        .then(|| format!("the heap may grow to {} of {} of memory", Bytes(heap), Bytes(memory)))
}
