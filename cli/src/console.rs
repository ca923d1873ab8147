//! Buffered standard output, diagnostics on standard error, and the exit code.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fmt, fs};

use alluvium_log_manager::repair::{ScanStep, Scanner};
use alluvium_record_format::Corruption;
use alluvium_recovery::FileError;
use alluvium_segment::{EntryHead, Resync};
use anstream::{AutoStream, ColorChoice};
use anstyle::Style;

use crate::error::CliError;
use crate::terminal::escape;

/// The buffer size that triggers a write.
const SPILL_BYTES: usize = 64 * 1024;

/// When a failure to write standard output ends the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputErrors {
    Immediate,
    /// At [`Console::finish`], so that a closed pipe cannot interrupt a repair or a check.
    Deferred,
}

/// The output and exit status of a command.
#[derive(Debug, Default)]
pub(crate) struct Console {
    buffer: Vec<u8>,
    is_coloured: bool,
    /// Whether the output has used a [`style`](Self::style).
    has_styles: Cell<bool>,
    damaged: bool,
    failed: bool,
    /// Shared files whose errors were already reported.
    named: BTreeSet<PathBuf>,
    /// The first output error, while errors are deferred until [`finish`](Self::finish).
    held: Option<Result<(), CliError>>,
    /// Captured lines of standard error, each with the standard output that precedes it.
    captured: Option<Vec<(Vec<u8>, String)>>,
    /// The URLs that are printed instead of temporary copies.
    aliases: Vec<(PathBuf, String)>,
}

impl Console {
    /// Creates a console that uses colour if standard output is a terminal.
    pub(crate) fn new(errors: OutputErrors) -> Self {
        let choice = AutoStream::choice(&io::stdout());
        let held = (errors == OutputErrors::Deferred).then_some(Ok(()));
        Self { is_coloured: choice != ColorChoice::Never, held, ..Self::default() }
    }

    /// Returns a console that keeps its output until [`replay`](Self::replay).
    pub(crate) fn capture(&self) -> Self {
        let (is_coloured, named) = (self.is_coloured, self.named.clone());
        Self { is_coloured, named, captured: Some(Vec::new()), ..Self::default() }
    }

    /// Prints the output of a capturing console and adopts its exit status.
    pub(crate) fn replay(&mut self, other: Self) -> Result<(), CliError> {
        self.damaged |= other.damaged;
        self.failed |= other.failed;
        self.named = other.named;
        *self.has_styles.get_mut() |= other.has_styles.get();
        for (output, line) in other.captured.into_iter().flatten() {
            self.buffer.extend(output);
            self.report(format_args!("{line}"))?;
        }
        self.buffer.extend(other.buffer);
        self.spill()
    }

    /// Returns the captured standard error.
    pub(crate) fn diagnostics(&self) -> String {
        self.captured.iter().flatten().map(|(_, line)| line.as_str()).collect()
    }

    /// Returns whether the exit code is 2.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failed
    }

    /// Returns whether the exit code is nonzero.
    pub(crate) const fn has_problems(&self) -> bool {
        self.damaged || self.failed
    }

    /// Returns `style`, or the plain style if colour is off.
    pub(crate) fn style(&self, style: Style) -> Style {
        self.has_styles.set(self.is_coloured);
        if self.is_coloured { style } else { Style::new() }
    }

    /// Replaces the URLs that [`shown`](Self::shown) returns.
    pub(crate) fn set_aliases(&mut self, aliases: Vec<(PathBuf, String)>) {
        self.aliases = aliases;
    }

    /// Returns the URL that `path` is a temporary copy of.
    pub(crate) fn alias(&self, path: &Path) -> Option<String> {
        self.aliases.iter().find(|it| it.0 == path).map(|it| it.1.clone())
    }

    /// Returns the name under which `path` is printed.
    pub(crate) fn shown<'a>(&self, path: &'a Path) -> Cow<'a, str> {
        self.alias(path).map_or_else(|| path.to_string_lossy(), Cow::Owned)
    }

    /// Adds text to standard output.
    pub(crate) fn print(&mut self, text: fmt::Arguments<'_>) {
        // Writing to a `Vec` cannot fail.
        let _ = self.buffer.write_fmt(text);
    }

    /// Returns the output buffer, for appending.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Flushes the buffer if it is full. Call this about once per line.
    pub(crate) fn spill(&mut self) -> Result<(), CliError> {
        if self.buffer.len() < SPILL_BYTES { Ok(()) } else { self.flush() }
    }

    /// Like [`spill`](Self::spill), but keeps the end of the last line. The export of a killed
    /// command then ends in invalid JSON, and does not pass for a complete one.
    pub(crate) fn spill_mid_line(&mut self) -> Result<(), CliError> {
        if self.buffer.len() < SPILL_BYTES {
            return Ok(());
        }
        let end = self.buffer.split_off(self.buffer.len() - "}\n".len());
        self.flush().map(|()| self.buffer.extend(end))
    }

    /// Writes the buffer to standard output.
    pub(crate) fn flush(&mut self) -> Result<(), CliError> {
        if self.captured.is_some() {
            return Ok(());
        }
        let mut stdout = io::stdout().lock();
        if stdout.is_terminal() {
            self.buffer = escape(&self.buffer, self.has_styles.get());
        }
        let written = stdout.write_all(&self.buffer).and_then(|()| stdout.flush());
        self.buffer.clear();
        let written = written.map_err(|source| CliError::Output { source });
        match &mut self.held {
            None => written,
            Some(held) => {
                if held.is_ok() {
                    *held = written;
                }
                Ok(())
            }
        }
    }

    /// Flushes the buffer and returns any deferred error.
    pub(crate) fn finish(&mut self) -> Result<(), CliError> {
        self.flush()?;
        self.held.take().unwrap_or(Ok(()))
    }

    /// Reports corruption on standard error and sets exit code 1.
    pub(crate) fn damage(
        &mut self,
        path: &Path,
        byte: impl Into<Option<u64>>,
        what: impl fmt::Display,
    ) -> Result<(), CliError> {
        self.damaged = true;
        self.note(path, byte, what)
    }

    /// Reports a corrupt batch or index entry and sets exit code 1.
    pub(crate) fn corruption(
        &mut self,
        path: &Path,
        corruption: Corruption,
    ) -> Result<(), CliError> {
        self.damage(path, u64::from(corruption.position().get()), corruption.kind())
    }

    /// Reports the corruption in a scan step, if any. Returns `false` at the end of the file.
    pub(crate) fn scan_step(&mut self, path: &Path, step: ScanStep) -> Result<bool, CliError> {
        match step {
            ScanStep::Entry(_) => {}
            ScanStep::Corrupt { at, corruption, rest } => {
                let outcome = match rest {
                    Resync::Entry(next) => {
                        format!("{} bytes are skipped", u64::from(next.get()) - at)
                    }
                    Resync::Zeros => "only zeros follow".to_owned(),
                    _ => "no batch follows".to_owned(),
                };
                let byte = u64::from(corruption.position().get());
                self.damage(path, byte, format_args!("{}; {outcome}", corruption.kind()))?;
            }
            ScanStep::Tail { at, left, .. } => {
                let text = format_args!("the last {left} bytes are an incomplete batch");
                self.damage(path, at, text)?;
            }
            ScanStep::End => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the next entry's header, reporting any corruption before it.
    pub(crate) fn next_head(
        &mut self,
        path: &Path,
        walk: &mut Scanner,
    ) -> Result<Option<EntryHead>, CliError> {
        loop {
            match walk.step()? {
                ScanStep::Entry(head) => return Ok(Some(head)),
                step if self.scan_step(path, step)? => {}
                _ => return Ok(None),
            }
        }
    }

    /// Reports a corrupt or unreadable state file.
    pub(crate) fn file_error(&mut self, error: FileError) -> Result<(), CliError> {
        match error.damage() {
            Some(damage) => {
                let at = u64::from(damage.position().get());
                self.damage(error.path(), at, damage.kind())
            }
            None => self.failure(&CliError::File(error)),
        }
    }

    /// Like [`file_error`](Self::file_error), but reports each file only once.
    pub(crate) fn shared_file_error(&mut self, error: FileError) -> Result<(), CliError> {
        let path = fs::canonicalize(error.path()).unwrap_or_else(|_| error.path().to_path_buf());
        if self.named.insert(path) { self.file_error(error) } else { Ok(()) }
    }

    /// Sets exit code 1 without printing.
    pub(crate) fn mark_corrupt(&mut self) {
        self.damaged = true;
    }

    /// Resets the exit code, and returns it for [`raise_exit_code`](Self::raise_exit_code).
    pub(crate) fn take_exit_code(&mut self) -> u8 {
        let is_damaged = std::mem::take(&mut self.damaged);
        if std::mem::take(&mut self.failed) { 2 } else { is_damaged.into() }
    }

    /// Raises the exit code to at least `code` without printing.
    pub(crate) fn raise_exit_code(&mut self, code: u8) {
        self.damaged |= code == 1;
        self.failed |= code > 1;
    }

    /// Prints a note on standard error without affecting the exit code.
    pub(crate) fn note(
        &mut self,
        path: &Path,
        byte: impl Into<Option<u64>>,
        what: impl fmt::Display,
    ) -> Result<(), CliError> {
        let path = self.shown(path);
        match byte.into() {
            Some(byte) => self.report(format_args!("alluvium: {path}: byte {byte}: {what}")),
            None => self.report(format_args!("alluvium: {path}: {what}")),
        }
    }

    /// Warns that a dry run continues on assumptions where a real run would stop.
    pub(crate) fn estimate(&mut self, refusal: &CliError) -> Result<(), CliError> {
        self.report(format_args!("alluvium: estimate only, a real run would stop: {refusal}"))
    }

    /// Prints a line on standard error without a prefix.
    pub(crate) fn report(&mut self, line: fmt::Arguments<'_>) -> Result<(), CliError> {
        if let Some(captured) = &mut self.captured {
            captured.push((std::mem::take(&mut self.buffer), line.to_string()));
            return Ok(());
        }
        // The line can be about the output's failure.
        let flushed = self.flush();
        let mut line = format!("{line}\n").into_bytes();
        if io::stderr().is_terminal() {
            line = escape(&line, false);
        }
        // A failure to write to standard error cannot be reported.
        let _ = io::stderr().write_all(&line);
        flushed
    }

    /// Reports an error with its causes and sets exit code 2.
    pub(crate) fn failure(&mut self, error: &dyn Error) -> Result<(), CliError> {
        self.failed = true;
        self.report(format_args!("alluvium: {}", alluvium_log_manager::node::with_causes(error)))
    }

    /// Returns 2 after a failure, 1 after corruption, and 0 otherwise.
    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(if self.failed { 2 } else { u8::from(self.damaged) })
    }
}
