//! Samples zones, nodes or drives without replacement, so that each item's probability of inclusion
//! is proportional to its weight.
//!
//! Making each single draw proportional to the weights does not achieve that. With drives of 200,
//! 100 and 100 GB and two copies, the first drive must get a copy of every blob, but would get one
//! only for five in six. The small drives would then fill up with a tenth of the space unused.
//!
//! Source: Brewer, "A simple procedure for sampling πpswor" (1975).

use rand::{Rng, RngExt as _};

/// Performs the first of `picks` draws from `items`, whose weights must be positive. Returns `None`
/// if there are no items.
///
/// For the next draw, pass the remaining items and one pick fewer. Cost: five passes over `items`.
pub(super) fn first_of<T>(
    items: impl Iterator<Item = (T, u64)> + Clone,
    picks: usize,
    rng: &mut impl Rng,
) -> Option<T> {
    let weights = || items.clone().map(|(_, weight)| weight as f64);
    let total: f64 = weights().sum();
    // If all items are drawn anyway, the draws only decide their order.
    let picks = if picks < weights().count() {
        picks as f64
    } else {
        1.0
    };
    let is_certain = |weight: f64| picks * weight >= total;
    let has_certain = weights().any(is_certain);
    let chance = |weight: f64| match has_certain {
        true if is_certain(weight) => weight,
        true => 0.0,
        false => weight * (total - weight) / (total - picks * weight),
    };
    let mut left = rng.random::<f64>() * weights().map(chance).sum::<f64>();
    let mut drawn = None;
    for (item, weight) in items.clone() {
        let chance = chance(weight as f64);
        if chance > 0.0 {
            drawn = Some(item);
            left -= chance;
            if left < 0.0 {
                break;
            }
        }
    }
    drawn
}
