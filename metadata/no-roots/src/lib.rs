//! Takes the place of the crate `webpki-roots`, which only sqlx uses here.
//!
//! sqlx trusts this list beside `sslrootcert`, while libpq trusts the file alone. With an empty list the two agree.
//! `postgres_url/tls.rs` passes the system's authorities where a URL asks for them.

/// No authority is trusted unless the URL names it.
pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
