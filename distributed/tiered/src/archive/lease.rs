//! Gives a backup location one node and one writer: `docs/format/backup.md#lease`.
//!
//! Every change of the lease creates the object with the next number, so it needs no replacement
//! or deletion, which a retention policy would refuse.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{fs, thread};

use alluvium_log_manager::{Clock, Node, SystemClock};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::generation::{encode_lines, read_lines};
use super::listing::numbered;
use super::{ArchiveError, BackupRun, Result};
use crate::{Bucket, TieredError};

const DIR: &str = "alluvium-lease";

/// The exclusive right to write backups to a bucket. A thread renews it until it is dropped.
///
/// If the process is paused and another one takes over, the backup functions fail on this
/// [`Bucket`] and its clones, instead of committing or deleting anything.
#[derive(Debug)]
pub struct Lease {
    holder: Arc<Holder>,
    renewer: Option<(mpsc::Sender<()>, thread::JoinHandle<()>)>,
}

#[derive(Debug)]
pub(crate) struct Holder {
    bucket: Bucket,
    duration: Duration,
    header: Value,
    term: Mutex<Term>,
}

/// The newest lease object, and when its upload began.
#[derive(Debug)]
struct Term {
    number: u32,
    since: Instant,
    /// Unlike `since`, this clock also runs while the machine is suspended.
    since_ms: i64,
}

impl Term {
    fn begin(number: u32) -> Self {
        Self { number, since: Instant::now(), since_ms: SystemClock.now().get() }
    }

    fn age(&self) -> Duration {
        let wall = Duration::from_millis(SystemClock.now().get().abs_diff(self.since_ms));
        self.since.elapsed().max(wall)
    }
}

impl Lease {
    /// Takes the lease for `node`. It expires `duration` after its last renewal, or as soon as a
    /// process on the same host finds that this one has ended.
    ///
    /// Fails if another backup holds the lease, and like [`check_owner`](Self::check_owner).
    pub fn acquire(
        bucket: &Bucket,
        node: &Node,
        duration: Duration,
        allows_other_cluster: bool,
    ) -> Result<Self> {
        let (number, last) = newest(bucket)?;
        compare_owner(bucket, &last, node, allows_other_cluster)?;
        let left_ms = last["expires"].as_i64().unwrap_or(0).saturating_sub(SystemClock.now().get());
        if left_ms > 0 && !has_ended(&last) {
            let (pid, host, seconds) = (&last["pid"], &last["host"], left_ms / 1000 + 1);
            let reason = format!(
                "another backup is running as process {pid} on {host}; if it was killed, its lease \
                 expires in {seconds} s"
            );
            return Err(ArchiveError::refused(bucket.url_of(&key(number)), reason));
        }
        let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let pid = std::process::id();
        let header = json!({
            "version": 1, "node_id": node.node_id(), "cluster_id": cluster_id(node),
            "writer": uuid::Uuid::new_v4().to_string(), "host": host.trim(), "pid": pid,
            "pid_namespace": pid_namespace(), "pid_started": start_time(pid.into()),
        });
        let (duration, term) = (duration.max(Duration::from_secs(1)), Term::begin(number).into());
        let holder = Arc::new(Holder { bucket: bucket.clone(), duration, header, term });
        holder.extend(duration)?;
        bucket.set_lease(&holder);
        let ((stop, stopped), shared) = (mpsc::channel(), Arc::clone(&holder));
        let renewer = thread::Builder::new().name("backup-lease".into()).spawn(move || {
            while stopped.recv_timeout(duration / 5) == Err(mpsc::RecvTimeoutError::Timeout) {
                // The next write reports a lease that could not be renewed in time.
                drop(shared.extend(duration));
            }
        });
        let mut lease = Self { holder, renewer: None };
        lease.renewer = Some((stop, renewer.map_err(TieredError::io("renew", DIR.as_ref()))?));
        Ok(lease)
    }

    /// Fails if the bucket has the backups of another node. Writes nothing.
    ///
    /// With `allows_other_cluster`, only a different node ID fails.
    pub fn check_owner(bucket: &Bucket, node: &Node, allows_other_cluster: bool) -> Result<()> {
        compare_owner(bucket, &newest(bucket)?.1, node, allows_other_cluster)
    }

    /// Fails if another writer has taken the lease. This asks the bucket, and relies on no clock.
    pub fn confirm(&self) -> Result<()> {
        Ok(self.holder.check_newest(self.holder.term.lock().number).map(drop)?)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some((stop, renewer)) = self.renewer.take() {
            drop(stop);
            drop(renewer.join());
        }
        // A lease that cannot be released expires.
        drop(self.holder.extend(Duration::ZERO));
    }
}

impl Holder {
    /// Fails unless half of the lease is left, which covers one request and the clocks' skew.
    pub(crate) fn check(&self) -> crate::Result<()> {
        let is_fresh = self.term.lock().age() < self.duration / 2;
        if is_fresh { Ok(()) } else { self.extend(self.duration) }
    }

    fn extend(&self, duration: Duration) -> crate::Result<()> {
        let mut term = self.term.lock();
        self.check_newest(term.number)?;
        let (next, mut header) = (Term::begin(term.number.saturating_add(1)), self.header.clone());
        let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        header["expires"] =
            if millis == 0 { 0 } else { next.since_ms.saturating_add(millis) }.into();
        let text = encode_lines([header].into_iter());
        if let Err(error) = self.bucket.create_object(&key(next.number), text) {
            return self.check_newest(term.number).and(Err(error));
        }
        term.number = next.number;
        // A successor may have deleted the object of this number before it was created again.
        let numbers = self.check_newest(next.number)?;
        *term = next;
        // A retention policy refuses these, and they do no harm.
        let mut older = numbers.into_iter().filter(|it| *it < term.number);
        drop(older.try_for_each(|it| self.bucket.delete_object(&key(it))));
        Ok(())
    }

    /// Returns the numbers of the lease objects, if `number` is the highest.
    fn check_newest(&self, number: u32) -> crate::Result<Vec<u32>> {
        let numbers = numbered(&self.bucket, DIR, key)?;
        let is_newest = numbers.last().copied().unwrap_or(0) == number;
        is_newest
            .then_some(numbers)
            .ok_or(TieredError::LeaseLost { bucket: self.bucket.to_string() })
    }
}

fn key(number: u32) -> String {
    format!("{DIR}/{number:010}.lease")
}

/// Returns the number and content of the newest lease object, or 0 and null.
fn newest(bucket: &Bucket) -> Result<(u32, Value)> {
    let Some(number) = numbered(bucket, DIR, key)?.pop() else { return Ok((0, Value::Null)) };
    match read_lines(bucket, &key(number), |header, _| Ok(header.clone())) {
        // A holder that is still running notices the next number.
        Err(error) if error.damaged().is_some() => Ok((number, Value::Null)),
        read => Ok((number, read?)),
    }
}

fn cluster_id(node: &Node) -> Option<String> {
    node.log_dirs().iter().find_map(|dir| dir.identity()?.cluster_id)
}

fn compare_owner(bucket: &Bucket, lease: &Value, node: &Node, is_lenient: bool) -> Result<()> {
    let mut owner = lease.clone();
    if owner.is_null() {
        // Earlier releases wrote no lease.
        let mut ids = BackupRun::ids(bucket)?.into_iter().rev();
        let is_usable = |it: &Result<_>| it.as_ref().err().is_none_or(|it| it.damaged().is_none());
        let run = ids.find_map(|id| Some(BackupRun::read(bucket, id)).filter(is_usable));
        let Some(run) = run.transpose()? else { return Ok(()) };
        owner = json!({ "node_id": run.node_id, "cluster_id": run.cluster_id });
    }
    let (theirs, ours) = (owner["node_id"].as_i64(), node.node_id().map(i64::from));
    let is_foreign =
        owner["cluster_id"].as_str().zip(cluster_id(node)).is_some_and(|it| it.0 != it.1);
    let reason = match (theirs, ours) {
        (Some(theirs), Some(ours)) if theirs != ours => {
            format!("it has the backups of node {theirs}, not {ours}; give each node its own URL")
        }
        _ if !is_lenient && (is_foreign || theirs != ours) => {
            "it has the backups of another cluster or store; back up to a new URL, or pass \
             --accept-loss"
                .into()
        }
        _ => return Ok(()),
    };
    Err(ArchiveError::refused(bucket, reason))
}

/// Identifies the processes that `/proc` shows, unless it hides those of other users.
fn pid_namespace() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{} {} {}", boot.trim(), namespace.display(), start_time(1)?))
}

/// Returns the start time of a running process. Source: `proc_pid_stat(5)`.
fn start_time(pid: u64) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.nth(18).map(Into::into)
}

fn has_ended(lease: &Value) -> bool {
    pid_namespace().is_some_and(|it| lease["pid_namespace"] == it)
        && lease["pid"].as_u64().and_then(start_time).as_deref() != lease["pid_started"].as_str()
}
