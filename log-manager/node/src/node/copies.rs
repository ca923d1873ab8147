//! Reports whether a log is replicated or the only copy: `docs/reference/node.md#copies`.

use alluvium_recovery::{Copies, FileError};

use super::PartitionPath;

impl PartitionPath {
    /// Returns whether the log is replicated or the only copy, or `None` if its files allow both.
    ///
    /// In that case, a tool must not truncate valid records without asking.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a file cannot be examined.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_node::PartitionPath;
    /// use alluvium_recovery::{Copies, Io};
    ///
    /// let disk = tempfile::tempdir()?;
    /// Copies::Sole.record(&Io::new(), disk.path())?;
    /// let partition = PartitionPath::resolve(&disk.path().join("orders-0"))?;
    /// assert_eq!(partition.copies()?, Some(Copies::Sole));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn copies(&self) -> Result<Option<Copies>, FileError> {
        Copies::of_partition(self.path())
    }
}
