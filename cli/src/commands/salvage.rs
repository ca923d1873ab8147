//! `alluvium salvage`: copies the valid batches of a corrupt partition.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{Node, PartitionPath};
use alluvium_log_manager::repair::install::{Incoming, Installer, Locking};
use alluvium_log_manager::repair::{Loss, Partition, Salvage, SalvageEvent, SalvageSummary};
use alluvium_record_format::LeaderEpoch;
use alluvium_segment::PartitionDirName;
use alluvium_segment::files::STORE_STATE_TOPIC;
use alluvium_segment::ownership::parent;
use alluvium_store::StoreState;
use clap::Args;
use serde_json::json;

use crate::console::Console;
use crate::data_dir::{hold, log_dir_of, lost_tail, must_be_partition};
use crate::error::CliError;
use crate::open_files::refuse_if_open;
use crate::readable::Count;
use crate::session::listed_path;
use crate::settings::{TopicArgs, log_config};
use crate::{installed, store_state};

/// Copy the valid batches of a corrupt partition into a new partition
///
/// Reads the segments and the quarantine files that continue them, and lists everything that it
/// cannot copy. Offsets are preserved, so lost batches leave gaps, as compaction does. Corrects
/// leader epochs that contradict the neighbouring batches, and rebuilds indexes and producer state.
///
/// With --replace, the copy takes the place of DIR, which is renamed and kept. Otherwise DIR is not
/// modified. The broker must be stopped. The command takes the broker's lock, which leaves an empty
/// `.lock` file in the log directory.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct SalvageArgs {
    /// Partition directory to read
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// New partition directory, such as /mnt/rescue/orders-0; must not exist
    #[arg(value_name = "OUT", required_unless_present = "replace")]
    out: Option<PathBuf>,

    /// Replace OUT, or else DIR, and keep the old partition as a stray directory
    #[arg(long)]
    replace: bool,

    /// Copy only the batches in quarantine files, not those in the segments
    #[arg(long)]
    quarantine_only: bool,

    /// Print JSON Lines
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium salvage /var/lib/kafka/data/orders-0 --replace
  alluvium salvage /var/lib/kafka/data/orders-0 /mnt/rescue/orders-0

Exit codes:
  0  everything was copied
  1  data was lost, skipped or corrected
  2  usage or I/O error, log directory in use, or operation refused";

/// Runs the command.
pub(crate) fn run(args: &SalvageArgs, console: &mut Console) -> Result<(), CliError> {
    must_be_partition(&args.dir)?;
    let dir = listed_path(&args.dir, &args.topic)?;
    let out = args.out.as_ref().unwrap_or(&dir);
    let name = out.file_name().and_then(|name| PartitionDirName::parse(name.to_str()?));
    let Some(name) = name else {
        let reason = "OUT is not a partition directory name; use TOPIC-PARTITION outside the log \
                      directory, such as /mnt/rescue/orders-0";
        return Err(CliError::Unsupported { path: out.clone(), reason: reason.to_owned() });
    };
    if out.exists() && !args.replace {
        return Err(CliError::io("create", out)(std::io::ErrorKind::AlreadyExists.into()));
    }
    refuse_if_open(&dir)?;
    let (source, target) = (log_dir_of(&dir)?, parent(out));
    // Fails before OUT's directory is created. The installer may need this lock itself.
    drop(hold(&source)?);
    let node = args.topic.open_checked(&dir, console)?;
    // The flags describe the source's node.
    let real = fs::canonicalize(target).ok();
    let is_same_node = node.log_dirs().iter().any(|it| fs::canonicalize(it.path()).ok() == real);
    let options = if is_same_node { args.topic.options()? } else { Node::options() };
    let is_state_log = &*name.topic == STORE_STATE_TOPIC;
    let locking = if is_state_log { Locking::Always } else { Locking::IfLogDir };
    let installer = Installer::open(target, options, locking)?;
    let _held = if installer.lock_of(&source).is_some() { None } else { hold(&source)? };
    let partition = Partition::read(&dir)?;
    let config = log_config(&args.topic.open_checked(&dir, console)?, &partition);
    let salvage = Salvage::plan(&partition, args.quarantine_only)?;
    for path in salvage.skipped() {
        let text = "skipped: the log has moved past these offsets; extract them separately with \
                    --quarantine-only";
        console.damage(path, None, text)?;
    }
    if let Some(text) = lost_tail(&partition, partition.end_offset()?) {
        console.note(&dir, None, text)?;
    }
    let mut incoming = Incoming::new("", 0);
    incoming.is_spare = partition.location.name() != Some(&name);
    (incoming.name, incoming.replace) = (name, args.replace);
    incoming.log_dir = Some(target.into());
    // The console defers output errors until the command ends.
    let mut listener = |event: SalvageEvent<'_>| drop(show(event, args.json, console));
    let (SalvageSummary { kept, losses, corrected, end, .. }, plan) =
        salvage.install(&installer, incoming, config, &mut listener)?;
    if is_state_log && losses > 0 {
        mark_lost_state(&installer, &plan.path, console)?;
    }
    installed::note(&plan, console)?;
    installed::align_commits(&installer, &[plan], &BTreeMap::new(), console)?;
    if args.json {
        let summary =
            json!({ "kept_batches": kept, "lost": losses, "mended": corrected, "end": end.get() });
        console.print(format_args!("{}\n", json!({ "summary": summary })));
    } else {
        let (out, kept, lost) = (out.display(), Count(kept, "batch"), Count(losses, "loss"));
        let corrected =
            if corrected > 0 { format!(", {corrected} corrected") } else { String::new() };
        console.print(format_args!("{out}: {kept} up to offset {end}, {lost}{corrected}\n"));
    }
    Ok(())
}

/// Keeps a store from trusting the remaining positions and limits of a salvaged state log.
fn mark_lost_state(
    installer: &Installer,
    path: &Path,
    console: &mut Console,
) -> Result<(), CliError> {
    if store_state::ask(&PartitionPath::resolve(path)?, |it| Ok(it.is_state_log()))? != Some(true) {
        return Ok(());
    }
    store_state::append(installer, &[StoreState::loss_marker()])?;
    console.note(path, None, "check all consumers and limits; see `Store::accept_lost_state`")
}

fn show(event: SalvageEvent<'_>, is_json: bool, console: &mut Console) -> Result<(), CliError> {
    let (object, text) = match event {
        SalvageEvent::Lost(path, Loss { bytes: (start, end), offsets, reason, .. }) => {
            let path = path.display().to_string();
            let object = json!({
                "lost": path, "byte": start, "bytes": end - start,
                "first_offset": offsets.map(|(first, _)| first.get()),
                "last_offset": offsets.map(|(_, last)| last.get()), "reason": reason,
            });
            let offsets = offsets.map(|(first, last)| format!(", offsets {first} to {last}"));
            let offsets = offsets.unwrap_or_default();
            (object, format!("lost: {path}, bytes {start} to {end}{offsets}: {reason}"))
        }
        SalvageEvent::EpochCorrected(path, head, epoch) => {
            let (path, byte) = (path.display().to_string(), head.position.get());
            let (first, last) = (head.base_offset.get(), head.last_offset.get());
            let found = head.header.map_or(-1, |header| header.leader_epoch_raw());
            let written = epoch.map_or(-1, LeaderEpoch::get);
            let object = json!({
                "mended": path, "byte": byte, "first_offset": first, "last_offset": last,
                "leader_epoch": found, "written_leader_epoch": written,
            });
            let change = format!("leader epoch {found} becomes {written}");
            (object, format!("corrected: {path}, byte {byte}, offsets {first} to {last}: {change}"))
        }
        SalvageEvent::Missing(missing) => {
            let (first, last) = (missing.offsets.start.get(), missing.offsets.end.get() - 1);
            let (name, reason) = (&missing.partition, "no segment has these offsets");
            let object = json!({
                "lost": name, "byte": 0, "bytes": 0,
                "first_offset": first, "last_offset": last, "reason": reason,
            });
            (object, format!("lost: {name}, offsets {first} to {last}: {reason}"))
        }
        SalvageEvent::AbortRebuilt(txn) => {
            let (producer, first, last) =
                (txn.producer_id.get(), txn.first_offset.get(), txn.last_offset.get());
            let object = json!({ "aborted": producer, "first_offset": first, "last_offset": last });
            (object, format!("rebuilt: the abort marker of producer {producer} at offset {last}"))
        }
        SalvageEvent::StateFile(error) => return console.file_error(error),
        _ => return Ok(()),
    };
    console.mark_corrupt();
    console.print(format_args!("{}\n", if is_json { object.to_string() } else { text }));
    console.spill()
}
