//! Analyzes the effect of a bucket policy on anonymous requests.

use ipnet::IpNet;

use super::{AccessPolicy, Effect, Named, Pattern, Statement};

/// Narrow networks count as public if together they have more IPv4 addresses than sixteen /8
/// networks.
const MAX_PRIVATE_ADDRESSES: u64 = 1 << 28;

impl AccessPolicy {
    /// Whether an Allow can apply to an anonymous request, even if only from some networks.
    pub fn may_allow_anonymous(&self) -> bool {
        self.statements.iter().any(Statement::may_allow_anonymous)
    }

    /// Whether, under some conditions, a Deny can apply to an anonymous request for `action` on a
    /// resource whose ARN begins with `prefix`.
    pub fn may_deny_anonymous(&self, action: &str, prefix: &str) -> bool {
        let wanted = Pattern::glob(&format!("{prefix}*"));
        self.with_effect(Effect::Deny).any(|(_, deny)| {
            let mut resources = deny.resources.patterns.iter();
            deny.names(None) != Named::No
                && deny.has_action(action)
                && (deny.resources.is_negated || resources.any(|it| it.may_overlap(&wanted)))
        })
    }
}

pub(super) fn is_public(statements: &[Statement]) -> bool {
    let anonymous_allows = statements.iter().filter(|it| it.may_allow_anonymous());
    let conditions = anonymous_allows.flat_map(|it| &it.conditions);
    let networks: Vec<_> = conditions.flat_map(|it| it.narrow_networks()).collect();
    let addresses: u64 = IpNet::aggregate(&networks).iter().map(ipv4_addresses).sum();
    addresses > MAX_PRIVATE_ADDRESSES || statements.iter().any(Statement::is_public)
}

fn ipv4_addresses(network: &IpNet) -> u64 {
    let has_ipv4 = match network {
        IpNet::V4(_) => true,
        IpNet::V6(network) => network.network().to_ipv4_mapped().is_some(),
    };
    let host_bits = network.max_prefix_len() - network.prefix_len();
    u64::from(has_ipv4) << host_bits.min(32)
}
