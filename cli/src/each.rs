//! Iteration over partitions that continues after a failure.

use std::path::PathBuf;

use alluvium_log_manager::repair::Partition;

use crate::console::Console;
use crate::error::CliError;
use crate::live::{is_deleted, recheck};

/// Lists each partition and runs `work` on it. See [`each_of`] and [`recheck`].
pub(crate) fn each(
    paths: &[PathBuf],
    console: &mut Console,
    mut work: impl FnMut(&Partition, &mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    each_of(paths.iter().filter(|path| !is_deleted(path)), console, |path, console| {
        recheck(path, console, |console| work(&Partition::read(path)?, console))
    })
}

/// Runs `work` on every item. Returns the last failure and reports the earlier ones.
pub(crate) fn each_of<T>(
    items: impl IntoIterator<Item = T>,
    console: &mut Console,
    mut work: impl FnMut(T, &mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut failed = None;
    for item in items {
        match work(item, console) {
            Ok(()) => {}
            // The reader has closed the pipe.
            Err(error) if error.is_closed_pipe() => return Err(error),
            Err(error) => {
                if let Some(earlier) = failed.replace(error) {
                    console.failure(&earlier)?;
                }
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Runs `work` on listed partitions and reports all failures, so the caller can print a summary.
/// A running broker's partitions are listed again, and `work` may be repeated.
pub(crate) fn each_listed(
    partitions: &[Partition],
    console: &mut Console,
    mut work: impl FnMut(&Partition, &mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    for partition in partitions {
        let result = if partition.is_live {
            each(std::slice::from_ref(&partition.path), console, &mut work)
        } else {
            work(partition, console)
        };
        match result {
            Ok(()) => {}
            Err(error) if error.is_closed_pipe() => return Err(error),
            Err(error) => console.failure(&error)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use super::{Partition, each_listed};
    use crate::console::Console;
    use crate::error::CliError;

    #[test]
    fn work_continues_after_a_failed_partition() {
        let dir = tempfile::tempdir().unwrap();
        let listed: Vec<_> = [0, 1, 2].map(|_| Partition::read(dir.path()).unwrap()).into();
        let (mut console, mut calls) = (Console::default(), 0);
        let worked = each_listed(&listed, &mut console, |partition, _| {
            calls += 1;
            if calls < 3 {
                return Err(CliError::NotAPartition { path: partition.path.clone() });
            }
            Ok(())
        });
        assert!(worked.is_ok());
        assert_eq!(calls, 3);
        assert_eq!(format!("{:?}", console.exit_code()), format!("{:?}", ExitCode::from(2)));
    }
}
