//! The combinations of flags that `xflags` cannot express.

use anyhow::{Result, ensure};

use super::{Clients, Cluster};

impl Clients {
    /// Rejects flags that would have no effect together.
    pub fn validate(&self) -> Result<()> {
        ensure!(self.bench || self.baseline.is_none(), "`--baseline` requires `--bench`");
        ensure!(
            self.bootstrap.is_none() || !self.bench && self.soak.is_none(),
            "`--bootstrap` excludes `--bench` and `--soak`"
        );
        ensure!(
            self.bootstrap.is_some() || self.replication_factor.is_none() && !self.transactions,
            "`--replication-factor` and `--transactions` require `--bootstrap`"
        );
        Ok(())
    }
}

impl Cluster {
    /// Rejects flags that would have no effect together.
    pub fn validate(&self) -> Result<()> {
        let (has_faults, has_only) = (self.faults.is_some() || self.mutant, self.only.is_some());
        ensure!(
            self.bench || !self.smoke && self.out.is_none() && self.baseline.is_none(),
            "`--smoke`, `--baseline` and `--out` require `--bench`"
        );
        ensure!(
            !self.serve || !self.bench && !has_only,
            "`--serve` excludes `--bench` and `--only`"
        );
        ensure!(
            !has_faults || !self.serve && !self.bench && !has_only,
            "`--faults` and `--mutant` exclude `--serve`, `--bench` and `--only`"
        );
        ensure!(!self.mutant || self.broker.is_none(), "`--mutant` excludes `--broker`");
        ensure!(
            has_faults || !self.native && !self.transactions,
            "`--native` and `--transactions` require `--faults` or `--mutant`"
        );
        Ok(())
    }
}
