//! The files of a store's commit journal.

use std::fs;

use alluvium_recovery::Io;
use alluvium_recovery::journal::{Entry, JournalFile, Lap, header};

#[test]
fn a_torn_release_leaves_the_whole_lap_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("journal");
    let mut file = JournalFile::create(&Io::new(), path.clone(), 16 << 10).unwrap();
    for (first, count) in [(100, 9), (109, 3)] {
        let mut write = header(first).to_vec();
        for sequence in (first..).take(count) {
            Entry::new_log("log-0", &[7; 700]).encode(sequence, 0, &mut write);
            file.append(&write).unwrap();
            write.clear();
        }
        let before = fs::read(&path).unwrap();
        assert!(file.release().unwrap());
        let after = fs::read(&path).unwrap();
        for written in 0..=u8::MAX {
            let mut torn = before.clone();
            for at in (0..8).filter(|sector| written & (1 << sector) != 0).map(|it| it * 512) {
                torn[at..at + 512].copy_from_slice(&after[at..at + 512]);
            }
            let lap = Lap::parse(&torn).unwrap().map(|lap| (lap.entries.len(), lap.is_corrupt));
            assert_eq!(lap, (written & 1 == 0).then_some((count, false)), "{written:08b}");
        }
    }
}
