//! Tests of file pool eviction.

use std::os::unix::fs::FileExt;

use super::*;

struct Fixture {
    dir: tempfile::TempDir,
    pool: Arc<FilePool>,
}

impl Fixture {
    fn new(max: usize) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), pool: FilePool::new(max) }
    }

    fn get(&self, file: &Arc<PooledFile>, name: usize) -> Arc<File> {
        let path = self.dir.path().join(name.to_string());
        let open = || Ok(self.pool.io().open_or_create(&path).unwrap());
        file.get(&self.pool, open).unwrap()
    }
}

#[test]
fn no_more_files_are_open_than_the_bound_allows() {
    let fixture = Fixture::new(3);
    let files: Vec<_> = (0..20).map(|_| Arc::new(PooledFile::default())).collect();
    for round in 0..3 {
        for (name, file) in files.iter().enumerate() {
            fixture.get(file, name);
            assert!(fixture.pool.open_files() <= 3, "round {round}, file {name}");
        }
    }
}

#[test]
fn a_pool_for_this_process_leaves_half_of_the_descriptors_to_others() {
    let taken = FilePool::for_this_process().max_open_files();
    let left = descriptors::limit() - taken;
    assert!(left == taken || left == taken + 1, "{taken} are taken, {left} are left");
}

#[test]
fn a_file_that_a_thread_reads_stays_readable_after_it_was_closed() {
    let fixture = Fixture::new(1);
    let first = Arc::new(PooledFile::default());
    let reader = fixture.get(&first, 0);
    reader.write_at(b"x", 0).unwrap();
    for name in 1..4 {
        fixture.get(&Arc::new(PooledFile::default()), name);
    }
    assert!(!first.is_open());
    let mut byte = [0];
    assert_eq!(reader.read_at(&mut byte, 0).unwrap(), 1);
}

#[test]
fn a_file_with_unsynced_bytes_is_synced_before_it_is_closed() {
    let fixture = Fixture::new(1);
    let written = Arc::new(PooledFile::default());
    fixture.get(&written, 0);
    written.mark_unsynced();
    // Hold the second file so that only the first can be evicted.
    let other = Arc::new(PooledFile::default());
    let path = fixture.dir.path().join("1");
    let open = || Ok(fixture.pool.io().open_or_create(&path).unwrap());
    let held = other.get_held(&fixture.pool, open).unwrap();
    assert!(!written.is_open());
    assert_eq!(written.sync.load(Ordering::Acquire), sync_state::SYNCED);
    drop(held);
}

#[test]
fn a_file_being_written_to_is_not_closed() {
    let fixture = Fixture::new(1);
    let held = Arc::new(PooledFile::default());
    fixture.get(&held, 0);
    let gate = held.hold();
    for name in 1..4 {
        fixture.get(&Arc::new(PooledFile::default()), name);
    }
    assert!(held.is_open());
    drop(gate);
}
