//! A thread or a task that makes random calls, and prints each one with its result.

use std::future::poll_fn;
use std::ops::Bound;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use alluvium_store::{Consumer, ErrorKind, Log, Record, Result, Store, StoredRecord};
use fastrand::Rng;
use xtask_histories::clock::Clock;

use crate::history::{Batch, CONSUMER, Call, Event, KEYS, LOGS, Outcome, is_tombstone};

const TURNS: usize = 8;

pub(crate) fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

#[derive(Clone)]
pub(crate) struct Client {
    store: Store,
    clock: Clock,
    logs: [Log; 2],
    consumer: Consumer,
    pub(crate) rng: Rng,
    pub(crate) is_task: bool,
    /// A task cancels at most one call, because each one multiplies the orders to search.
    pub(crate) may_cancel: bool,
    /// During shortages, only the store's threads run maintenance, because they retry it.
    pub(crate) may_maintain: bool,
}

impl Client {
    pub(crate) fn new(store: Store, clock: Clock) -> Result<Self> {
        let logs = [store.log(LOGS[0])?, store.log(LOGS[1])?];
        let (consumer, rng) = (logs[0].consumer(CONSUMER)?, Rng::with_seed(0));
        Ok(Self {
            store,
            clock,
            logs,
            consumer,
            rng,
            is_task: false,
            may_cancel: false,
            may_maintain: false,
        })
    }

    pub(crate) async fn run(mut self) {
        for _ in 0..TURNS {
            if self.rng.u8(..12) == 0 {
                self.call(Call::Maintain).await;
            }
            if let Some(call) = self.choose().await {
                self.call(call).await;
            }
        }
    }

    /// Chooses a call, after making the reads that it depends on.
    async fn choose(&mut self) -> Option<Call> {
        let (log, count) = (self.rng.usize(..LOGS.len()), self.rng.usize(1..4));
        let batch = |log, expected| Batch {
            log,
            expected,
            latest: None,
            ids: (0..count).map(|_| unique()).collect(),
        };
        let write = |batches, is_atomic| Call::Write { batches, is_atomic, acked: None };
        Some(match self.rng.u8(..32) {
            0..3 => write(vec![batch(log, None)], false),
            3..7 => write(vec![batch(log, None), batch(1 - log, None)], true),
            7..10 => {
                let from = self.offset(Call::Start(log)).await?;
                let to = self.offset(Call::End(log)).await;
                self.call(Call::Read { log, from, to }).await;
                write(vec![batch(log, to)], self.rng.bool())
            }
            choice @ 10..15 => {
                let Outcome::Records(read) = self.call(Call::Poll(count)).await else {
                    return None;
                };
                let (first, last) = (read.first()?.0, read.last()?.0);
                let (batches, acked) = (vec![batch(log, None)], Some((first, last)));
                if choice == 10 {
                    Call::Ack(last)
                } else {
                    Call::Write { batches, is_atomic: true, acked }
                }
            }
            15 | 22 => {
                let bound = if log == 0 && count > 1 { Call::Position } else { Call::End(log) };
                Call::Trim { log, offset: self.offset(bound).await? }
            }
            16 => Call::Latest { log, key: self.rng.u64(..KEYS) },
            choice @ 23.. => {
                let key = self.rng.u64(..KEYS);
                let from = if choice < 26 { self.offset(Call::Start(log)).await } else { None };
                let Outcome::Records(read) = self.call(Call::KeyRecords { log, key, from }).await
                else {
                    return None;
                };
                let guarded =
                    Batch { latest: Some((key, read.last().map(|it| it.0))), ..batch(log, None) };
                if self.rng.bool() {
                    write(vec![batch(1 - log, None), guarded], true)
                } else {
                    write(vec![guarded], false)
                }
            }
            17 => Call::Position,
            18 | 19 => {
                self.call(Call::Last { log: 1 - log, count }).await;
                Call::Last { log, count }
            }
            _ => Call::Read { log, from: self.offset(Call::Start(log)).await?, to: None },
        })
    }

    async fn offset(&mut self, call: Call) -> Option<u64> {
        if let Outcome::Offset(offset) = self.call(call).await { Some(offset) } else { None }
    }

    async fn call(&mut self, call: Call) -> Outcome {
        let id = unique();
        let cancels = self.may_cancel && matches!(call, Call::Write { .. }) && self.rng.bool();
        self.may_cancel &= !cancels;
        Event::Called(id, call.clone()).print();
        let outcome = if cancels {
            poll_once(self.outcome(&call)).await.unwrap_or(Outcome::Unknown)
        } else {
            self.outcome(&call).await
        };
        Event::Returned(id, outcome.clone()).print();
        outcome
    }

    pub(crate) async fn outcome(&self, call: &Call) -> Outcome {
        self.perform(call).await.unwrap_or_else(|error| match error.kind() {
            ErrorKind::Conflict => Outcome::Conflict,
            ErrorKind::OutOfRange => Outcome::OutOfRange,
            _ if error.shortage().is_some() => Outcome::Shortage,
            _ => panic!("{call:?} failed: {error:?}; {}", self.store.health()),
        })
    }

    async fn perform(&self, call: &Call) -> Result<Outcome> {
        let (logs, consumer, done) = (&self.logs, &self.consumer, |()| Outcome::Done);
        match *call {
            Call::Write { ref batches, is_atomic: false, .. } => {
                Ok(Outcome::Offsets(vec![self.append(&batches[0]).await?]))
            }
            Call::Write { ref batches, acked, .. } => {
                let mut write = batches.iter().fold(self.store.atomic(), |write, it| {
                    match (it.expected, it.latest) {
                        (_, Some((key, last))) => write.append_if_latest(
                            &logs[it.log],
                            key.to_string(),
                            last,
                            records(it),
                        ),
                        (Some(end), _) => write.append_at(&logs[it.log], end, records(it)),
                        _ => write.append(&logs[it.log], records(it)),
                    }
                });
                if let Some((_, last)) = acked {
                    write = write.ack(consumer, last);
                }
                if self.is_task { write.commit_async().await } else { write.commit() }
                    .map(Outcome::Offsets)
            }
            Call::Ack(offset) if self.is_task => consumer.ack_async(offset).await.map(done),
            Call::Ack(offset) => consumer.ack(offset).map(done),
            // A trim that hits a shortage must be repeated.
            Call::Trim { log, offset } => loop {
                match logs[log].trim(offset) {
                    Err(error) if error.shortage().is_some() => std::thread::yield_now(),
                    trimmed => return trimmed.map(done),
                }
            },
            Call::Read { log, from, to } => {
                let end = to.map_or(Bound::Unbounded, Bound::Excluded);
                found(logs[log].records((Bound::Included(from), end)))
            }
            Call::Latest { log, key } => found(logs[log].latest(key.to_string()).transpose()),
            Call::KeyRecords { log, key, from } => found(match from {
                Some(from) => logs[log].key_records_from(key.to_string(), from),
                None => logs[log].key_records(key.to_string()),
            }),
            Call::Last { log, count } => found(logs[log].last(count)?.into_iter().map(Ok)),
            Call::Poll(count) => found(consumer.records().take(count)),
            Call::Start(log) => Ok(Outcome::Offset(logs[log].start_offset())),
            Call::End(log) => Ok(Outcome::Offset(logs[log].end_offset())),
            Call::Position => Ok(Outcome::Offset(consumer.position())),
            Call::Maintain => {
                self.clock.advance(2);
                if self.may_maintain { self.store.run_maintenance() } else { Ok(()) }.map(done)
            }
            Call::Fault | Call::Compacted(_) => Ok(Outcome::Done),
        }
    }

    async fn append(&self, batch: &Batch) -> Result<u64> {
        let (log, records) = (&self.logs[batch.log], records(batch));
        if let Some((key, last)) = batch.latest {
            if self.is_task {
                return log.append_if_latest_async(key.to_string(), last, records).await;
            }
            return log.append_if_latest(key.to_string(), last, records);
        }
        match (batch.expected, self.is_task) {
            (Some(end), true) => log.append_at_async(end, records).await,
            (Some(end), false) => log.append_at(end, records),
            (None, true) => log.append_async(records).await,
            (None, false) if records.len() == 1 => Ok(log.append_deferred(records)?.offset()),
            (None, false) => log.append(records),
        }
    }
}

/// Polls a future once, and drops it.
pub(crate) async fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    match poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

fn records(batch: &Batch) -> Vec<Record<'static>> {
    let record = |id: &u64| {
        let key = (id % KEYS).to_string();
        let record = if is_tombstone(*id) { Record::tombstone(key) } else { Record::new(key, "") };
        record.header("id", id.to_be_bytes())
    };
    batch.ids.iter().map(record).collect()
}

fn found(records: impl IntoIterator<Item = Result<StoredRecord>>) -> Result<Outcome> {
    let id = |it: &StoredRecord| {
        u64::from_be_bytes(*it.header("id").and_then(<[u8]>::first_chunk).expect("an id"))
    };
    let records = records.into_iter().map(|it| it.map(|it| (it.offset, id(&it))));
    records.collect::<Result<_>>().map(Outcome::Records)
}
