//! The origin of a request: its client's address and transport. Policy conditions and the access to
//! `/readyz` and `/metrics` depend on it.
//!
//! A worker sees a gateway as the peer of a forwarded request. The gateway therefore names the
//! client in a header, the *claim*, with an HMAC over that claim and the request. The HMAC key is
//! the secret of a root key: gateways and workers can read it from the metadata, and a client that
//! knows it has all rights anyway.

use std::net::{IpAddr, SocketAddr};

use hmac::{Hmac, KeyInit as _, Mac as _};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_net::server::{Scheme, UnknownClient};
use http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use http::request::Parts;
use sha2::Sha256;

/// The header that names the client. Its value is `ACCESS_KEY ADDRESS SCHEME HMAC`, with `proxy`
/// before the HMAC if the address is a proxy's.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("holdfast-forwarded");

/// The address and transport of a request's client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The address of the sender, in its canonical form.
    pub address: IpAddr,
    /// Whether the client used HTTPS.
    pub is_tls: bool,
    /// Whether the sender is a proxy that is not trusted to name the client.
    pub is_proxy: bool,
}

impl Origin {
    /// Returns the client's address, if it is known.
    pub(crate) fn client(self) -> Option<IpAddr> {
        (!self.is_proxy).then_some(self.address)
    }

    /// Returns the proxy that hides the client, if the client's address is unknown.
    pub fn unknown_client(self) -> Option<UnknownClient> {
        self.is_proxy.then(|| UnknownClient::behind(self.address))
    }

    /// Returns the client of the connection, as the listener reports it.
    pub(crate) fn of_connection(head: &Parts) -> Option<Self> {
        Some(Self {
            address: head.extensions.get::<SocketAddr>()?.ip().to_canonical(),
            is_tls: head.extensions.get::<Scheme>() == Some(&Scheme::Https),
            is_proxy: head.extensions.get::<UnknownClient>().is_some(),
        })
    }

    /// Returns the client that a gateway named, or else the client of the connection. Returns
    /// `None` if the gateway's claim can't be verified, because the gateway's own address must
    /// never stand in for the client's.
    pub(crate) async fn of(metadata: &Metadata, head: &Parts) -> Option<Self> {
        let Some(value) = head.headers.get(FORWARDED) else {
            return Self::of_connection(head);
        };
        let (claim, signature) = value.to_str().ok()?.rsplit_once(' ')?;
        let mut fields = claim.split(' ');
        let access_key = fields.next()?;
        let origin = Self {
            address: fields.next()?.parse().ok()?,
            is_tls: fields.next()? == "https",
            is_proxy: fields.next() == Some("proxy"),
        };
        let signature = hex::decode(signature).ok()?;
        let secret = root_secret(metadata, access_key).await.ok()??;
        let verified = mac(&secret, claim, head).verify_slice(&signature);
        verified.is_ok().then_some(origin)
    }
}

/// Names the client in a request that is about to be forwarded. Replaces any such header that the client sent.
pub(crate) async fn add_forwarded_header(
    metadata: &Metadata,
    root_access_key: &str,
    head: &mut Parts,
) -> Result<(), MetadataError> {
    let key = signing_key(metadata, root_access_key).await?;
    let signed = key.zip(Origin::of_connection(head));
    let value = signed.and_then(|((access_key, secret), origin)| {
        let scheme = if origin.is_tls { "https" } else { "http" };
        let proxy = if origin.is_proxy { " proxy" } else { "" };
        let claim = format!("{access_key} {} {scheme}{proxy}", origin.address);
        let signature = hex::encode(mac(&secret, &claim, head).finalize().into_bytes());
        HeaderValue::from_bytes(format!("{claim} {signature}").as_bytes()).ok()
    });
    let value = value.unwrap_or(HeaderValue::from_static("unknown"));
    head.headers.insert(FORWARDED, value);
    Ok(())
}

/// Returns the id and secret of this process's root key, or of another root key if that was
/// replaced since the process started.
async fn signing_key(
    metadata: &Metadata,
    configured_key: &str,
) -> Result<Option<(String, String)>, MetadataError> {
    if let Some(secret) = root_secret(metadata, configured_key).await? {
        return Ok(Some((configured_key.to_owned(), secret)));
    }
    for key in metadata.keys().await? {
        if key.is_unlimited_root()
            && let Some(secret) = root_secret(metadata, &key.access_key).await?
        {
            return Ok(Some((key.access_key, secret)));
        }
    }
    Ok(None)
}

async fn root_secret(
    metadata: &Metadata,
    access_key: &str,
) -> Result<Option<String>, MetadataError> {
    let context = match metadata.request_context(Some(access_key), None).await {
        Err(MetadataError::Secret(_)) => return Ok(None),
        context => context?,
    };
    let root = context.caller.filter(|it| it.identity.is_cluster_root());
    Ok(root.and_then(|root| root.signing_secret(None)))
}

/// Computes the HMAC of a claim. It covers the request's own signature, so the header is useless
/// for another request and expires with this request.
fn mac(secret: &str, claim: &str, head: &Parts) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(secret.as_bytes()).expect("HMAC takes a key of any length");
    let (method, path) = (&head.method, head.uri.path());
    mac.update(format!("{FORWARDED}\n{claim}\n{method}\n{path}\n").as_bytes());
    let authorization = head.headers.get(AUTHORIZATION);
    mac.update(authorization.map_or(&[], HeaderValue::as_bytes));
    mac
}
