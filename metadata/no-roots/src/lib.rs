//! Takes the place of the crate `webpki-roots`, which only sqlx uses here.
//!
//! sqlx trusts this list of root certificates in addition to the file in `sslrootcert`, while libpq
//! trusts only the file. With an empty list, sqlx behaves like libpq. `postgres_url/tls.rs` passes
//! the system's certificate authorities if a URL asks for them.

/// No authority is trusted unless the URL names it.
pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
