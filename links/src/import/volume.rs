//! Imports from the drive folders of a stopped MinIO (its *volume*), and the *release*, which
//! deletes MinIO's files once they are copied.

pub(crate) mod pass;
pub(crate) mod release;
pub(crate) mod release_space;
pub(crate) mod returned;
pub(crate) mod space;
