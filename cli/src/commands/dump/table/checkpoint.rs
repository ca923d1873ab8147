//! Prints offset checkpoints and leader epoch checkpoints as tables.

use std::path::Path;

use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, read_epochs};
use alluvium_segment::{Io, files};

use crate::console::Console;
use crate::error::CliError;

/// Prints the file if it is named like a checkpoint. Returns whether it is.
pub(super) fn dump(path: &Path, console: &mut Console) -> Result<bool, CliError> {
    let (io, dir) = (Io::new(), path.parent().unwrap_or(path));
    let kind = CheckpointKind::ALL.into_iter().find(|kind| path.ends_with(kind.file_name()));
    let ([left, right], rows): (_, Result<Vec<_>, _>) = if let Some(kind) = kind {
        let rows = OffsetCheckpoint::read(&io, kind, dir)
            .map(|file| file.iter().map(|(key, offset)| (key.to_string(), offset.get())).collect());
        (["partition", "offset"], rows)
    } else if path.ends_with(files::LEADER_EPOCHS) {
        let rows = read_epochs(&io, dir).map(|entries| {
            entries.iter().map(|it| (it.epoch.to_string(), it.start_offset.get())).collect()
        });
        (["leader epoch", "start offset"], rows)
    } else {
        return Ok(false);
    };
    match rows {
        Ok(rows) => {
            console.print(format_args!("{}\n{left:<32}  {right:>20}\n", path.display()));
            for (name, offset) in rows {
                console.print(format_args!("{name:<32}  {offset:>20}\n"));
            }
        }
        Err(error) => console.file_error(error)?,
    }
    Ok(true)
}
