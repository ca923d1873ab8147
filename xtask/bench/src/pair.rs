//! Paired, interleaved measurement of Alluvium and a baseline.
//!
//! A slice is about a millisecond of work. Each round runs one Alluvium slice and two baseline
//! slices in random order, so that cache effects favour neither side. The result is the median of
//! the per-round ratios. The ratio between the two baseline slices shows the noise.

use std::hint::black_box;
use std::ops::Div;
use std::time::Instant;

use anyhow::{Result, ensure};

pub(super) use super::outcome::{Outcome, Quartiles, Target};
use fastrand::Rng;

/// The minimum number of rounds.
pub(super) const MIN_ROUNDS: usize = 501;

/// The benchmark runner.
#[derive(Clone, Debug)]
pub(super) struct Bench {
    is_smoke: bool,
    rounds: usize,
}

impl Bench {
    /// Creates a runner with at least [`MIN_ROUNDS`] rounds.
    pub(super) fn new(rounds: usize) -> Self {
        Self { rounds: rounds.max(MIN_ROUNDS), is_smoke: false }
    }

    /// Creates a runner for one round on tiny inputs.
    pub(super) const fn smoke() -> Self {
        Self { rounds: 1, is_smoke: true }
    }

    /// Returns whether this is a smoke run.
    pub(super) const fn is_smoke(&self) -> bool {
        self.is_smoke
    }

    /// Returns the Cargo profile of the programs to measure.
    pub(super) const fn profile(&self) -> &'static str {
        if self.is_smoke { "dev" } else { "bench" }
    }

    /// Writes back dirty pages, so that earlier load does not disturb a measurement.
    pub(super) fn settle(&self) {
        if !self.is_smoke {
            rustix::fs::sync();
        }
    }

    /// Returns an input size: `full`, or 1/64 of it in a smoke run.
    pub(super) fn size<T: Div<Output = T> + From<u8>>(&self, full: T) -> T {
        if self.is_smoke { full / T::from(64) } else { full }
    }

    /// Divides the round count for long slices, keeping it odd.
    pub(super) fn fewer(&self, divisor: usize) -> Self {
        Self { rounds: self.rounds.div_ceil(divisor) | 1, ..*self }
    }

    /// Raises the round count to at least `least`.
    pub(super) fn with_min_rounds(&self, least: usize) -> Self {
        Self { rounds: self.rounds.max(self.size(least)), ..*self }
    }

    /// Measures both sides. Each returns a value that depends on all of its work, so that none is
    /// optimized away. `work` is the amount per slice and its unit.
    ///
    /// # Errors
    ///
    /// Returns the first error from either side.
    pub(super) fn pair(
        &self,
        name: &'static str,
        work: (f64, &'static str),
        target: Target,
        ours: impl FnMut() -> Result<u64>,
        baseline: impl FnMut() -> Result<u64>,
    ) -> Result<Outcome> {
        self.sides(name, work, target, &mut NoSetup(ours), &mut NoSetup(baseline))
    }

    /// Like [`Self::pair`], for sides with untimed setup.
    ///
    /// # Errors
    ///
    /// Returns the first error from either side.
    pub(super) fn sides(
        &self,
        name: &'static str,
        (work, unit): (f64, &'static str),
        target: Target,
        ours: &mut dyn Slice,
        baseline: &mut dyn Slice,
    ) -> Result<Outcome> {
        let [ours, baseline, again] = self.times(&mut [ours, baseline], [0, 1, 1])?;
        let rate = |times: &[f64]| work / Quartiles::of(times.to_vec()).median;
        Ok(Outcome::new(name, unit, target, self.rounds).rates(rate(&ours), rate(&baseline)).speed(
            Quartiles::of(divided(&baseline, &ours)),
            Quartiles::of(divided(&again, &baseline)),
        ))
    }

    /// Measures the two-thread speedup as a ratio to the baseline's speedup. Each side has a
    /// one-thread and a two-thread variant that do the same total `work`.
    ///
    /// # Errors
    ///
    /// Returns the first error from either side.
    pub(super) fn scaling<'a>(
        &self,
        name: &'static str,
        (work, unit): ([f64; 2], &'static str),
        target: Target,
        ours: [&'a mut dyn Slice; 2],
        baseline: [&'a mut dyn Slice; 2],
    ) -> Result<Outcome> {
        let ([ours_one, ours_two], [baseline_one, baseline_two]) = (ours, baseline);
        let mut sides = [ours_one, ours_two, baseline_one, baseline_two];
        let [one, two, bare_one, bare_two, again_one, again_two] =
            self.times(&mut sides, [0, 1, 2, 3, 2, 3])?;
        let gain = divided(&one, &two);
        let bare_gain = divided(&bare_one, &bare_two);
        let again_gain = divided(&again_one, &again_two);
        let rate = |work: f64, times: &[f64]| work / Quartiles::of(times.to_vec()).median;
        let speed = Quartiles::of(divided(&gain, &bare_gain));
        let noise = Quartiles::of(divided(&bare_gain, &again_gain));
        Ok(Outcome::new(name, unit, target, self.rounds)
            .rates(rate(work[0], &two), rate(work[1], &bare_two))
            .speed(speed, noise)
            .count(("our gain", "speedup"), Quartiles::of(gain).median)
            .count(("the twin's gain", "baseline speedup"), Quartiles::of(bare_gain).median))
    }

    /// Returns the seconds that each turn took in each round. `turns` maps turns to sides, and
    /// every round runs them in random order.
    fn times<const TURNS: usize>(
        &self,
        sides: &mut [&mut dyn Slice],
        turns: [usize; TURNS],
    ) -> Result<[Vec<f64>; TURNS]> {
        let mut times = [const { Vec::new() }; TURNS];
        let mut order: [usize; TURNS] = std::array::from_fn(|turn| turn);
        let mut random = Rng::with_seed(7);
        let warm_up = self.rounds / 10;
        for round in 0..warm_up + self.rounds {
            random.shuffle(&mut order);
            for turn in order {
                let slice = &mut *sides[turns[turn]];
                slice.prepare()?;
                let (figure, seconds) = slice.timed()?;
                black_box(figure);
                if round >= warm_up {
                    times[turn].push(seconds);
                }
            }
        }
        Ok(times)
    }
}

/// Returns the per-round ratios.
pub(super) fn divided(over: &[f64], under: &[f64]) -> Vec<f64> {
    over.iter().zip(under).map(|(over, under)| over / under).collect()
}

/// One side of a pair.
pub(super) trait Slice {
    /// Runs untimed setup before a slice.
    ///
    /// # Errors
    ///
    /// Returns any setup error.
    fn prepare(&mut self) -> Result<()> {
        Ok(())
    }

    /// Runs one slice of work.
    ///
    /// # Errors
    ///
    /// Returns any error from the measured operation.
    fn run(&mut self) -> Result<u64>;

    /// Runs and times a slice, by default in wall-clock seconds.
    ///
    /// # Errors
    ///
    /// Returns any error from the measured operation.
    fn timed(&mut self) -> Result<(u64, f64)> {
        let start = Instant::now();
        let figure = self.run()?;
        Ok((figure, start.elapsed().as_secs_f64()))
    }
}

/// A side without setup.
struct NoSetup<F>(F);

impl<F: FnMut() -> Result<u64>> Slice for NoSetup<F> {
    fn run(&mut self) -> Result<u64> {
        (self.0)()
    }
}

/// Checks that an operation rejected corrupt input, which shows that its validation is active.
///
/// # Errors
///
/// Fails if the operation succeeded.
pub(super) fn ensure_rejected<T>(what: &str, result: &Result<T>) -> Result<()> {
    ensure!(result.is_err(), "{what} accepted corrupt input");
    Ok(())
}
