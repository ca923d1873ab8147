//! Gives a backup location one node and one writer: `docs/format/backup.md#lease`.
//!
//! Every change of the lease creates the object with the next number, so it needs no replacement
//! or deletion, which a retention policy would refuse.
//!
//! Some storage lets two writers create the same object. A new writer therefore first stores a
//! claim under a name of its own, and then lists the claims. Of two writers, one sees the other.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{fs, thread};

use alluvium_log_manager::repair::rechecks;
use alluvium_log_manager::{Clock, Node, SystemClock};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::generation::{encode_lines, read_lines};
use super::identity::cluster_id;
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
    /// The key of this writer's claim.
    claim: String,
    /// The number that it has claimed.
    first: u32,
    /// `None` while another writer has the lease.
    term: Mutex<Option<Term>>,
}

/// The time at which the upload of a lease object began.
#[derive(Debug)]
struct Term {
    since: Instant,
    /// Unlike `since`, this clock also runs while the machine is suspended.
    since_ms: i64,
}

impl Term {
    fn begin() -> Self {
        Self { since: Instant::now(), since_ms: SystemClock.now().get() }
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
        if is_running(&last) {
            return Err(busy(bucket, &key(number), &last));
        }
        let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let (pid, writer) = (std::process::id(), uuid::Uuid::new_v4().to_string());
        let header = json!({
            "version": 1, "node_id": node.node_id(), "cluster_id": cluster_id(node),
            "writer": writer, "host": host.trim(), "pid": pid,
            "pid_namespace": pid_namespace(), "pid_started": start_time(pid.into()),
        });
        let (duration, first) = (duration.max(Duration::from_secs(1)), number.saturating_add(1));
        let (claim, term) = (format!("{DIR}/{first:010}.{writer}.claim"), Mutex::default());
        let holder =
            Arc::new(Holder { bucket: bucket.clone(), duration, header, claim, first, term });
        // A claim that cannot be deleted expires.
        holder.take().inspect_err(|_| drop(bucket.delete_object(&holder.claim)))?;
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
        let _no_renewal = self.holder.term.lock();
        Ok(self.holder.held().map(drop)?)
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
        let is_fresh = self.term.lock().as_ref().is_some_and(|it| it.age() < self.duration / 2);
        if is_fresh { Ok(()) } else { self.extend(self.duration) }
    }

    /// Claims the next number, and creates its lease object.
    fn take(&self) -> Result<()> {
        let claimed = self.write(&self.claim, self.duration)?;
        self.await_rivals()?;
        // The renewal reads the object back, and so finds a writer that has won without a claim.
        if let Err(error) = self.write(&key(self.first), self.duration)
            && Objects::list(&self.bucket)?.newest() < self.first
        {
            return Err(error.into());
        }
        // After a long pause, a rival may have taken this claim for expired.
        if claimed.age() >= self.duration / 2
            && Objects::list(&self.bucket)?.claims(self.first).any(|it| *it != self.claim)
        {
            return Err(self.lost().into());
        }
        Ok(self.extend(self.duration)?)
    }

    /// Returns once no other writer claims the number. The writer with the higher ID gives way.
    fn await_rivals(&self) -> Result<()> {
        let mut pauses = rechecks();
        loop {
            let (objects, mut rivals) = (Objects::list(&self.bucket)?, Vec::new());
            for claim in objects.claims(self.first).filter(|it| **it != self.claim) {
                rivals.extend(
                    Some((claim, read(&self.bucket, claim)?)).filter(|it| is_running(&it.1)),
                );
            }
            // A rival whose claim has just ended may have used it.
            if Objects::list(&self.bucket)?.newest() >= self.first {
                return Err(self.lost().into());
            }
            let refusal = match rivals.first() {
                Some((key, rival)) if **key < self.claim => {
                    return Err(busy(&self.bucket, key, rival));
                }
                Some((key, rival)) => busy(&self.bucket, key, rival),
                None if objects.claims(self.first).any(|it| *it == self.claim) => return Ok(()),
                None => {
                    let reason = "its listing omits a new object, so a lease cannot be exclusive; \
                                  use storage with consistent listings";
                    return Err(ArchiveError::refused(&self.bucket, reason));
                }
            };
            pauses.next().ok_or(refusal)?;
        }
    }

    fn extend(&self, duration: Duration) -> crate::Result<()> {
        let mut term = self.term.lock();
        let renewed = self.renew(duration);
        term.take_if(|_| matches!(renewed, Err(TieredError::LeaseLost { .. })));
        *term = Some(renewed?);
        Ok(())
    }

    fn renew(&self, duration: Duration) -> crate::Result<Term> {
        let number = self.held()?.newest().saturating_add(1);
        let written = self.write(&key(number), duration);
        // The next writer may follow a release at once.
        let objects = if duration.is_zero() { Objects::list(&self.bucket)? } else { self.held()? };
        let term = written?;
        // A retention policy refuses these, and they do no harm.
        let mut older = objects.0.iter().filter(|it| it.0 < number);
        drop(older.try_for_each(|it| self.bucket.delete_object(&it.1)));
        Ok(term)
    }

    /// Creates a lease object or a claim that expires after `duration`.
    fn write(&self, key: &str, duration: Duration) -> crate::Result<Term> {
        let (term, mut header) = (Term::begin(), self.header.clone());
        let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        header["expires"] =
            if millis == 0 { 0 } else { term.since_ms.saturating_add(millis) }.into();
        self.bucket.create_object(key, encode_lines([header].into_iter())).map(|()| term)
    }

    /// Lists the objects, and fails unless the newest lease object is this writer's.
    fn held(&self) -> crate::Result<Objects> {
        let objects = Objects::list(&self.bucket)?;
        let number = objects.newest();
        // A late renewal may have replaced the object of a writer that has claimed its number.
        let is_contested = number != self.first && objects.claims(number).next().is_some();
        let is_own = read(&self.bucket, &key(number))?["writer"] == self.header["writer"];
        if is_own && !is_contested { Ok(objects) } else { Err(self.lost()) }
    }

    fn lost(&self) -> TieredError {
        TieredError::LeaseLost { bucket: self.bucket.to_string() }
    }
}

/// The number and key of each lease object and claim.
struct Objects(BTreeSet<(u32, String)>);

impl Objects {
    fn list(bucket: &Bucket) -> crate::Result<Self> {
        let mut found = BTreeSet::new();
        bucket.list(DIR, |key, _| {
            let number = key.split(['/', '.']).nth(1).and_then(|it| it.parse().ok());
            found.extend(number.map(|it| (it, key.to_owned())));
            Ok(())
        })?;
        Ok(Self(found))
    }

    /// Returns the number of the newest lease object, or 0.
    fn newest(&self) -> u32 {
        self.0.iter().rfind(|it| it.1 == key(it.0)).map_or(0, |it| it.0)
    }

    fn claims(&self, number: u32) -> impl Iterator<Item = &String> {
        let keys = self.0.iter().filter(move |it| it.0 == number).map(|it| &it.1);
        keys.filter(|it| it.rsplit('.').next() == Some("claim"))
    }
}

fn key(number: u32) -> String {
    format!("{DIR}/{number:010}.lease")
}

/// Returns the number and content of the newest lease object, or 0 and null.
fn newest(bucket: &Bucket) -> Result<(u32, Value)> {
    let (mut number, mut lease) = (0, Value::Null);
    // A renewal can delete the listed object. Claiming its successor would stop the holder.
    while lease.is_null() {
        let listed = Objects::list(bucket)?.newest();
        if listed <= number {
            break;
        }
        (number, lease) = (listed, read(bucket, &key(listed))?);
    }
    Ok((number, lease))
}

/// Returns the content of a lease object or a claim, or null if it is missing or corrupt.
fn read(bucket: &Bucket, key: &str) -> crate::Result<Value> {
    match read_lines(bucket, key, |header, _| Ok(header.clone())) {
        Err(ArchiveError::Tiered(error)) if !error.is_loss() => Err(error),
        read => Ok(read.unwrap_or_default()),
    }
}

fn left_ms(lease: &Value) -> i64 {
    lease["expires"].as_i64().unwrap_or(0).saturating_sub(SystemClock.now().get())
}

fn is_running(lease: &Value) -> bool {
    left_ms(lease) > 0 && !has_ended(lease)
}

fn busy(bucket: &Bucket, key: &str, lease: &Value) -> ArchiveError {
    let (pid, host, seconds) = (&lease["pid"], &lease["host"], left_ms(lease) / 1000 + 1);
    let reason = format!(
        "another backup is running as process {pid} on {host}; if it was killed, its lease expires \
         in {seconds} s, or delete this object to break the lease"
    );
    ArchiveError::refused(bucket.url_of(key), reason)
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
