//! Runs openraft's storage test suite.

use std::io::Cursor;
use std::sync::{Arc, Mutex};

use alluvium_raft_example::LogStore;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{BasicNode, Entry, EntryPayload, LogId, Snapshot, StorageError, StoredMembership};
use tempfile::TempDir;

openraft::declare_raft_types!(Types);

type Result<T> = std::result::Result<T, StorageError<u64>>;
type Meta = openraft::SnapshotMeta<u64, BasicNode>;
type Data = Box<Cursor<Vec<u8>>>;

#[test]
fn the_log_store_passes_the_openraft_suite() {
    Suite::test_all(Builder).unwrap();
}

struct Builder;

impl StoreBuilder<Types, LogStore<Types>, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore<Types>, Machine)> {
        let dir = tempfile::tempdir().unwrap();
        let store = LogStore::open(dir.path()).await?;
        Ok((dir, store, Machine::default()))
    }
}

/// An in-memory state machine without application data. The suite requires one.
#[derive(Clone, Default)]
struct Machine {
    applied: Meta,
    snapshot: Arc<Mutex<Option<Snapshot<Types>>>>,
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<String>>
    where
        I: IntoIterator<Item = Entry<Types>> + Send,
    {
        let apply = |entry: Entry<Types>| {
            let id = Some(entry.log_id);
            self.applied.last_log_id = id;
            if let EntryPayload::Membership(membership) = entry.payload {
                self.applied.last_membership = StoredMembership::new(id, membership);
            }
            String::new()
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Data> {
        Ok(Data::default())
    }

    async fn install_snapshot(&mut self, meta: &Meta, _: Data) -> Result<()> {
        self.applied = meta.clone();
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>> {
        Ok(self.snapshot.lock().unwrap().clone())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>> {
        let snapshot = Snapshot { meta: self.applied.clone(), snapshot: Data::default() };
        *self.snapshot.lock().unwrap() = Some(snapshot.clone());
        Ok(snapshot)
    }
}
