//! The log directory lock, within one process and against a JVM.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_segment::{
    ActiveSegment, DirLock, FilePool, Io, LOCK_FILE, LockError, LockHolder, PartitionDir,
    SegmentError,
};
use testkit::one_record;

use crate::support::{Fixture, base_at, birth, every_batch, moved};

#[test]
fn a_second_lock_in_one_process_is_refused_until_the_first_is_released() {
    let dir = tempfile::tempdir().unwrap();
    let first = DirLock::acquire(dir.path()).unwrap();
    let clone = first.clone();
    assert!(matches!(DirLock::acquire(dir.path()), Err(LockError::Held { .. })));
    drop(first);
    assert!(matches!(DirLock::acquire(dir.path()), Err(LockError::Held { .. })));
    drop(clone);
    DirLock::acquire(dir.path()).unwrap();
    assert!(dir.path().join(LOCK_FILE).exists());
}

#[test]
fn another_path_to_the_same_directory_is_the_same_lock() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().join("real");
    fs::create_dir(&real).unwrap();
    let link = dir.path().join("link");
    symlink(&real, &link).unwrap();
    let held = DirLock::acquire(&real).unwrap();
    assert!(matches!(DirLock::acquire(&link), Err(LockError::Held { .. })));
    assert!(lock_is_recorded(&real), "the refused attempt must not drop the lock");
    drop(held);
    assert!(!lock_is_recorded(&real));
}

/// Whether the kernel knows of a record or open file description lock on the directory's lock file.
fn lock_is_recorded(dir: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let inode = fs::metadata(dir.join(LOCK_FILE)).unwrap().ino();
    // A read of `/proc/locks` skips entries while other threads release their locks.
    let descriptors = fs::read_dir("/proc/self/fdinfo").unwrap().flatten();
    let locks: String = descriptors.flat_map(|it| fs::read_to_string(it.path())).collect();
    let process = std::process::id().to_string();
    locks.lines().any(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        (fields.contains(&"OFDLCK") || fields.contains(&process.as_str()))
            && fields.iter().any(|field| field.ends_with(&format!(":{inode}")))
    })
}

#[test]
fn the_lock_lives_as_long_as_a_segment_of_its_directory() {
    let Fixture { dir, lock, log_dir } = Fixture::new();
    let active = ActiveSegment::create(&dir, Offset::new(0), every_batch(), birth()).unwrap();
    drop((dir, lock));
    assert!(matches!(DirLock::acquire(log_dir.path()), Err(LockError::Held { .. })));
    drop(active);
    DirLock::acquire(log_dir.path()).unwrap();
}

#[test]
fn a_partition_directory_is_opened_for_writing_once_and_under_its_own_lock() {
    let fixture = Fixture::new();
    let path = fixture.dir.path();
    let pool = FilePool::new(1);
    let again = PartitionDir::open(&path, &fixture.lock, &pool);
    assert!(matches!(again, Err(SegmentError::Busy { .. })));
    let other = tempfile::tempdir().unwrap();
    let other_lock = DirLock::acquire(other.path()).unwrap();
    let wrong = PartitionDir::open(&path, &other_lock, &pool);
    assert!(matches!(wrong, Err(SegmentError::OutsideLock { .. })));
    for name in ["a/b", "..", ".", ""] {
        let renamed = fixture.dir.rename(name);
        assert!(matches!(renamed, Err(SegmentError::InvalidName { .. })), "{name}");
    }
    let missing = PartitionDir::open(&path.with_file_name("no-0"), &fixture.lock, &pool);
    assert!(matches!(missing, Err(SegmentError::Gone { .. })));
}

/// A partition directory is renamed for deletion while it is in use.
#[test]
fn a_directory_can_be_renamed_under_its_segments() {
    let (fixture, mut active) = Fixture::with_three_batches();
    let before = fixture.dir.path();
    fixture.dir.rename("t-0.0123456789abcdef0123456789abcdef-delete").unwrap();
    assert!(!before.exists());
    active.append(&moved(&one_record(), 9)).unwrap();
    let segment = active.seal().unwrap();
    segment.flush().unwrap();
    assert_eq!(base_at(&segment, 9), Some(9));
    assert_eq!(fixture.bytes("00000000000000000000.index").len(), 24);
    for bad in ["..", "a/b", "", "."] {
        let refused = fixture.dir.rename(bad);
        assert!(matches!(refused, Err(SegmentError::InvalidName { .. })), "{bad}: {refused:?}");
    }
    // The old name is free again.
    fs::create_dir(&before).unwrap();
    PartitionDir::open(&before, &fixture.lock, &FilePool::new(1)).unwrap();
}

fn open(path: &Path, lock: &DirLock) -> Result<Arc<PartitionDir>, SegmentError> {
    PartitionDir::open(path, lock, &FilePool::new(1))
}

#[test]
fn probing_neither_creates_nor_releases_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(DirLock::holder(dir.path()).unwrap(), None);
    assert!(!dir.path().join(LOCK_FILE).exists());
    let _lock = DirLock::acquire(dir.path()).unwrap();
    assert_eq!(DirLock::holder(dir.path()).unwrap(), Some(LockHolder::ThisProcess));
    assert!(lock_is_recorded(dir.path()));
}

#[test]
fn shared_holders_exclude_an_exclusive_one_and_each_others_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let shared = || DirLock::acquire_shared(dir.path(), &Io::new());
    let [first, second] = ["t-0", "t-1"].map(|name| {
        fs::create_dir(dir.path().join(name)).unwrap();
        open(&dir.path().join(name), &shared().unwrap()).unwrap()
    });
    assert!(matches!(open(&first.path(), &shared().unwrap()), Err(SegmentError::Busy { .. })));
    drop(first);
    assert!(matches!(DirLock::acquire(dir.path()), Err(LockError::Held { .. })));
    drop(second);
    let _exclusive = DirLock::acquire(dir.path()).unwrap();
    assert!(matches!(shared(), Err(LockError::Held { holder: LockHolder::ThisProcess, .. })));
}

#[test]
fn joining_a_shared_lock_succeeds_while_another_thread_releases_it() {
    let dir = tempfile::tempdir().unwrap();
    let join = || DirLock::acquire_shared(dir.path(), &Io::new()).is_ok();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert!((0..500).all(|_| join())));
        }
    });
    assert_eq!(DirLock::holder(dir.path()).unwrap(), None);
}

#[test]
fn a_symlinked_partition_belongs_to_the_directory_that_lists_it() {
    let fixture = Fixture::new();
    let disk = tempfile::tempdir().unwrap();
    let (link, target) = (fixture.lock.dir().join("u-0"), disk.path().join("u-0"));
    let shortcut = disk.path().join("shortcut-1");
    fs::create_dir(&target).unwrap();
    symlink(&target, &link).unwrap();
    symlink(&link, &shortcut).unwrap();
    for path in [link.clone(), link.join(""), link.join("."), shortcut] {
        assert_eq!(PartitionDir::listed_path(&path).unwrap(), link);
        assert_eq!(open(&path, &fixture.lock).unwrap().path(), link);
    }
    let partition = open(&link, &fixture.lock).unwrap();
    partition.rename("u-1").unwrap();
    assert!(partition.path().is_symlink());
    let disk_lock = DirLock::acquire(disk.path()).unwrap();
    assert!(matches!(open(&target, &disk_lock), Err(SegmentError::Busy { .. })));
    drop(partition);
    open(&target, &disk_lock).unwrap();
}

/// Runs the next test as a second process, which reports what it finds in `dir`.
fn second_process(dir: &Path) -> String {
    let test = "lock::the_lock_survives_reading_deleting_and_replacing_its_file";
    let mut command = testkit::child::command();
    command.args([test, "--exact", "--nocapture"]).env("ALLUVIUM_TEST_LOCKED_DIR", dir);
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
fn the_lock_survives_reading_deleting_and_replacing_its_file() {
    if let Some(dir) = std::env::var_os("ALLUVIUM_TEST_LOCKED_DIR") {
        let holder = DirLock::holder(dir.as_ref()).unwrap();
        let refused_by = DirLock::acquire(dir.as_ref()).err().map(|error| match error {
            LockError::Held { holder, .. } => holder,
            other => panic!("{other}"),
        });
        println!("found {holder:?} {refused_by:?}");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (lock, path) = (DirLock::acquire(dir.path()).unwrap(), dir.path().join(LOCK_FILE));
    let is_portable = alluvium_platform::is_portable();
    let us =
        if is_portable { LockHolder::Unknown } else { LockHolder::Process(std::process::id()) };
    let expected = format!("found Some({us:?}) Some({us:?})");
    fs::read(&path).unwrap();
    assert!(second_process(dir.path()).contains(&expected));
    // The second process creates a new file, which the third one finds.
    fs::remove_file(&path).unwrap();
    assert!(second_process(dir.path()).contains(&expected));
    assert!(second_process(dir.path()).contains(&expected));
    assert!(matches!(DirLock::acquire(dir.path()), Err(LockError::Held { .. })));
    drop(lock);
    assert!(second_process(dir.path()).contains("found None None"));
}

/// A duplicate shares the open file description, as a child's does between fork and exec.
#[test]
fn a_lock_is_released_although_its_descriptor_was_inherited() {
    use alluvium_platform::lock::Lock;
    let dir = tempfile::tempdir().unwrap();
    let file = fs::File::create(dir.path().join(LOCK_FILE)).unwrap();
    let directory = fs::File::open(dir.path()).unwrap();
    let inherited = (file.try_clone().unwrap(), directory.try_clone().unwrap());
    let locks = (Lock::file(file).unwrap().unwrap(), Lock::directory(directory).unwrap().unwrap());
    assert!(DirLock::acquire(dir.path()).is_err());
    drop(locks);
    DirLock::acquire(dir.path()).unwrap();
    drop(inherited);
}

/// Tries to take the lock as Kafka does, prints the result, and holds it until it reads input.
const HOLDER: &str = r#"
import java.nio.channels.*;
import java.nio.file.*;
public class Holder {
    public static void main(String[] args) throws Exception {
        try (FileChannel channel = FileChannel.open(Path.of(args[0]),
                StandardOpenOption.CREATE, StandardOpenOption.READ, StandardOpenOption.WRITE)) {
            FileLock lock = channel.tryLock();
            System.out.println(lock == null ? "refused" : "held");
            System.out.flush();
            System.in.read();
        }
    }
}
"#;

/// A JVM that has tried to take the lock.
struct Java {
    process: Child,
    answer: String,
}

impl Java {
    fn try_lock(dir: &Path) -> Self {
        let source = dir.with_file_name("Holder.java");
        fs::write(&source, HOLDER).unwrap();
        let mut process = Command::new("java")
            .arg(source)
            .arg(dir.join(LOCK_FILE))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut answer = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut answer).unwrap();
        Self { process, answer: answer.trim().to_owned() }
    }

    fn end(mut self) {
        self.process.stdin.take().unwrap().write_all(b"\n").unwrap();
        assert!(self.process.wait().unwrap().success());
    }
}

#[test]
fn a_jvm_and_this_process_exclude_each_other() {
    let version = Command::new("javac").arg("-version").output();
    if !version.is_ok_and(|output| output.status.success()) {
        testkit::skip_without("java", "there is no JDK to hold the lock");
        return;
    }
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("logs");
    fs::create_dir(&dir).unwrap();

    let java = Java::try_lock(&dir);
    assert_eq!(java.answer, "held");
    let pid = java.process.id();
    assert_eq!(DirLock::holder(&dir).unwrap(), Some(LockHolder::Process(pid)));
    for refused in [DirLock::acquire(&dir), DirLock::acquire_shared(&dir, &Io::new())] {
        let message = refused.unwrap_err().to_string();
        assert!(message.contains(&format!("logs` is locked by process {pid};")), "{message}");
    }
    // A symlink from another log directory does not bypass the lock.
    let other = Fixture::new();
    let link = other.lock.dir().join("u-0");
    fs::create_dir(dir.join("u-0")).unwrap();
    symlink(dir.join("u-0"), &link).unwrap();
    assert!(matches!(open(&link, &other.lock), Err(SegmentError::Busy { .. })));
    java.end();

    let ours = DirLock::acquire(&dir).unwrap();
    if !alluvium_platform::is_portable() {
        fs::read(dir.join(LOCK_FILE)).unwrap();
    }
    let java = Java::try_lock(&dir);
    assert_eq!(java.answer, "refused");
    java.end();
    drop(ours);

    let java = Java::try_lock(&dir);
    assert_eq!(java.answer, "held");
    java.end();
}
