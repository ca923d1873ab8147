//! The client suite: the checks that need only a bootstrap address.

use std::process::Command;
use std::{panic, thread};

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::Tally;

use super::install::{Installed, LISTED};
use super::{cases, groups, matrix, transactions};

/// The broker or cluster under test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    /// One `host:port`.
    pub(crate) bootstrap: &'a str,
    /// The prefix of all topics, groups and transactional IDs. Each run needs a new one.
    pub(crate) prefix: &'a str,
    /// Above 1, topics are created explicitly and metadata may take time to propagate.
    pub(crate) replication_factor: u16,
    /// Whether to commit and abort transactions.
    pub(crate) transactions: bool,
    /// Additional environment variables of the client programs.
    pub(crate) env: &'a [(&'a str, &'a str)],
}

/// Named results that a thread hands back for the [`Tally`].
pub(super) type Checks = Vec<(String, Result<()>)>;

/// Runs the codec matrix, the per-client cases and the group steps with all clients.
///
/// # Errors
///
/// Fails if a client cannot be installed. Failed checks are counted in `tally`.
pub(crate) fn run_suite(kafka: &Kafka, target: Target<'_>, tally: &mut Tally) -> Result<()> {
    let clients = Installed::all(kafka)?;
    let suite = Suite { clients: &clients, target };
    let mut groups = groups::all(suite);
    count(tally, suite.run(&mut groups));
    count(tally, groups::run(&mut groups, &[groups::COMMIT, groups::RESUME]));
    Ok(())
}

/// Has each named client consume in a group, run transactions and read them, all concurrently.
///
/// The caller creates the topic `PREFIXtransactions-CLIENT`, and so chooses its leader.
///
/// # Errors
///
/// Fails if a client cannot be installed, or with all checks that failed.
pub(crate) fn run_basics(kafka: &Kafka, targets: &[(&str, Target<'_>)]) -> Result<()> {
    let is_needed = |name| name == "franz-go" || targets.iter().any(|it| it.0 == name);
    let needed = LISTED.into_iter().filter(|it| is_needed(it.name));
    let clients = &needed.map(|it| Installed::new(kafka, it)).collect::<Result<Vec<_>>>()?;
    let checks = concurrently(targets, |&(name, target)| {
        let suite = Suite { clients, target };
        let result = suite.client(name).and_then(|client| {
            let mut group = groups::Group::new(suite, client);
            groups::subscribe(&mut group)?;
            groups::commit(&mut group)?;
            transactions::check(suite, client)
        });
        vec![(name.to_owned(), result)]
    });
    let failed = checks.into_iter().filter_map(|(name, it)| Some((name, it.err()?)));
    let failed: Vec<_> = failed.map(|(name, error)| format!("{name}: {error:#}")).collect();
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

/// The installed clients and their target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suite<'a> {
    pub(super) clients: &'a [Installed],
    pub(super) target: Target<'a>,
}

impl<'a> Suite<'a> {
    /// Runs the checks that precede a broker restart. Each group keeps one running member.
    pub(super) fn run(self, groups: &mut [groups::Group<'_>]) -> Checks {
        thread::scope(|scope| {
            let matrix = scope.spawn(|| matrix::run(self));
            let mut checks = cases::run(self);
            checks.extend(groups::run(groups, &groups::MEMBERSHIP));
            if self.target.transactions {
                checks.extend(transactions::run(self));
            }
            checks.extend(join(matrix));
            checks
        })
    }

    /// Returns the client with this name.
    pub(super) fn client(self, name: &str) -> Result<&'a Installed> {
        let found = self.clients.iter().find(|client| client.listed.name == name);
        found.with_context(|| format!("{name} is not installed"))
    }

    /// Returns the topic or group name that `client` uses for `purpose`.
    pub(super) fn name(self, purpose: &str, client: &Installed) -> String {
        format!("{}{purpose}-{}", self.target.prefix, client.listed.name)
    }

    /// Returns a command that runs `client` against the target.
    pub(super) fn command(self, client: &Installed, args: &[&str]) -> Command {
        let mut command = client.command(&[self.target.bootstrap]);
        command.args(args).env("REPLICATION_FACTOR", self.target.replication_factor.to_string());
        command.envs(self.target.env.iter().copied());
        command
    }

    /// Runs `client` and returns its output.
    pub(super) fn output(self, client: &Installed, args: &[&str]) -> Result<String> {
        let out = workspace::output(&mut self.command(client, args))?;
        Ok(String::from_utf8_lossy(&out).into_owned())
    }

    /// Runs a setup or inspection command. They use franz-go, which starts quickly.
    pub(super) fn driver(self, args: &[&str]) -> Result<String> {
        self.output(self.client("franz-go")?, args)
    }

    /// Creates replicated single-partition topics. Unreplicated topics are left to auto-creation.
    pub(super) fn prepare(self, topics: &[String]) -> Result<()> {
        if self.target.replication_factor > 1 {
            let mut args = vec!["create", "1"];
            args.extend(topics.iter().map(String::as_str));
            self.driver(&args)?;
        }
        Ok(())
    }
}

/// Runs `work` on one thread per item and returns the checks in item order.
pub(super) fn concurrently<T: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Checks + Sync,
) -> Checks {
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().flat_map(join).collect()
    })
}

/// Waits for a thread's checks and propagates its panic.
pub(super) fn join(thread: thread::ScopedJoinHandle<'_, Checks>) -> Checks {
    thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
}

/// Adds `checks` to `tally`.
pub(super) fn count(tally: &mut Tally, checks: Checks) {
    for (name, result) in checks {
        tally.check(&name, result);
    }
}

/// Returns the number of checks that passed.
pub(super) fn passed(checks: &[(String, Result<()>)]) -> usize {
    checks.iter().filter(|(_, result)| result.is_ok()).count()
}
