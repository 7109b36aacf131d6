//! A request's headers as the operations see them, and the rejection of unsupported features.
//!
//! A presigner may move (*hoist*) headers into the query, where they are signed too. Such
//! parameters count as headers here. A header of an unsupported feature gets 501 before any work is
//! done, so that an object that the client believes to be encrypted or locked is never stored
//! without that protection.

use holdfast_model::timestamp::Timestamp;
use http::header::Entry;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::checksum::ChecksumHasher;
use super::error::S3Error;
use super::header;
use super::op::ChecksumAlgorithm;
use super::query::Query;

/// A request's headers, including those hoisted into its query.
#[derive(Debug, Clone)]
pub struct Headers {
    map: HeaderMap,
    /// A bitmap with one bit set for each header name (see [`bit_of`]). An operation looks up
    /// dozens of absent headers, and the bitmap rules out most without hashing.
    names: u128,
}

impl Headers {
    /// Collects the headers of a request, and rejects those of unsupported features.
    ///
    /// # Errors
    /// `NotImplemented` or `InvalidArgument`.
    pub fn of(head: &Parts, query: &Query) -> Result<Self, S3Error> {
        let headers = Self::of_unchecked(head, query)?;
        headers.check_features()?;
        Ok(headers)
    }

    /// Collects the headers of a request for authorization, which precedes
    /// [`Self::check_features`].
    ///
    /// # Errors
    /// `InvalidArgument` if a hoisted query parameter is not a valid header.
    pub fn of_unchecked(head: &Parts, query: &Query) -> Result<Self, S3Error> {
        let mut headers = head.headers.clone();
        let is_presigned = query.is_presigned();
        for (name, value) in query.iter() {
            let name = name.to_ascii_lowercase();
            let is_amz_header = name.starts_with("x-amz-") && !is_not_hoisted(&name, value);
            let is_header = is_amz_header || (is_presigned && is_hoisted(&name));
            if !is_header {
                continue;
            }
            // For content headers, a real header overrides the query, because browsers extend the
            // signed value.
            if CONTENT_HEADERS.contains(&name.as_str()) && head.headers.contains_key(&name) {
                continue;
            }
            let invalid = || S3Error::invalid_argument("Invalid header", &name, value);
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
            // A client may send a value both in the signed query and as a header.
            if !headers.get_all(&name).iter().any(|sent| *sent == value) {
                headers.append(name, value);
            }
        }
        Ok(Self::unchecked(headers))
    }

    /// Treats a form's fields as headers, without calling [`Self::check_features`].
    pub fn unchecked(fields: HeaderMap) -> Self {
        let bits = fields.keys().map(bit_of);
        let names = bits.fold(0, |all, bit| all | bit);
        Self { map: fields, names }
    }

    /// Makes a `+` in the copy source a literal plus, as in MinIO. This affects both the operation
    /// and policy conditions.
    pub fn keep_plus_in_copy_source(&mut self) {
        let Entry::Occupied(mut source) = self.map.entry(header::COPY_SOURCE) else {
            return;
        };
        for value in source.iter_mut() {
            let pieces: Vec<_> = value.as_bytes().split(|byte| *byte == b'+').collect();
            *value = HeaderValue::from_bytes(&pieces.join(&b"%2B"[..]))
                .expect("a valid value stays valid with %2B in it");
        }
    }

    fn may_have(&self, name: &HeaderName) -> bool {
        self.names & bit_of(name) != 0
    }

    fn has(&self, name: &HeaderName) -> bool {
        self.may_have(name) && self.map.contains_key(name)
    }

    /// Treats a form's fields as headers, and rejects those of unsupported features.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn of_form(fields: HeaderMap) -> Result<Self, S3Error> {
        let headers = Self::unchecked(fields);
        headers.check_features()?;
        Ok(headers)
    }

    /// Returns the single value of a header as trimmed text.
    ///
    /// # Errors
    /// `InvalidArgument` if the header has several different values, or a value that is not UTF-8.
    pub fn get(&self, name: &HeaderName) -> Result<Option<&str>, S3Error> {
        if !self.may_have(name) {
            return Ok(None);
        }
        let mut values = self.map.get_all(name).iter();
        let Some(first) = values.next() else {
            return Ok(None);
        };
        if values.any(|other| other != first) {
            let message = "The header must be given once";
            return Err(S3Error::invalid_argument(message, name.as_str(), ""));
        }
        text(name, first).map(Some)
    }

    /// Returns all values of a list header, joined with commas.
    ///
    /// # Errors
    /// `InvalidArgument` if a value is not UTF-8.
    pub fn joined(&self, name: &HeaderName) -> Result<Option<String>, S3Error> {
        if !self.may_have(name) {
            return Ok(None);
        }
        let mut values = Vec::new();
        for value in self.map.get_all(name) {
            values.push(text(name, value)?);
        }
        Ok((!values.is_empty()).then(|| values.join(",")))
    }

    /// Parses a header as a date. An invalid date or a list of dates is ignored, as RFC 9110
    /// (13.1.3) requires.
    ///
    /// # Errors
    /// `InvalidArgument` as [`Self::joined`].
    pub fn date(&self, name: &HeaderName) -> Result<Option<Timestamp>, S3Error> {
        let text = self.joined(name)?;
        Ok(text.as_deref().and_then(Timestamp::from_http_date))
    }

    /// Parses a header as a date that decides whether an operation is performed, so an invalid date
    /// is an error.
    ///
    /// # Errors
    /// `InvalidArgument` as [`Self::get`], and for an invalid date.
    pub fn strict_date(&self, name: &HeaderName) -> Result<Option<Timestamp>, S3Error> {
        let Some(text) = self.get(name)? else {
            return Ok(None);
        };
        let date = Timestamp::from_http_date(text);
        date.map(Some)
            .ok_or_else(|| S3Error::invalid_argument("The date can't be read", name.as_str(), text))
    }

    /// Returns the names (without the prefix) and values of all headers that begin with `prefix`.
    ///
    /// # Errors
    /// `InvalidArgument` if a value is not UTF-8.
    pub fn with_prefix(&self, prefix: &str) -> Result<Vec<(String, String)>, S3Error> {
        let mut found = Vec::new();
        for (name, value) in &self.map {
            if let Some(rest) = name.as_str().strip_prefix(prefix) {
                found.push((rest.to_owned(), text(name, value)?.to_owned()));
            }
        }
        Ok(found)
    }

    /// Returns whether the name of any header begins with `prefix`.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.map
            .keys()
            .any(|name| name.as_str().starts_with(prefix))
    }

    /// Returns whether the headers contain a customer key (SSE-C), which must not be sent over an
    /// unencrypted connection.
    pub fn contain_customer_key(&self) -> bool {
        let names = [
            header::CUSTOMER_ALGORITHM,
            header::CUSTOMER_KEY,
            header::CUSTOMER_KEY_MD5,
            header::COPY_SOURCE_CUSTOMER_ALGORITHM,
            header::COPY_SOURCE_CUSTOMER_KEY,
            header::COPY_SOURCE_CUSTOMER_KEY_MD5,
        ];
        names.iter().any(|name| self.has(name))
    }

    /// Rejects contradictory combinations of encryption headers. This precedes the checks of single
    /// headers.
    fn check_encryption(&self) -> Result<(), S3Error> {
        let name = header::ENCRYPTION;
        let method = self.get(&name)?.unwrap_or_default();
        let has_service = method.starts_with("aws:");
        let message = if has_service && self.has(&header::CUSTOMER_ALGORITHM) {
            "Server Side Encryption with Customer provided key is incompatible with the encryption \
             method specified"
        } else if !has_service
            && (self.has(&header::KMS_KEY_ID) || self.has(&header::ENCRYPTION_CONTEXT))
        {
            "Server Side Encryption with AWS KMS managed key requires HTTP header \
             x-amz-server-side-encryption : aws:kms"
        } else {
            return Ok(());
        };
        Err(S3Error::invalid_argument(message, name.as_str(), method))
    }

    /// Rejects headers of unsupported features.
    ///
    /// # Errors
    /// `NotImplemented` or `InvalidArgument`.
    pub fn check_features(&self) -> Result<(), S3Error> {
        self.check_encryption()?;
        for (name, value) in &self.map {
            let name = name.as_str();
            if name.starts_with("x-amz-") {
                check(name, value.to_str().unwrap_or_default().trim())?;
            }
        }
        Ok(())
    }
}

/// Maps a header name to one of 128 bits, by its length and last letter.
fn bit_of(name: &HeaderName) -> u128 {
    let name = name.as_str().as_bytes();
    let last = name.last().copied().map_or(0, usize::from);
    1 << ((name.len() * 27 + last) % 128)
}

fn text<'v>(name: &HeaderName, value: &'v HeaderValue) -> Result<&'v str, S3Error> {
    std::str::from_utf8(value.as_bytes())
        .map(str::trim)
        .map_err(|_| S3Error::invalid_argument("The header is not UTF-8", name.as_str(), ""))
}

/// The content headers that are stored with an object and returned with it, in lower case.
const CONTENT_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// Returns whether presigners put this standard HTTP header into the query. They do so with
/// conditional headers and with the headers that are stored with an object. `name` must be in lower
/// case.
pub fn is_hoisted(name: &str) -> bool {
    const HOISTED: [&str; 13] = [
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-md5",
        "content-type",
        "expires",
        "if-match",
        "if-modified-since",
        "if-none-match",
        "if-range",
        "if-unmodified-since",
        "range",
    ];
    HOISTED.contains(&name)
}

/// Returns whether an `x-amz-` query parameter is not treated as a header. That applies to the
/// signature's parameters. It also applies to the checksum of an empty body and its algorithm:
/// presigners have no body, so they add that checksum to every URL, and it would not match the real
/// upload.
fn is_not_hoisted(name: &str, value: &str) -> bool {
    const SIGNATURE_PARAMETERS: [&str; 8] = [
        "x-amz-algorithm",
        "x-amz-content-sha256",
        "x-amz-credential",
        "x-amz-date",
        "x-amz-expires",
        "x-amz-security-token",
        "x-amz-signature",
        "x-amz-signedheaders",
    ];
    SIGNATURE_PARAMETERS.contains(&name)
        || ChecksumAlgorithm::from_header(name)
            .is_some_and(|it| ChecksumHasher::checksum(it, &[]).text() == value)
        || name == header::SDK_CHECKSUM_ALGORITHM.as_str()
}

/// How an `x-amz-` header is handled.
#[derive(Debug, Clone, Copy)]
enum Rule {
    /// The header's feature is not implemented.
    Refuse,
    /// The header has a fixed set of values. The values in `implemented` are accepted. The values
    /// in `known` exist at AWS but are not implemented. Any other value is invalid.
    Canned {
        implemented: &'static [&'static str],
        known: &'static [&'static str],
    },
    /// The operations that use the header parse it.
    Parsed,
}

/// Rules by exact header name.
const BY_NAME: &[(&str, Rule)] = &[
    (
        "x-amz-bucket-object-lock-enabled",
        Rule::Canned {
            implemented: &["true", "True", "TRUE", "false", "False", "FALSE"],
            known: &[],
        },
    ),
    (
        "x-amz-bypass-governance-retention",
        Rule::Canned {
            implemented: &["true", "True", "TRUE", "false", "False", "FALSE"],
            known: &[],
        },
    ),
    (
        "x-amz-bucket-namespace",
        Rule::Canned {
            implemented: &["global"],
            known: &["account-regional"],
        },
    ),
    (
        "x-amz-copy-source-server-side-encryption-customer-algorithm",
        Rule::Parsed,
    ),
    (
        "x-amz-copy-source-server-side-encryption-customer-key",
        Rule::Parsed,
    ),
    (
        "x-amz-copy-source-server-side-encryption-customer-key-md5",
        Rule::Parsed,
    ),
    ("x-amz-mfa", Rule::Refuse),
    // Holdfast has no object annotations, so copying and excluding them have the same result.
    (
        "x-amz-object-annotation-directive",
        Rule::Canned {
            implemented: &["COPY", "EXCLUDE"],
            known: &[],
        },
    ),
    (
        "x-amz-object-lock-event-hold",
        Rule::Canned {
            implemented: &["OFF"],
            known: &["ON"],
        },
    ),
    ("x-amz-server-side-encryption", Rule::Parsed),
    ("x-amz-server-side-encryption-aws-kms-key-id", Rule::Parsed),
    ("x-amz-server-side-encryption-context", Rule::Parsed),
    (
        "x-amz-server-side-encryption-bucket-key-enabled",
        Rule::Parsed,
    ),
    (
        "x-amz-server-side-encryption-customer-algorithm",
        Rule::Parsed,
    ),
    ("x-amz-server-side-encryption-customer-key", Rule::Parsed),
    (
        "x-amz-server-side-encryption-customer-key-md5",
        Rule::Parsed,
    ),
    (
        "x-amz-tagging-directive",
        Rule::Canned {
            implemented: &["COPY", "REPLACE"],
            known: &[],
        },
    ),
    ("x-amz-write-offset-bytes", Rule::Refuse),
];

/// Rules by header name prefix.
const BY_PREFIX: &[(&str, Rule)] = &[
    ("x-amz-annotation", Rule::Refuse),
    ("x-amz-copy-source-server-side-encryption", Rule::Refuse),
    ("x-amz-if-match-", Rule::Refuse),
    ("x-amz-object-if-match", Rule::Refuse),
    ("x-amz-object-lock-event-hold", Rule::Refuse),
    ("x-amz-server-side-encryption", Rule::Refuse),
];

fn check(name: &str, value: &str) -> Result<(), S3Error> {
    let by_name = BY_NAME.iter().find(|(known, _)| *known == name);
    let by_prefix = || {
        BY_PREFIX
            .iter()
            .find(|(prefix, _)| name.starts_with(prefix))
    };
    let Some((_, rule)) = by_name.or_else(by_prefix) else {
        return check_checksum_name(name, value);
    };
    match *rule {
        Rule::Canned { implemented, .. } if implemented.contains(&value) => Ok(()),
        Rule::Refuse => Err(S3Error::header_not_implemented(name, value)),
        Rule::Canned { known, .. } if known.contains(&value) => {
            Err(S3Error::header_not_implemented(name, value))
        }
        Rule::Canned { .. } => Err(S3Error::invalid_argument("Invalid value", name, value)),
        Rule::Parsed => Ok(()),
    }
}

/// Rejects checksum headers of unsupported algorithms, because the object would be stored
/// unverified.
fn check_checksum_name(name: &str, value: &str) -> Result<(), S3Error> {
    match name.strip_prefix("x-amz-checksum-") {
        None | Some("algorithm" | "mode" | "type") => Ok(()),
        Some(_) if ChecksumAlgorithm::from_header(name).is_some() => Ok(()),
        Some(_) => Err(S3Error::header_not_implemented(name, value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn headers(uri: &str, pairs: &[(&str, &str)]) -> Result<Headers, S3Error> {
        let mut request = http::Request::put(uri);
        for (name, value) in pairs {
            request = request.header(*name, *value);
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let query = Query::parse(head.uri.query().unwrap_or_default()).unwrap();
        Headers::of(&head, &query)
    }

    #[test]
    fn headers_of_unsupported_features_get_not_implemented() {
        for (name, value) in [
            ("x-amz-copy-source-server-side-encryption", "AES256"),
            ("x-amz-mfa", "serial 1"),
            ("x-amz-write-offset-bytes", "0"),
            ("x-amz-if-match-size", "1"),
            ("x-amz-if-match-last-modified-time", "x"),
            ("x-amz-object-lock-event-hold", "ON"),
            ("x-amz-object-lock-event-hold-duration-days", "3"),
            ("x-amz-object-if-match", "x"),
            ("x-amz-bucket-namespace", "account-regional"),
            ("x-amz-checksum-blake3", "AAAAAAAAAAA="),
        ] {
            let error = headers("/b/k", &[(name, value)]).unwrap_err();
            assert_eq!(error.code(), ErrorCode::NotImplemented, "{name}: {value}");
            assert_eq!(error.extra("Header"), Some(name));
            let hoisted = format!("/b/k?{}={value}", name.replace("x-amz", "X-Amz"));
            let hoisted = hoisted.replace(' ', "%20");
            let error = headers(&hoisted, &[]).unwrap_err();
            assert_eq!(error.code(), ErrorCode::NotImplemented, "{hoisted}");
        }
    }

    #[test]
    fn encryption_that_contradicts_itself_is_invalid() {
        let key_id = header::KMS_KEY_ID;
        let method = "x-amz-server-side-encryption";
        let customer = "x-amz-server-side-encryption-customer-algorithm";
        for pairs in [
            &[(key_id.as_str(), "k")][..],
            &[(key_id.as_str(), "k"), (method, "AES256")],
            &[(customer, "AES256"), (method, "aws:kms")],
        ] {
            let error = headers("/b/k", pairs).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidArgument, "{pairs:?}");
            assert_eq!(error.extra("ArgumentName"), Some(method));
        }
        let asked = [(key_id.as_str(), "k"), (method, "aws:kms")];
        assert!(headers("/b/k", &asked).is_ok());
    }

    #[test]
    fn supported_and_harmless_headers_are_accepted() {
        for (name, value) in [
            ("x-amz-acl", "private"),
            ("x-amz-acl", "bucket-owner-full-control"),
            ("x-amz-tagging-directive", "COPY"),
            ("x-amz-bucket-object-lock-enabled", "false"),
            ("x-amz-bucket-object-lock-enabled", "true"),
            ("x-amz-bypass-governance-retention", "true"),
            ("x-amz-object-lock-mode", "GOVERNANCE"),
            ("x-amz-object-lock-event-hold", "OFF"),
            ("x-amz-object-annotation-directive", "EXCLUDE"),
            ("x-amz-bucket-namespace", "global"),
            ("x-amz-object-ownership", "BucketOwnerEnforced"),
            ("x-amz-request-payer", "requester"),
            ("x-amz-user-agent", "sdk"),
            ("x-amz-checksum-crc32", "AAAAAA=="),
            ("amz-sdk-invocation-id", "1"),
        ] {
            assert!(headers("/b/k", &[(name, value)]).is_ok(), "{name}: {value}");
        }
    }

    #[test]
    fn hoisted_query_parameters_become_headers() {
        let uri = "/b/k?X-Amz-Meta-A=1&x-amz-storage-class=cold&X-Amz-Signature=s\
                   &x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32";
        let headers = headers(uri, &[("x-amz-meta-b", "2")]).unwrap();
        assert_eq!(headers.get(&header::STORAGE_CLASS).unwrap(), Some("cold"));
        let mut metadata = headers.with_prefix("x-amz-meta-").unwrap();
        metadata.sort();
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(metadata, [pair("a", "1"), pair("b", "2")]);
        assert!(headers.with_prefix("x-amz-checksum").unwrap().is_empty());
        assert!(headers.with_prefix("x-amz-signature").unwrap().is_empty());
    }

    #[test]
    fn repeated_header_must_have_equal_values() {
        let same = headers(
            "/",
            &[("x-amz-storage-class", "a"), ("x-amz-storage-class", "a")],
        );
        assert_eq!(
            same.unwrap().get(&header::STORAGE_CLASS).unwrap(),
            Some("a")
        );
        let differs = headers(
            "/",
            &[("x-amz-storage-class", "a"), ("x-amz-storage-class", "b")],
        );
        let error = differs.unwrap().get(&header::STORAGE_CLASS).unwrap_err();
        assert_eq!(error.code(), ErrorCode::InvalidArgument);
    }
}
