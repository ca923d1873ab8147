//! Measures the partitions in a bucket.

use alluvium_log_manager::repair::Partition;
use alluvium_tiered::archive::{ArchiveError, ArchivedLog, Extent};

use super::measure::PartitionStat;
use super::{StatArgs, remeasure, show};
use crate::bucket::{Incarnations, open_log, report_damage, report_problems};
use crate::console::Console;
use crate::error::CliError;
use crate::progress::Progress;
use crate::spool::Spool;

pub(super) fn run(url: &str, args: &StatArgs, console: &mut Console) -> Result<(), CliError> {
    let (view, ids) = args.bucket.select(url, &args.topic, Incarnations::All, console)?;
    let mut total = PartitionStat { is_unread: args.quick, ..PartitionStat::default() };
    for id in &ids {
        let Some(mut log) = report_damage(open_log(&view, id, console), console)? else {
            total.damage += 1;
            continue;
        };
        let mut stat = PartitionStat {
            damage: report_problems(&mut log, console)?,
            log_start: log.offsets().start,
            log_end: log.offsets().end,
            open_txns: report_damage(log.open_transactions(), console)?.unwrap_or_default(),
            generation: log.generation(),
            is_unread: args.quick,
            ..PartitionStat::default()
        };
        let progress = Progress::new(log.size_bytes());
        for extent in log.extents() {
            let measured = measure(&log, extent, args.quick, &progress, console);
            match progress.suspend(|| report_damage(measured, console))? {
                Some(measured) => stat.merge(&measured),
                None => stat.damage += 1,
            }
        }
        progress.finish();
        show::partition(&log.url(), &stat, args, console);
        console.flush()?;
        total.merge(&stat);
    }
    if total.damage > 0 {
        console.mark_corrupt();
    }
    if args.json || ids.len() > 1 {
        show::total(ids.len(), &total, args, console);
    }
    Ok(())
}

fn measure(
    log: &ArchivedLog,
    extent: &Extent,
    is_quick: bool,
    progress: &Progress,
    console: &mut Console,
) -> Result<PartitionStat, CliError> {
    let manifest = log.bucket().manifest(&extent.segment.key).map_err(ArchiveError::from)?;
    let stat = if is_quick {
        let (log_bytes, latest) =
            (manifest.size_bytes().into(), Some(extent.segment.max_timestamp));
        progress.advance(log_bytes);
        PartitionStat { segments: 1, log_bytes, latest, ..PartitionStat::default() }
    } else {
        let spool = Spool::download(log, extent, console, &mut |bytes| progress.advance(bytes))?;
        spool.add_indexes(log, extent)?;
        remeasure(&Partition::read(&spool.dir)?, false, &Progress::new(0))?
    };
    Ok(PartitionStat { other_bytes: manifest.indexes_bytes(), ..stat })
}
