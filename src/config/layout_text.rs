//! Serializes a layout in its text form.

use holdfast_types::Layout;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(layout: &Layout, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(layout)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Layout, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}
