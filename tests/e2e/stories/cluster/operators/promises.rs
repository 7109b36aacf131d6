//! Promises of `serve` that a cluster keeps too: long downloads, freed space, the root key.
