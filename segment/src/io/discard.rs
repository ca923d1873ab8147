//! Deletes a file whose content must not return.

use std::io;
use std::path::Path;

use super::Io;

impl Io {
    /// Empties, syncs and deletes a file, if it exists. If its name returns after a power failure,
    /// it has no content.
    ///
    /// # Errors
    ///
    /// Returns the error of the step that failed.
    pub fn discard(&self, path: &Path) -> io::Result<()> {
        if matches!(path.try_exists(), Ok(false)) {
            return Ok(());
        }
        let file = match self.open(path, true) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        self.set_len(&file, &|| path.into(), 0)?;
        self.sync(&file, &|| path.into())?;
        self.remove(path)
    }
}
