//! Runs compile-only tasks at low priority, on the CPU time that other CI stages leave idle.

use std::io::{self, Write};
use std::process::Output;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use anyhow::{Context, Result, ensure};
use xtask::workspace;

/// A queue of xtask subcommands that run one after another.
#[derive(Debug)]
pub(crate) struct Background(Receiver<io::Result<Output>>);

impl Background {
    /// Starts the tasks. Each is a subcommand with its arguments, separated by spaces.
    pub(crate) fn start(tasks: Vec<&'static str>) -> Result<Self> {
        let runner = std::env::current_exe()?;
        let (sender, outputs) = channel();
        thread::spawn(move || {
            tasks.iter().try_for_each(|task| {
                let mut nice = workspace::command("nice");
                nice.args(["-n", "19"]).arg(&runner);
                sender.send(nice.args(task.split(' ')).output())
            })
        });
        Ok(Self(outputs))
    }

    /// Waits for the next task, prints its output, and fails if the task did.
    pub(crate) fn finish_next(&self) -> Result<()> {
        let output = self.0.recv()?.context("cannot start the task")?;
        io::stdout().write_all(&output.stdout)?;
        io::stderr().write_all(&output.stderr)?;
        ensure!(output.status.success(), "{}", output.status);
        Ok(())
    }
}
