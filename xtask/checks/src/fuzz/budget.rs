//! Divides a time budget among the fuzz targets.

use std::cmp::Reverse;
use std::time::Duration;

/// Returns each target's duration, so that `workers` concurrent fuzzers finish in about `budget`.
///
/// The longest targets come first, so the short ones fill the gaps at the end.
pub(super) fn divide(targets: &[String], budget: Duration, workers: u32) -> Vec<(&str, Duration)> {
    let total: u32 = targets.iter().map(|it| weight(it)).sum();
    // One target uses one core, so it cannot run for longer than the budget.
    let share = |target: &str| (budget * workers * weight(target) / total).min(budget);
    let mut shares: Vec<_> = targets.iter().map(|it| (it.as_str(), share(it))).collect();
    shares.sort_by_key(|it| Reverse(it.1));
    shares
}

/// Returns a target's relative share of the time.
fn weight(target: &str) -> u32 {
    match target {
        // These reach the most code, and each input creates files.
        "log" => 14,
        "loader" => 8,
        "index_rebuild" | "key_index" => 3,
        // These parse nested or compressed data.
        "batch" | "builder" | "internal_records" | "journal" | "legacy" | "reader_writer"
        | "records_gzip" | "records_lz4" | "records_snappy" | "records_zstd"
        | "security_config" => 2,
        // The parsers of flat formats have few paths.
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: Duration = Duration::from_mins(30);

    #[test]
    fn two_workers_finish_every_target_within_the_budget() {
        let targets = super::super::targets().unwrap();
        let shares = divide(&targets, BUDGET, 2);
        assert_eq!((shares.len(), shares[0].0), (targets.len(), "log"));
        let mut busy = [Duration::ZERO; 2];
        for (target, time) in shares {
            assert!(time >= Duration::from_secs(30), "{target} gets {time:?}");
            *busy.iter_mut().min().unwrap() += time;
        }
        assert!(busy.iter().all(|it| it.abs_diff(BUDGET) < BUDGET / 20), "{busy:?}");
    }

    #[test]
    fn a_single_target_gets_the_budget() {
        assert_eq!(divide(&["sasl".into()], BUDGET, 8), [("sasl", BUDGET)]);
    }
}
