//! Read-only queries. Each is bounded by its LIMIT or by the rows of one key or blob, and its index
//! scan stops at the end of the page.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod audit_rows;
pub(crate) mod buckets;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod duty;
pub(crate) mod folders;
pub(crate) mod found;
pub(crate) mod horizon;
pub(crate) mod housekeeping;
pub(crate) mod leases;
pub(crate) mod lifecycle;
pub(crate) mod listing;
pub(crate) mod marks;
pub(crate) mod notifications;
pub(crate) mod owners;
pub(crate) mod rate_limits;
pub(crate) mod reencode;
pub(crate) mod row_check;
pub(crate) mod samples;
pub(crate) mod scan;
pub(crate) mod sealing;
pub(crate) mod slices;
pub(crate) mod space;
pub(crate) mod tables;
pub(crate) mod totals;
pub(crate) mod transfer;
pub(crate) mod uploads;
pub(crate) mod versions;
