//! Estimates the probability of losing a blob, by a formula and by the exact Markov chain, and the
//! time that repair takes.
//!
//! In the model, each of a blob's `n = k + m` fragments fails independently. Its drive fails at the
//! rate `λ`. It is silently corrupted (rots) at the rate `λc`, which a scrub detects every `S`.
//! Each failed fragment is rebuilt within `T`. The blob is lost when more than `m` fragments are
//! missing at once.
//!
//! The model omits correlated failures (drives of one batch, a shared power supply, software,
//! operators), which lose more data than the failures it covers. Quote a result together with its
//! inputs, and never as a guarantee.
//!
//! Sources: Backblaze, "Cloud Storage Durability" (2018), whose fixed windows give a factor `m + 1`
//! more than this continuous model; Angus, "On computing MTBF for a k-out-of-n:G repairable system"
//! (1988) for the chain; Ford et al., "Availability in Globally Distributed Storage Systems" (2010)
//! for why the model is optimistic.

use std::collections::HashMap;

use holdfast_types::Drive;

/// Hours in a year.
pub const HOURS_PER_YEAR: f64 = 24.0 * 365.25;

/// The inputs of the durability model. Rates are per year, and times are in years.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DurabilityInputs {
    /// Number of fragments needed to read the blob.
    pub k: u8,
    /// Number of fragments that may be lost.
    pub m: u8,
    /// `λ`: the failure rate of a fragment's drive.
    pub failures_per_year: f64,
    /// `λc`: the rate at which a fragment is silently corrupted.
    pub rot_per_year: f64,
    /// `T`: the time from a drive's failure until its fragments are rebuilt.
    pub repair_years: f64,
    /// `S`: the interval between two scrubs of a fragment.
    pub scrub_years: f64,
}

impl DurabilityInputs {
    /// Converts an annualised failure rate (AFR) to a continuous failure rate. At an AFR of 0.03,
    /// 97 of 100 drives survive a year.
    pub fn rate_of_afr(afr: f64) -> f64 {
        -(1.0 - afr).ln()
    }

    /// Returns `q`, the fraction of time for which a fragment is missing or corrupt.
    pub fn unavailable_fraction(&self) -> f64 {
        let unnoticed = self.scrub_years / 2.0 + self.repair_years;
        self.failures_per_year * self.repair_years + self.rot_per_year * unnoticed
    }

    /// Returns the rate at which a fragment fails from either cause.
    pub fn rate(&self) -> f64 {
        self.failures_per_year + self.rot_per_year
    }

    /// Returns a blob's expected losses per year, by the formula `n · C(n−1, m) · (λ + λc) · q^m`.
    ///
    /// This is the leading term in `q` of the Markov chain's result. It is accurate while `q` is
    /// far below 1, and too high otherwise.
    pub fn losses_per_year(&self) -> f64 {
        let n = f64::from(self.k) + f64::from(self.m);
        n * binomial(n - 1.0, self.m)
            * self.rate()
            * self.unavailable_fraction().powi(i32::from(self.m))
    }

    /// Returns a blob's expected losses per year, by the Markov chain.
    ///
    /// While `i` fragments are missing, fragments fail at the rate `aᵢ = (n − i)·(λ + λc)` and are
    /// repaired at the rate `bᵢ = i / T'`. `T' = q / (λ + λc)` is the mean time for which a
    /// fragment is missing.
    ///
    /// `MTTDL = Σ hᵢ` with `h₀ = 1/a₀` and `hᵢ = 1/aᵢ + (bᵢ/aᵢ)·hᵢ₋₁`, where `hᵢ` is the mean time
    /// to get from `i` to `i + 1` missing fragments.
    pub fn losses_per_year_by_chain(&self) -> f64 {
        let rate = self.rate();
        if rate <= 0.0 {
            return 0.0;
        }
        let mean_outage = self.unavailable_fraction() / rate;
        let n = f64::from(self.k) + f64::from(self.m);
        let (mut step, mut years_until_loss) = (0.0, 0.0);
        for missing in 0..=self.m {
            let missing = f64::from(missing);
            let failure_rate = (n - missing) * rate;
            let repair_rate = if missing == 0.0 {
                0.0
            } else {
                missing / mean_outage
            };
            step = 1.0 / failure_rate + repair_rate / failure_rate * step;
            years_until_loss += step;
        }
        1.0 / years_until_loss
    }

    /// Returns the additional losses per year from the destruction of whole zones. The `zones` hold
    /// equal shares of the blob. Each is destroyed `zone_losses_per_year` times a year and rebuilt
    /// within `rebuild_years`.
    ///
    /// The result is
    /// `Z·λz·P(more than m − ⌈n/Z⌉ further fragments fail during the rebuild) + Z·(Z−1)·λz²·Tz`.
    /// The second term applies only if two zones together hold more than `m` fragments. If a single
    /// zone does, the result is `Z·λz`.
    pub fn zone_losses_per_year(
        &self,
        zones: u32,
        zone_losses_per_year: f64,
        rebuild_years: f64,
    ) -> f64 {
        if zones < 2 {
            return zone_losses_per_year * f64::from(zones);
        }
        let (n, zone_count) = (u32::from(self.k) + u32::from(self.m), f64::from(zones));
        let in_zone = n.div_ceil(zones);
        let Some(spare) = u32::from(self.m).checked_sub(in_zone) else {
            return zone_count * zone_losses_per_year;
        };
        let unnoticed = self.scrub_years / 2.0 + rebuild_years;
        let failure_rate = self.failures_per_year * rebuild_years + self.rot_per_year * unnoticed;
        let single_zone_losses = zone_count
            * zone_losses_per_year
            * binomial_tail(spare, n - in_zone, failure_rate.min(1.0));
        let two_zone_losses =
            zone_count * (zone_count - 1.0) * zone_losses_per_year.powi(2) * rebuild_years;
        if 2 * in_zone > u32::from(self.m) {
            single_zone_losses + two_zone_losses
        } else {
            single_zone_losses
        }
    }
}

/// Returns the losses per year of a blob stored in two regions. Each region loses its copy at the
/// rate `losses_per_year` and refetches it from the other within `refetch_years`.
pub fn losses_of_two_regions(losses_per_year: f64, refetch_years: f64) -> f64 {
    2.0 * losses_per_year.powi(2) * refetch_years
}

/// Converts a loss rate to nines of annual durability. 11 nines means that one blob in 10^11 is
/// lost per year.
pub fn nines(losses_per_year: f64) -> f64 {
    -losses_per_year.log10()
}

/// The inputs for estimating how long the repair of a lost drive takes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RepairInputs {
    /// Hours until the drive is treated as lost.
    pub detect_hours: f64,
    /// Bytes that were stored on the drive.
    pub drive_bytes: f64,
    /// Number of drives that take part in the repair.
    pub helpers: f64,
    /// Number of drives that share the writes. See [`repair_writers`].
    pub writers: f64,
    /// Repair throughput of each drive, reads and writes combined.
    pub helper_bytes_per_second: f64,
    /// Rate at which the workers can read over the network.
    pub network_bytes_per_second: f64,
}

impl RepairInputs {
    /// Returns the repair time: the detection time plus the time at the slowest of three
    /// bottlenecks. For each lost fragment, the helpers read `k` fragments and write one, the
    /// workers receive `k` over the network, and the writers store one.
    pub fn hours(&self, k: u8) -> f64 {
        let (k, rate) = (f64::from(k), self.helper_bytes_per_second);
        let helpers = (k + 1.0) / (self.helpers.max(1.0) * rate);
        let network = k / self.network_bytes_per_second;
        let writers = 1.0 / (self.writers * rate);
        self.detect_hours + self.drive_bytes * helpers.max(network).max(writers) / 3600.0
    }
}

/// Returns how many of `drives` can receive the fragments of a lost drive, in the worst case.
/// `width` is the number of fragments of a blob. If there are no more drives than that, only the
/// replacement drive can. If all nodes or all zones hold equal shares of a blob, a rebuilt fragment
/// must stay in its node or zone.
pub fn repair_writers(drives: &[&Drive], width: u8) -> usize {
    let width = usize::from(width);
    if drives.len() <= width {
        return 1;
    }
    let smallest = |domain: fn(&Drive) -> &str| {
        let mut sizes: HashMap<&str, usize> = HashMap::new();
        for drive in drives {
            *sizes.entry(domain(drive)).or_default() += 1;
        }
        let has_equal_shares = width.is_multiple_of(sizes.len());
        sizes.into_values().min().filter(|_| has_equal_shares)
    };
    let domains = [smallest(|it| &it.node), smallest(|it| &it.zone)];
    let group = domains.into_iter().flatten().min().unwrap_or(drives.len());
    (group - 1).max(1)
}

/// Returns the binomial coefficient `C(n, r)` for small integers.
fn binomial(n: f64, r: u8) -> f64 {
    (0..r).fold(1.0, |product, at| {
        product * (n - f64::from(at)) / (f64::from(at) + 1.0)
    })
}

/// Returns the probability that more than `spare` of `n` independent events occur, each with
/// probability `p`. Sums the tail directly, smallest term first, because subtracting from 1 would
/// lose the precision of a tiny result.
fn binomial_tail(spare: u32, n: u32, p: f64) -> f64 {
    (spare + 1..=n)
        .rev()
        .map(|count| {
            let r = u8::try_from(count).expect("a blob has at most 48 fragments");
            let others = i32::try_from(n - count).expect("a blob has at most 48 fragments");
            binomial(f64::from(n), r) * p.powi(i32::from(r)) * (1.0 - p).powi(others)
        })
        .sum()
}

#[cfg(test)]
mod tests;
