//! Defines "a region has a blob": its placement there has at least K fragments without a debt.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *debt* is a row that
//! records a missing or damaged fragment for repair. K is the number of fragments that a read
//! needs.
//!
//! Every report, commit check and decision about copies in regions builds its SQL from these
//! conditions. That a placement exists does not mean that it is readable. It only means that the
//! region needs no *new* copy, because repair rebuilds a damaged placement from another region.
//!
//! A copy on demand (a cached copy, see `demand.rs`) may be dropped at any time. It can be read and
//! copied, but does not count as protection.

use crate::placement::drive_numbers::NUMBER_LEN;

/// How many fragments the row with the alias `$placed`, which has `layout` and `drives`, can lose.
///
/// K is the one or two digits before the `+` of an erasure layout, and 1 for copies.
macro_rules! spare_fragments {
    ($placed:literal) => {
        concat!(
            "LENGTH(",
            $placed,
            ".drives) / 4 - CASE WHEN ",
            $placed,
            ".layout LIKE '%+%' THEN CAST(RTRIM(SUBSTR(",
            $placed,
            ".layout, 1, 2), '+') AS BIGINT) ELSE 1 END"
        )
    };
}
pub(crate) use spare_fragments;

/// Whether the row of `placements` with the alias `$placed` has enough fragments to be read.
macro_rules! is_intact {
    ($placed:literal) => {
        concat!(
            "(SELECT COUNT(*) FROM debts AS damage WHERE damage.blob_id = ",
            $placed,
            ".blob_id AND damage.region = ",
            $placed,
            ".region AND damage.generation = ",
            $placed,
            ".generation) <= ",
            $crate::regions::intact::spare_fragments!($placed)
        )
    };
}
const _: () = assert!(NUMBER_LEN == 4 && holdfast_types::Layout::MAX_K < 100);

/// Whether the row of `placements` with the alias `$placed` is intact and not a copy on demand.
macro_rules! protects {
    ($placed:literal) => {
        concat!(
            $crate::regions::intact::is_intact!($placed),
            " AND NOT ",
            $crate::regions::demand::table::is_on_demand!(
                concat!($placed, ".blob_id"),
                concat!($placed, ".region")
            )
        )
    };
}

/// Whether the blob `$blob` can be read in some region, including from a copy on demand. `$which`
/// is as in [`is_held!`].
macro_rules! is_readable {
    ($blob:literal $(, $which:literal)?) => {
        concat!(
            "EXISTS (SELECT 1 FROM placements AS holder WHERE holder.blob_id = ",
            $blob,
            $(" AND holder.region ", $which,)?
            " AND ",
            $crate::regions::intact::is_intact!("holder"),
            ")"
        )
    };
}

/// Whether a region has an intact full copy of the blob `$blob`. `$which` selects the regions, as
/// in `"= $1"` or `"<> $1"`.
macro_rules! is_held {
    ($blob:literal, $which:expr) => {
        concat!(
            "EXISTS (SELECT 1 FROM placements AS holder WHERE holder.blob_id = ",
            $blob,
            " AND holder.region ",
            $which,
            " AND ",
            $crate::regions::intact::protects!("holder"),
            ")"
        )
    };
}

/// Whether a region has all bytes of `$owner`, which is a version or a fallback (an overwritten
/// version that is kept for a lagging region).
macro_rules! is_complete {
    ($owner:literal, $region:literal) => {
        concat!(
            "NOT EXISTS (SELECT 1 FROM slices AS own WHERE own.owner = ",
            $owner,
            " AND NOT ",
            $crate::regions::intact::is_held!("own.blob_id", concat!("= ", $region)),
            ")"
        )
    };
}

/// Whether each blob of the version or fallback `$owner` can be read in some region. `$which` is as
/// in [`is_held!`].
macro_rules! has_source {
    ($owner:literal $(, $which:literal)?) => {
        concat!(
            "NOT EXISTS (SELECT 1 FROM slices AS own WHERE own.owner = ",
            $owner,
            " AND NOT ",
            $crate::regions::intact::is_readable!("own.blob_id" $(, $which)?),
            ")"
        )
    };
}

/// Whether a region has a copy of a blob, of any kind, that is damaged beyond its parity.
macro_rules! is_damaged {
    ($blob:literal, $region:literal) => {
        concat!(
            "EXISTS (SELECT 1 FROM placements AS copied WHERE copied.blob_id = ",
            $blob,
            " AND copied.region = ",
            $region,
            " AND NOT (",
            $crate::regions::intact::is_intact!("copied"),
            "))"
        )
    };
}

/// Whether a region's full copy of a blob is damaged beyond its parity, so that it depends on
/// another region.
macro_rules! is_damaged_copy {
    ($blob:literal, $region:literal) => {
        concat!(
            "EXISTS (SELECT 1 FROM placements AS copied WHERE copied.blob_id = ",
            $blob,
            " AND copied.region = ",
            $region,
            " AND NOT (",
            $crate::regions::intact::is_intact!("copied"),
            ") AND NOT ",
            $crate::regions::demand::table::is_on_demand!("copied.blob_id", "copied.region"),
            " AND EXISTS (SELECT 1 FROM placements AS another \
             WHERE another.blob_id = copied.blob_id AND another.region <> copied.region))"
        )
    };
}
pub(crate) use {
    has_source, is_complete, is_damaged, is_damaged_copy, is_held, is_intact, is_readable, protects,
};
