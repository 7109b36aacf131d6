//! Imports from the folders of a stopped MinIO, and the release of MinIO's files.

pub(crate) mod pass;
pub(crate) mod release;
pub(crate) mod release_space;
pub(crate) mod returned;
pub(crate) mod space;
