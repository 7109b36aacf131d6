//! Release numbers, and which releases work together in a cluster.

/// This binary's release.
pub const CURRENT_RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The oldest release whose processes may run in a cluster together with this one. A cluster that
/// runs an older release must be stopped to upgrade it.
pub const OLDEST_PEER: &str = "0.23.0";

/// Whether `release` is `needed` or newer. False if either is not three numbers.
pub fn at_least(release: &str, needed: &str) -> bool {
    let numbers = |text: &str| -> Option<[u64; 3]> {
        let mut fields = text.split('.').map(|field| field.parse().ok());
        let numbers = [fields.next()??, fields.next()??, fields.next()??];
        fields.next().is_none().then_some(numbers)
    };
    matches!((numbers(release), numbers(needed)), (Some(release), Some(needed)) if release >= needed)
}
