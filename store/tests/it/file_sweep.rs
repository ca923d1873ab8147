//! Harms each file of a small store in turn. Every read gives the right answer or an error.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use alluvium_store::{Config, Durability, Record, Result, Store, StoredRecord};
use tempfile::TempDir;

const LOGS: [&str; 2] = ["plain", "table"];
/// Keys in the first and second batches of the segments.
const KEYS: [u64; 8] = [0, 2, 4, 5, 8, 9, 13, 16];

/// The content of a store's files, by relative path.
type Files = BTreeMap<PathBuf, Vec<u8>>;
/// A file, what happens to it, and its content afterwards.
type Harm = (PathBuf, &'static str, Option<Vec<u8>>);
/// The result of each read, or `None` for an error.
type Answers = BTreeMap<String, Option<String>>;

#[test]
fn no_harm_to_a_file_of_a_closed_store_changes_an_answer() {
    let (old, new) = history();
    let right = right_answers(&new);
    sweep(&harms(&old, &new), |path, content| {
        let dir = write(&new);
        apply(&dir.path().join(path), content);
        let mut wrong = differences(&read_only_answers(dir.path()), &right);
        // The first open must not erase the evidence. It rebuilds an index or a snapshot.
        let is_derived = !is_segment(path) && path.to_string_lossy().contains("000");
        if !is_derived {
            wrong.extend(open(dir.path()).map(|it| check(&it, &right)).unwrap_or_default());
        }
        if let Ok(store) = open(dir.path()) {
            wrong.extend(check(&store, &right));
            wrong.extend(apply_remedies(store).err().map(|it| it.to_string()));
        }
        wrong
    });
}

#[test]
fn no_harm_to_a_segment_of_an_open_store_changes_an_answer() {
    let (old, new) = history();
    let mut right = right_answers(&new);
    // Until a check notices an older copy, `get` can return a record that compaction had removed.
    right.retain(|read, answer| !read.starts_with("table get") || answer.as_deref() != Some(""));
    let mut harms = harms(&old, &new);
    harms.retain(|it| is_segment(&it.0));
    sweep(&harms, |path, content| {
        let dir = write(&new);
        let store = open(dir.path()).unwrap();
        apply(&dir.path().join(path), content);
        let mut wrong = check(&store, &right);
        wrong.extend(apply_remedies(store).err().map(|it| it.to_string()));
        wrong
    });
}

#[test]
fn neither_a_backup_nor_compaction_hides_a_harmed_segment() {
    let (old, new) = history();
    let mut right = right_answers(&new);
    right.retain(|read, _| read.starts_with("table latest"));
    let is_of_table = |path: &Path| is_segment(path) && path.starts_with("table-0");
    for (path, harm, content) in harms(&old, &new).into_iter().filter(|it| is_of_table(&it.0)) {
        let (dir, backup) = (write(&new), write(&Files::new()));
        apply(&dir.path().join(&path), content);
        let store = open(dir.path()).unwrap();
        let copy = store.backup(&backup).is_ok().then(|| open(backup.path()).unwrap());
        drop(store);
        let store = open(dir.path()).unwrap();
        store.log_with("table", table_config(0)).unwrap().raw().roll().unwrap();
        drop(store.run_maintenance());
        for store in copy.into_iter().chain([store]) {
            assert_eq!(differences(&answers(&store), &right), [""; 0], "{} {harm}", path.display());
        }
    }
}

#[test]
fn a_new_backup_detects_a_changed_segment_or_start_checkpoint() {
    let (source, backup) = (write(&history().1), write(&Files::new()));
    open(source.path()).unwrap().backup(&backup).unwrap();
    let files = read(&backup);
    let (right, mut harms) = (right_answers(&files), harms(&Files::new(), &files));
    harms.retain(|it| is_segment(&it.0) || it.0.ends_with("log-start-offset-checkpoint"));
    sweep(&harms, |path, content| {
        let dir = write(&files);
        apply(&dir.path().join(path), content);
        let reopen = |()| open(dir.path()).map(|it| check(&it, &right)).unwrap_or_default();
        [(); 2].map(reopen).concat()
    });
}

#[test]
fn the_cleaner_checkpoint_does_not_explain_a_lost_tail() {
    let (old, mut files) = history();
    files.retain(|path, _| !path.starts_with("table-0"));
    files.extend(old.into_iter().filter(|it| it.0.starts_with("table-0")));
    let dir = write(&files);
    for _ in 0..3 {
        let read_only = Store::open_read_only(&dir).and_then(|it| it.log("table"));
        assert_eq!(read_only.ok().and_then(|it| list(it.records(..))), None);
        let store = open(dir.path()).unwrap();
        assert!(!store.health().is_healthy());
        let table = store.log_with("table", table_config(0)).unwrap();
        assert_eq!(table.latest("0").unwrap_err().missing_offsets(), Some(14..35));
        drop(store.run_maintenance());
    }
    open(dir.path()).unwrap().log("table").unwrap().accept_missing(14..35).unwrap();
    assert!(open(dir.path()).unwrap().health().is_healthy());
}

#[test]
fn a_store_that_is_copied_over_its_older_copy_changes_no_answer() {
    let (mut merged, new) = history();
    merged.extend(new.clone());
    let (dir, right) = (write(&merged), right_answers(&new));
    assert_eq!(differences(&read_only_answers(dir.path()), &right), [""; 0]);
    assert_eq!(check(&open(dir.path()).unwrap(), &right), [""; 0]);
}

#[test]
fn a_program_that_ignores_the_side_files_causes_no_false_loss() {
    let (old, mut files) = history();
    let right = right_answers(&files);
    let names = alluvium_store::log_manager::read::MissingOffsets::FILE_NAMES;
    files.extend(old.into_iter().filter(|it| names.iter().any(|name| it.0.ends_with(name))));
    assert_eq!(right_answers(&files), right);
}

/// Fails if any `trial` returns a wrong answer. Uses threads, because a read-only store pauses
/// before it reports corruption.
fn sweep(harms: &[Harm], trial: impl Fn(&Path, Option<Vec<u8>>) -> Vec<String> + Sync) {
    let run = |(path, harm, content): &Harm| {
        let wrong = trial(path, content.clone());
        (!wrong.is_empty()).then(|| format!("{} {harm}: {wrong:?}", path.display()))
    };
    let share = |first| harms.iter().skip(first).step_by(4).filter_map(run).collect::<Vec<_>>();
    let wrong = std::thread::scope(|scope| {
        [0, 1, 2, 3].map(|it| scope.spawn(move || share(it))).map(|it| it.join().unwrap()).concat()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the files of one store at two times.
fn history() -> (Files, Files) {
    let dir = write(&Files::new());
    let session = |compacted: &[u64], dirty: &[u64], start: u64| {
        let store = open(dir.path()).unwrap();
        let table = store.log_with("table", table_config(0)).unwrap();
        let plain = store.log_with("plain", small(Config::new())).unwrap();
        let record = |key: u64| [Record::new(key.to_string(), format!("{start:0170}"))];
        for key in 0..10 {
            plain.append(record(key)).unwrap();
        }
        for keys in compacted.chunks(4) {
            for key in keys {
                table.append(record(*key)).unwrap();
            }
            store.run_maintenance().unwrap();
        }
        // Background compaction would change the answers.
        store.log_with("table", table_config(1 << 40)).unwrap();
        let write = store.atomic().append(&plain, record(10)).append(&table, record(17));
        write.ack(&plain.consumer("reader").unwrap(), start).commit().unwrap();
        for key in dirty {
            table.append(record(*key)).unwrap();
        }
        plain.trim(start).unwrap();
        table.latest("absent").unwrap();
        store.close().unwrap();
        read(&dir)
    };
    let old = session(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11], &[], 2);
    (old, session(&[0, 1, 3, 4, 6, 7, 11, 12, 12, 12, 12, 12, 12], &[13, 14, 15, 16, 0, 9], 14))
}

fn read(dir: &TempDir) -> Files {
    let files = testkit::files_below(dir.path()).into_iter().map(|it| dir.path().join(it));
    let files = files.filter(|it| !it.ends_with("alluvium-reserve"));
    files.map(|it| (it.strip_prefix(dir).unwrap().into(), fs::read(it).unwrap())).collect()
}

fn small(config: Config) -> Config {
    config.set("internal.segment.bytes", 1000)
}

fn table_config(lag_ms: u64) -> Config {
    small(Config::compacted())
        .set("min.cleanable.dirty.ratio", 0)
        .set("min.compaction.lag.ms", lag_ms)
}

/// Returns each harm to each file.
fn harms(old: &Files, new: &Files) -> Vec<Harm> {
    let mut all: Vec<_> =
        old.iter().map(|it| (it.0.clone(), "older", Some(it.1.clone()))).collect();
    for (path, bytes) in new {
        all.push((path.clone(), "deleted", None));
        let mut add = |harm, parts: &[&[u8]]| all.push((path.clone(), harm, Some(parts.concat())));
        let len = bytes.len();
        add("emptied", &[]);
        add("halved", &[&bytes[..len / 2]]);
        let mut flip = |harm, at: usize, mask: u8| {
            add(harm, &[&bytes[..at], &[bytes[at] ^ mask], &bytes[at + 1..]]);
        };
        if len > 0 {
            flip("flipped", len / 2, 1);
        }
        if len > 3 && path.to_string_lossy().ends_with("checkpoint") {
            flip("last digit flipped", len - 2, 2);
            flip("tens flipped", len - 3, 8);
        }
        let batches = if is_segment(path) { batches(bytes) } else { Vec::new() };
        if let [first, second, rest @ ..] = &batches[..] {
            add("without its last batch", &batches[..batches.len() - 1]);
            add("without its first batch", &batches[1..]);
            add("without its second batch", &[first, &rest.concat()]);
            add("with a duplicate", &[first, first, second, &rest.concat()]);
        }
    }
    all.retain(|(path, _, content)| content.as_ref() != new.get(path));
    all
}

fn batches(mut bytes: &[u8]) -> Vec<&[u8]> {
    std::iter::from_fn(|| {
        let len = u32::from_be_bytes(bytes.get(8..12)?.try_into().unwrap());
        bytes.split_off(..12 + len as usize)
    })
    .collect()
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "log")
}

/// Writes the files to memory if possible, because each open and close has several syncs.
fn write(files: &Files) -> TempDir {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    for (path, bytes) in files {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    dir
}

fn apply(path: &Path, content: Option<Vec<u8>>) {
    content.map_or_else(|| fs::remove_file(path), |bytes| fs::write(path, bytes)).unwrap();
}

fn open(dir: &Path) -> Result<Store> {
    let options = Store::options().maintenance_interval(std::time::Duration::from_secs(3600));
    options.durability(Durability::Buffered).open(dir)
}

fn right_answers(files: &Files) -> Answers {
    let dir = write(files);
    let mut all = read_only_answers(dir.path());
    let store = open(dir.path()).unwrap();
    all.extend(answers(&store));
    assert!(all.values().all(Option::is_some) && store.health().is_healthy(), "{all:?}");
    all
}

/// Returns the wrong answers. A store with a failed scan must not pass for intact either.
fn check(store: &Store, right: &Answers) -> Vec<String> {
    let answers = answers(store);
    let mut wrong = differences(&answers, right);
    for name in LOGS.into_iter().filter(|it| answers[&format!("{it} forward")].is_none()) {
        if store.health().is_healthy() {
            wrong.push(format!("{name} health"));
        }
        if store.log(name).and_then(|it| it.verify()).is_ok_and(|it| it.is_empty()) {
            wrong.push(format!("{name} verify"));
        }
    }
    wrong
}

/// Does what `health` says until the store is healthy, also after a reopen.
fn apply_remedies(mut store: Store) -> Result<(), Box<dyn std::error::Error>> {
    let (dir, mut needs_reopen) = (store.path().to_owned(), false);
    for _ in 0..12 {
        // The background tasks report some problems, and `health` has their errors.
        drop(store.run_maintenance());
        let health = store.health();
        let text = health.to_string();
        let line = text.lines().next().unwrap_or_default();
        let name = line.split('`').nth(1).unwrap_or_default();
        if health.is_healthy() && !needs_reopen {
            return Ok(());
        }
        needs_reopen = !health.is_healthy();
        if health.is_healthy() || line.ends_with("reopen the store") {
            drop(store);
            store = open(&dir)?;
        } else if line.contains("`Log::accept_missing`") {
            store.log(name)?.accept_missing(health.unreadable_offsets[0].1.clone())?;
        } else if line.contains("`Store::accept_lost_state`") {
            store.accept_lost_state()?;
        } else if line.contains("`Store::log_with`") {
            store.log_with(
                name,
                if name == "table" { table_config(1 << 40) } else { Config::new() },
            )?;
        } else if line.contains("`Log::trim`") {
            store.log(name)?.trim(0)?;
        } else if line.contains("seek to the start offset") {
            let log = store.log(name)?;
            log.consumer("reader")?.seek(log.start_offset())?;
        }
    }
    Err(store.health().to_string().into())
}

fn differences(answers: &Answers, right: &Answers) -> Vec<String> {
    let given = answers.iter().filter(|it| it.1.is_some());
    let wrong = given.filter(|(read, answer)| right.get(*read).is_some_and(|it| it != *answer));
    wrong.map(|it| it.0.clone()).collect()
}

fn answers(store: &Store) -> Answers {
    let mut all = Answers::new();
    for name in LOGS {
        let mut add = |read: &str, answer| all.insert(format!("{name} {read}"), answer);
        let Ok(log) = store.log(name) else {
            add("forward", None);
            continue;
        };
        for key in KEYS {
            add(&format!("latest {key}"), list(log.latest(key.to_string()).transpose()));
        }
        for offset in [1, 5, 11, 13, 14, 17, 21, 29, 33] {
            let is_outside = !(log.start_offset()..log.end_offset()).contains(&offset);
            let record = if is_outside { None } else { log.get(offset).transpose() };
            add(&format!("get {offset}"), list(record));
        }
        add("backward", list(log.records(..).rev()));
        add("forward", list(log.records(..)));
        if name == "plain" {
            add("consumer", log.consumer("reader").ok().and_then(|it| list(it.records())));
        }
    }
    all
}

fn read_only_answers(dir: &Path) -> Answers {
    let mut all = Answers::new();
    for name in LOGS {
        let mut add = |read: &str, answer| all.insert(format!("{name} read-only {read}"), answer);
        let Ok(log) = Store::open_read_only(dir).and_then(|it| it.log(name)) else { continue };
        add("forward", list(log.records(..)));
        add("latest", list(log.latest("9").transpose()));
    }
    all
}

fn list(records: impl IntoIterator<Item = Result<StoredRecord>>) -> Option<String> {
    let text = |it: StoredRecord| format!("{} {:?};", it.offset, it.value_str().map(str::len));
    records.into_iter().map(|it| it.ok().map(text)).collect()
}
