//! Random choices on top of `fastrand`.

pub trait Odds {
    /// Returns true with probability `1 / times`.
    fn one_in(&mut self, times: u64) -> bool;
}

impl Odds for fastrand::Rng {
    fn one_in(&mut self, times: u64) -> bool {
        self.u64(..times) == 0
    }
}
