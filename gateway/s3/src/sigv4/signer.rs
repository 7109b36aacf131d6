//! Signs requests on behalf of a key, for the web console.

use http::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, InvalidHeaderValue};
use http::{Method, request};

use super::canonical::{Tabs, canonical_query, canonical_request, decode_query};
use super::credential::SecretKey;
use super::key::{ALGORITHM, SigningKey, sha256_hex, string_to_sign};
use super::scope::{AmzDate, CredentialScope};
use crate::header::SECURITY_TOKEN;

/// The query parameter with the id of a share link.
pub const SHARE_PARAMETER: &str = "x-holdfast-share";

const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// The credentials, scope and time with which to sign.
#[derive(Debug, Clone, Copy)]
pub struct Signer<'a> {
    /// The access key id.
    pub access_key: &'a str,
    /// The secret key.
    pub secret: &'a SecretKey,
    /// The session token of temporary credentials.
    pub token: Option<&'a str>,
    /// The service of the credential scope.
    pub service: &'a str,
    /// The region of the credential scope.
    pub region: &'a str,
    /// The time of signing, in milliseconds since 1970.
    pub now_ms: u64,
}

impl Signer<'_> {
    /// Signs all headers of a request, which must include `Host`. Without a `body` the payload is
    /// unsigned.
    ///
    /// # Errors
    /// If the access key or the region is not valid in a header.
    pub fn sign(
        &self,
        head: &mut request::Parts,
        body: Option<&[u8]>,
    ) -> Result<(), InvalidHeaderValue> {
        let hash = body.map_or_else(|| UNSIGNED.to_owned(), sha256_hex);
        let headers = &mut head.headers;
        headers.insert("x-amz-content-sha256", HeaderValue::try_from(&hash)?);
        headers.insert("x-amz-date", self.date().to_string().try_into()?);
        if let Some(token) = self.token {
            headers.insert(SECURITY_TOKEN, token.try_into()?);
        }
        let mut names: Vec<String> = headers.keys().map(ToString::to_string).collect();
        names.sort_unstable();
        let parameters = decode_query(head.uri.query().unwrap_or_default());
        let path = head.uri.path();
        let canonical = canonical_request(
            &head.method,
            path,
            &parameters,
            headers,
            &names,
            &hash,
            Tabs::Kept,
        );
        let authorization = format!(
            "{ALGORITHM} Credential={}/{}, SignedHeaders={}, Signature={}",
            self.access_key,
            self.scope(),
            names.join(";"),
            self.signature(self.secret, &canonical)
        );
        headers.insert(AUTHORIZATION, authorization.into_bytes().try_into()?);
        Ok(())
    }

    /// Returns the query of a share link: a presigned GET of `path` at `host` that is valid only
    /// while the share `id` exists.
    ///
    /// # Errors
    /// If `host` is not valid in a header.
    pub fn share_query(
        &self,
        id: &str,
        (host, path): (&str, &str),
        more: &[(&str, &str)],
        expires_secs: u64,
    ) -> Result<String, InvalidHeaderValue> {
        let credential = format!("{}/{}", self.access_key, self.scope());
        let (date, expires) = (self.date().to_string(), expires_secs.to_string());
        let own = [
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &date),
            ("X-Amz-Expires", &expires),
            ("X-Amz-SignedHeaders", "host"),
            (SHARE_PARAMETER, id),
        ];
        let bytes =
            |(name, value): &(&str, &str)| (name.as_bytes().to_vec(), value.as_bytes().to_vec());
        let token = self.token.map(|token| ("X-Amz-Security-Token", token));
        let parameters: Vec<_> = own.iter().chain(&token).chain(more).map(bytes).collect();
        let headers = HeaderMap::from_iter([(HOST, HeaderValue::try_from(host)?)]);
        let names = [HOST.to_string()];
        let canonical = canonical_request(
            &Method::GET,
            path,
            &parameters,
            &headers,
            &names,
            UNSIGNED,
            Tabs::Kept,
        );
        let signature = self.signature(&self.secret.for_share(id), &canonical);
        Ok(format!(
            "{}&X-Amz-Signature={signature}",
            canonical_query(&parameters)
        ))
    }

    fn signature(&self, secret: &SecretKey, canonical: &[u8]) -> String {
        let scope = self.scope();
        SigningKey::derive(secret, &scope).sign(&string_to_sign(self.date(), &scope, canonical))
    }

    fn date(&self) -> AmzDate {
        AmzDate::from_unix_secs(self.now_ms / 1000)
    }

    fn scope(&self) -> CredentialScope {
        CredentialScope {
            day: self.date().day(),
            region: self.region.to_owned(),
            service: self.service.to_owned(),
        }
    }
}
