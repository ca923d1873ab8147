//! Tests of file pool eviction.

use std::fs::File;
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
fn an_unsynced_file_is_closed_only_if_no_synced_one_can_be() {
    let fixture = Fixture::new(2);
    let files: [Arc<PooledFile>; 4] = Default::default();
    let write = |name: usize| {
        fixture.get(&files[name], name);
        files[name].mark_unsynced(0.into());
    };
    let open = || files.each_ref().map(|it| it.is_open());
    write(0);
    fixture.get(&files[1], 1);
    write(2);
    assert_eq!(open(), [true, false, true, false]);
    write(3);
    assert_eq!(open(), [false, false, true, true]);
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
