//! Copies on demand: a policy's rules for them, and the use of their budgets.

use holdfast_metadata::regions::demand::{DemandRule, DemandUsage};
use serde::{Deserialize, Serialize};

use crate::error::AdminError;

/// A region that gets its own copy of the objects that are often read there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DemandRuleView {
    /// The region.
    pub region: String,
    /// How many reads in the region cause a copy.
    pub reads: u32,
    /// The most bytes of such copies, without parity.
    pub budget_bytes: u64,
}

impl DemandRuleView {
    pub(crate) fn parse(&self) -> Result<DemandRule, AdminError> {
        Ok(DemandRule {
            region: super::named(&self.region)?,
            reads: self.reads,
            budget_bytes: self.budget_bytes,
        })
    }
}

impl From<&DemandRule> for DemandRuleView {
    fn from(rule: &DemandRule) -> Self {
        Self {
            region: rule.region.to_string(),
            reads: rule.reads,
            budget_bytes: rule.budget_bytes,
        }
    }
}

/// The copies on demand of one policy in one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DemandUsageView {
    /// The region.
    pub region: String,
    /// The policy.
    pub policy: String,
    /// The budget. 0: the policy has no rule for the region any more, and its copies are being dropped.
    pub budget_bytes: u64,
    /// Copied objects or parts, including the pending ones.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How many of them are queued or being transferred.
    pub pending: u64,
    /// How many copies were dropped so far.
    pub dropped: u64,
}

impl From<DemandUsage> for DemandUsageView {
    fn from(usage: DemandUsage) -> Self {
        Self {
            budget_bytes: usage.budget_bytes(),
            region: usage.region.to_string(),
            policy: usage.policy,
            blobs: usage.blobs,
            bytes: usage.bytes,
            pending: usage.pending,
            dropped: usage.dropped,
        }
    }
}
