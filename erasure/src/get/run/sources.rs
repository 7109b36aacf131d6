//! Decides which blocks of a stripe to request first: the wanted blocks, or nearer blocks to
//! rebuild them from.
//!
//! Any `k` blocks of a stripe determine all others. Traffic between zones adds latency and, in
//! clouds, costs money, whereas decoding a block costs a thousandth of that. The blocks in this
//! process's zone are therefore read and the others rebuilt, whenever that fetches fewer blocks
//! from other zones.

use crate::put::quorum::FragmentSet;

/// Returns the blocks to request in order to obtain `wanted`. `healthy` are the blocks on healthy
/// drives, and `near` are those in this process's zone.
pub(crate) fn sources(
    wanted: FragmentSet,
    healthy: FragmentSet,
    near: FragmentSet,
    k: usize,
) -> FragmentSet {
    let direct = wanted.intersection(healthy);
    let far_if_direct = direct.difference(near).len();
    let far_if_rebuilt = k.saturating_sub(healthy.intersection(near).len());
    if far_if_rebuilt >= far_if_direct || healthy.len() < k {
        return direct;
    }
    // Wanted blocks first, which need no decoding, and data before parity.
    let mut best: Vec<usize> = healthy.iter().collect();
    best.sort_by_key(|&index| (!near.contains(index), !wanted.contains(index), index));
    best.into_iter().take(k).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(bits: u32) -> FragmentSet {
        (0..6).filter(|index| bits & (1 << index) != 0).collect()
    }

    fn far(blocks: FragmentSet, near: FragmentSet) -> usize {
        blocks.difference(near).len()
    }

    #[test]
    fn the_chosen_blocks_minimize_traffic_between_zones() {
        for (wanted, healthy, near) in (1..1 << 4)
            .flat_map(|wanted| (0..1 << 6).map(move |healthy| (wanted, healthy)))
            .flat_map(|(wanted, healthy)| (0..1 << 6).map(move |near| (wanted, healthy, near)))
        {
            let (wanted, healthy, near) = (set(wanted), set(healthy), set(near));
            let requested = sources(wanted, healthy, near, 4);
            assert!(
                requested.difference(healthy).is_empty(),
                "nobody in trouble is asked"
            );
            let is_sufficient =
                |blocks: FragmentSet| blocks.len() >= 4 || wanted.difference(blocks).is_empty();
            let others = (0..1 << 6).map(set);
            let others =
                others.filter(|it| it.difference(healthy).is_empty() && is_sufficient(*it));
            let Some(min_far_blocks) = others.map(|it| far(it, near)).min() else {
                continue;
            };
            if is_sufficient(requested) {
                assert_eq!(
                    far(requested, near),
                    min_far_blocks,
                    "{wanted:?} {healthy:?} {near:?}"
                );
            } else {
                // A wanted block is on an unhealthy drive. The blocks needed to rebuild it are
                // requested later.
                assert!(
                    far(requested, near) <= min_far_blocks,
                    "{wanted:?} {healthy:?} {near:?}"
                );
            }
        }
    }

    #[test]
    fn wanted_near_blocks_are_read_directly() {
        let all = set(0b11_1111);
        assert_eq!(sources(set(0b1111), all, set(0), 4), set(0b1111));
        assert_eq!(sources(set(0b1111), all, set(0b11_0000), 4), set(0b11_0011));
        assert_eq!(sources(set(0b1111), all, set(0b00_1100), 4), set(0b1111));
        assert_eq!(sources(set(0b0001), all, set(0b11_0000), 4), set(0b0001));
        assert_eq!(sources(set(0b0001), all, set(0b11_0110), 4), set(0b11_0110));
    }
}
