//! Group commit: one thread syncs on behalf of all waiting writers.
//!
//! A writer that arrives during a round waits for the next, which any waiting or arriving writer
//! may lead. Finishing a round wakes only its own writers and the next leader. The standard
//! library's condition variable is used because it wakes all waiters at once, not in a chain.

use std::sync::PoisonError;
use std::time::Duration;

use crate::sync::broadcast::{Condvar, Mutex, MutexGuard};

/// Coordinates rounds of group commit.
#[derive(Debug, Default)]
pub struct GroupCommit {
    state: Mutex<State>,
    /// Signals the end of a round. Indexed by the parity of the round number.
    done: [Condvar; 2],
    /// Wakes the leader once enough writers have joined.
    gathered: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Whether a leader is gathering writers or syncing.
    is_led: bool,
    /// The numbers of rounds started and finished.
    begun: u64,
    ended: u64,
    /// Writers waiting for the next round, including its leader.
    waiting: usize,
    /// Async appends that wait for the next round. One of the writers commits for all of them.
    tasks: usize,
    /// The group size that the leader is waiting for, or 0.
    wanted: usize,
    /// The group size that the last successful round predicts for the next, and its sync time.
    last_count: usize,
    last_took: Duration,
    /// The number of truncations. A truncation invalidates a running round.
    lower_count: u64,
}

impl State {
    /// Returns the size of the next round so far.
    const fn group_size(&self) -> usize {
        self.waiting + self.tasks
    }
}

impl GroupCommit {
    /// Joins or leads rounds until `is_over` returns `true` or a callback fails. `work` syncs and
    /// returns the time taken.
    ///
    /// # Errors
    ///
    /// Returns the error of `is_over`, or that of `work` if this thread ran it.
    pub fn join<E>(
        &self,
        is_over: impl Fn() -> Result<bool, E>,
        work: impl Fn() -> Result<Duration, E>,
    ) -> Result<(), E> {
        let mut mine = 0;
        let mut state = self.lock();
        let result = loop {
            match is_over() {
                Ok(false) => {}
                Ok(true) => break Ok(()),
                Err(error) => break Err(error),
            }
            if mine <= state.ended {
                mine = state.begun + 1;
                state.waiting += 1;
                if state.group_size() == state.wanted {
                    self.gathered.notify_one();
                }
            }
            if state.is_led {
                state = wait(&self.done[parity(mine)], state);
                continue;
            }
            self.lead(state, &work)?;
            if matches!(is_over(), Ok(true)) {
                return Ok(());
            }
            state = self.lock();
        };
        self.leave(state, mine);
        result
    }

    /// Counts an async append as a member of the next round, so that leaders wait for tasks as they
    /// do for threads.
    pub(super) fn count_task(&self) {
        let mut state = self.lock();
        state.tasks += 1;
        if state.group_size() == state.wanted {
            self.gathered.notify_one();
        }
    }

    /// Runs the next round, then wakes its writers.
    fn lead<'a, E>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        work: impl Fn() -> Result<Duration, E>,
    ) -> Result<(), E> {
        state.is_led = true;
        state = self.gather(state);
        state.begun += 1;
        let count = std::mem::take(&mut state.waiting) + std::mem::take(&mut state.tasks);
        let mut led = RoundGuard { group: self, round: state.begun, count, took: None };
        drop(state);
        led.took = Some(work()?);
        Ok(())
    }

    /// Leaves without leading, and passes on the wakeup in case this thread was chosen to lead.
    fn leave(&self, mut state: MutexGuard<'_, State>, mine: u64) {
        if mine > state.begun {
            state.waiting -= 1;
        }
        let is_next_due = !state.is_led && state.waiting > 0;
        let next = state.begun + 1;
        drop(state);
        if is_next_due {
            self.done[parity(next)].notify_one();
        }
    }

    /// Waits for as many writers as the last round had, since they are likely to return.
    ///
    /// Stops after a turn without arrivals, or after twice the last sync time. Each turn is capped
    /// at [`MAX_TURN`]. A writer that was alone in the last round does not wait.
    fn gather<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        state.wanted = state.last_count;
        for _ in 0..GATHERING_TURNS {
            let (before, turn) = (state.group_size(), turn_after(state.last_took));
            if before >= state.wanted {
                break;
            }
            let gathering =
                self.gathered.wait_timeout_while(state, turn, |it| it.group_size() < it.wanted);
            (state, _) = gathering.unwrap_or_else(PoisonError::into_inner);
            if state.group_size() <= before {
                break;
            }
        }
        state.wanted = 0;
        state
    }

    /// Returns the number of calls to [`Self::lower`].
    pub(super) fn lower_count(&self) -> u64 {
        self.lock().lower_count
    }

    /// Applies a change that invalidates any running round.
    pub(super) fn lower<T>(&self, change: impl FnOnce() -> T) {
        let mut state = self.lock();
        state.lower_count += 1;
        change();
    }

    /// Applies `change` unless [`Self::lower`] was called since `lower_count` was read.
    pub(super) fn unless_lowered(&self, lower_count: u64, change: impl FnOnce()) {
        let state = self.lock();
        if state.lower_count == lower_count {
            change();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Guard that ends a round and wakes its writers, even if the leader panics.
struct RoundGuard<'a> {
    group: &'a GroupCommit,
    round: u64,
    count: usize,
    /// The sync time, or `None` if the round failed.
    took: Option<Duration>,
}

impl Drop for RoundGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.group.lock();
        state.is_led = false;
        state.ended = self.round;
        if let Some(took) = self.took {
            // Tasks return through a queue, so a busy runtime splits them into groups. Those would
            // take turns for ever, unless the next leader also waits for this round's members.
            state.last_count = self.count + state.tasks;
            state.last_took = took;
        }
        let is_next_due = state.waiting > 0;
        // Unlock first, because woken threads need the lock.
        drop(state);
        if is_next_due {
            self.group.done[parity(self.round + 1)].notify_one();
        }
        if self.count > 1 {
            self.group.done[parity(self.round)].notify_all();
        }
    }
}

fn wait<'a>(condvar: &Condvar, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
    condvar.wait(state).unwrap_or_else(PoisonError::into_inner)
}

/// Returns the index of a round's condition variable.
const fn parity(round: u64) -> usize {
    if round.is_multiple_of(2) { 0 } else { 1 }
}

/// Returns how long the leader waits between checks for new writers.
fn turn_after(last_took: Duration) -> Duration {
    (last_took / TURNS_PER_SYNC).min(MAX_TURN)
}

/// Checks for new writers per sync time of the last round.
const TURNS_PER_SYNC: u32 = 4;

/// Caps a turn, so that one disk stall does not delay the next round.
const MAX_TURN: Duration = Duration::from_millis(2);

/// The maximum number of turns. Zero under the model checker, which does not model time.
const GATHERING_TURNS: u32 = if cfg!(all(test, shuttle)) { 0 } else { 2 * TURNS_PER_SYNC };

#[cfg(all(test, not(shuttle)))]
mod tests {
    use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
    use std::thread;

    use super::*;

    /// A model log that counts appended and durable records.
    #[derive(Default)]
    struct Log {
        group: GroupCommit,
        end: AtomicI64,
        durable: AtomicI64,
        syncs: AtomicUsize,
    }

    impl Log {
        fn append(&self, work: impl Fn() -> Result<(), &'static str>) -> Result<(), &'static str> {
            let mine = self.end.fetch_add(1, Ordering::SeqCst) + 1;
            self.group.join(
                || Ok(self.durable.load(Ordering::SeqCst) >= mine),
                || {
                    let end = self.end.load(Ordering::SeqCst);
                    work()?;
                    self.syncs.fetch_add(1, Ordering::SeqCst);
                    self.durable.fetch_max(end, Ordering::SeqCst);
                    Ok(Duration::ZERO)
                },
            )
        }
    }

    #[test]
    fn a_single_thread_runs_one_round_per_call_without_gathering() {
        let log = Log::default();
        for _ in 0..100 {
            log.append(|| Ok(())).unwrap();
        }
        assert_eq!(log.syncs.load(Ordering::SeqCst), 100);
        assert_eq!(log.group.lock().last_count, 1);
    }

    #[test]
    fn callers_that_arrive_during_a_round_share_the_next() {
        const COUNT: usize = 20;
        let log = Log::default();
        thread::scope(|scope| {
            let all_wait = || {
                scope.spawn(|| log.append(|| Ok(())).unwrap());
                Ok::<(), &str>(())
            };
            log.append(|| {
                for _ in 0..COUNT {
                    all_wait()?;
                }
                while log.group.lock().waiting < COUNT {
                    thread::yield_now();
                }
                Ok(())
            })
            .unwrap();
        });
        assert_eq!(log.syncs.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn a_failed_round_fails_its_leader_and_the_others_continue() {
        let log = Log::default();
        assert_eq!(log.append(|| Err("a failure")), Err("a failure"));
        log.append(|| Ok(())).unwrap();
        assert_eq!(log.durable.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn a_leader_waits_a_part_of_the_last_sync_and_never_as_long_as_a_stall() {
        assert_eq!(turn_after(Duration::from_micros(400)), Duration::from_micros(100));
        assert_eq!(turn_after(Duration::from_secs(20)), MAX_TURN);
    }

    #[test]
    fn a_failed_round_does_not_affect_the_next() {
        let rounds = GroupCommit::default();
        let join = |result: Result<Duration, &'static str>| {
            let is_done = std::cell::Cell::new(false);
            let work = || {
                is_done.set(true);
                result
            };
            assert_eq!(rounds.join(|| Ok(is_done.get()), work).is_ok(), result.is_ok());
            let state = rounds.lock();
            (state.last_count, state.last_took)
        };
        assert_eq!(join(Err("a failure")), (0, Duration::ZERO));
        assert_eq!(join(Ok(Duration::from_millis(3))), (1, Duration::from_millis(3)));
        assert_eq!(join(Err("a failure")), (1, Duration::from_millis(3)));
    }

    #[test]
    fn a_panic_ends_its_round_and_the_others_continue() {
        let log = &Log::default();
        let one_waits = || {
            while log.group.lock().waiting < 1 {
                thread::yield_now();
            }
        };
        thread::scope(|scope| {
            let work = move || {
                scope.spawn(move || log.append(|| Ok(())).unwrap());
                one_waits();
                panic!("in the work")
            };
            let leader = scope.spawn(move || log.append(work));
            leader.join().unwrap_err();
        });
        log.append(|| Ok(())).unwrap();
        assert_eq!(log.durable.load(Ordering::SeqCst), 3);
        let state = log.group.lock();
        assert_eq!((state.waiting, state.is_led, state.begun), (0, false, state.ended));
    }

    #[test]
    fn no_caller_is_left_waiting_however_rounds_end() {
        let log = Log::default();
        let failures = AtomicUsize::new(0);
        let append_many = |seed: usize| {
            for turn in seed..seed + 200 {
                let work = || if turn.is_multiple_of(7) { Err("a failure") } else { Ok(()) };
                let failed = log.append(work).is_err();
                failures.fetch_add(usize::from(failed), Ordering::SeqCst);
            }
        };
        thread::scope(|scope| {
            for seed in 0..16 {
                let append_many = &append_many;
                scope.spawn(move || append_many(seed));
            }
        });
        let state = log.group.lock();
        assert_eq!((state.waiting, state.is_led, state.begun), (0, false, state.ended));
        assert!(failures.load(Ordering::SeqCst) > 0);
    }

    #[test]
    fn a_concurrently_lowered_offset_is_not_raised() {
        let rounds = GroupCommit::default();
        let before = rounds.lower_count();
        rounds.unless_lowered(before, || {});
        rounds.lower(|| {});
        rounds.unless_lowered(before, || panic!("raised"));
    }
}
