//! `CleaningGate` calls around truncation, moves and deletion.

use std::sync::{Arc, Mutex, OnceLock};

use alluvium_log_manager::lifecycle::CleaningGate;
use alluvium_log_manager::{LogManager, NewLog};
use alluvium_record_format::Offset;
use alluvium_recovery::TopicPartition;

use crate::cluster::{Cluster, t};
use crate::disk::{append_records, append_segments};
use crate::log_moves::copy_all;

/// A gate that records its calls and the log's state at each pause.
#[derive(Debug, Default)]
struct Told {
    notes: Mutex<Vec<String>>,
    manager: OnceLock<LogManager>,
}

impl Told {
    fn note(&self, note: String) {
        self.notes.lock().unwrap().push(note);
    }

    /// Returns and clears the recorded calls.
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.notes.lock().unwrap())
    }
}

impl CleaningGate for Told {
    fn pause(&self, partition: &TopicPartition) {
        self.note(format!("pause {partition}"));
    }

    fn abort_and_pause(&self, partition: &TopicPartition) {
        let log = self.manager.get().unwrap().log(partition).unwrap();
        let is_there = log.dir().path().is_dir();
        let (name, end) = (log.name(), log.log_end_offset());
        self.note(format!("abort {partition}: {name} ends at {end}, is there: {is_there}"));
    }

    fn resume(&self, partition: &TopicPartition) {
        self.note(format!("resume {partition}"));
    }

    fn checkpoint_moved(&self, partition: &TopicPartition, to: Option<Offset>) {
        let to = to.map(Offset::get);
        self.note(format!("{partition} is clean to {to:?}"));
    }
}

#[test]
fn the_cleaner_is_paused_before_truncation_moves_and_deletion() {
    let cluster = Cluster::new(2);
    let told = Arc::new(Told::default());
    let gate: Arc<dyn CleaningGate> = Arc::<Told>::clone(&told);
    let (manager, _) = cluster.options().cleaning_gate(gate).start().unwrap();
    told.manager.set(manager.clone()).unwrap();
    let new = NewLog::new().is_new();
    let log = manager.get_or_create(&t(0), &new).unwrap();
    // Creation clears the checkpoint of any earlier log with this name.
    assert_eq!(told.take(), ["t-0 is clean to None"]);
    let kept_off = |end: i64, clean: &str| {
        let abort = format!("abort t-0: t-0 ends at {end}, is there: true");
        [abort, format!("t-0 is clean to {clean}"), "resume t-0".to_owned()]
    };

    append_records(&log, 2);
    assert!(manager.truncate_to(&t(0), Offset::new(1)).unwrap());
    assert_eq!(told.take(), kept_off(2, "Some(0)"));

    // Compaction is paused while a future replica exists.
    let future = manager.create_future(&t(0), cluster.path("d2")).unwrap();
    assert_eq!(told.take(), ["abort t-0: t-0 ends at 1, is there: true"]);
    copy_all(&log, &future);
    manager.promote_future(&t(0)).unwrap();
    let mut moved = told.take();
    assert_eq!(moved.pop().unwrap(), "resume t-0", "of the copy");
    assert_eq!(moved, kept_off(1, "Some(1)"));

    manager.truncate_fully_and_start_at(&t(0), Offset::new(7), None).unwrap();
    assert_eq!(told.take(), kept_off(1, "Some(7)"));

    manager.delete(&t(0)).unwrap();
    assert_eq!(told.take(), kept_off(7, "None"));

    manager.get_or_create(&t(0), &new).unwrap();
    told.take();
    manager.set_aside(&t(0)).unwrap();
    assert_eq!(told.take(), kept_off(0, "None"));
}

/// A gate that promotes the future replica during the first pause, simulating a race.
#[derive(Debug, Default)]
struct MovesMeanwhile(Mutex<Option<LogManager>>);

impl CleaningGate for MovesMeanwhile {
    fn pause(&self, _partition: &TopicPartition) {}

    fn abort_and_pause(&self, partition: &TopicPartition) {
        let manager = self.0.lock().unwrap().take();
        if let Some(manager) = manager {
            manager.promote_future(partition).unwrap();
        }
    }

    fn resume(&self, _partition: &TopicPartition) {}
}

#[test]
fn truncation_during_a_move_applies_to_the_promoted_log() {
    let cluster = Cluster::new(2);
    let moves = Arc::new(MovesMeanwhile::default());
    let gate: Arc<dyn CleaningGate> = Arc::<MovesMeanwhile>::clone(&moves);
    let (manager, _) = cluster.options().cleaning_gate(gate).start().unwrap();
    let log =
        manager.get_or_create(&t(0), &NewLog::new().is_new().dir(cluster.path("d1"))).unwrap();
    let copy = manager.create_future(&t(0), cluster.path("d2")).unwrap();
    for log in [&log, &copy] {
        append_segments(log, 3);
    }
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(1)).unwrap();
    *moves.0.lock().unwrap() = Some(manager.clone());
    assert!(manager.truncate_to(&t(0), Offset::new(2)).unwrap());
    assert_eq!(copy.log_end_offset(), Offset::new(2));
    assert_eq!(manager.dir_of(&t(0)).unwrap(), cluster.path("d2"));
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), Some(Offset::new(1)));
}
