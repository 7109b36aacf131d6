//! Nodes and drives that are cloned, frozen, misconfigured or drained.
