//! The string to sign of Signature Version 2.
//!
//! AWS signs a fixed list of query parameters, which lacks those of newer operations. With that
//! list, a URL for `PUT /bucket/key` would also serve for `PUT /bucket/key?retention`. Here every
//! parameter that selects an operation is part of the string, so a client that does not sign one
//! is refused. `x-amz-*` query parameters act as headers and are signed as headers.

use std::collections::BTreeMap;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderName, HeaderValue};

use super::malformed;
use crate::address::Addressing;
use crate::header;
use crate::query::Query;
use crate::route::SUBRESOURCES;
use crate::sigv4::AuthError;

/// The parts of a request that its signature must cover.
pub(super) struct SignedRequest<'r> {
    /// The lines of the string to sign that precede the path: the method, headers and date.
    lines: Vec<u8>,
    /// The equivalent spellings of the path, which begins with the bucket.
    paths: Vec<String>,
    /// Sorted by name.
    parameters: Vec<Parameter<'r>>,
}

#[derive(Clone, Copy)]
struct Parameter<'r> {
    name: &'r str,
    value: &'r str,
}

impl<'r> SignedRequest<'r> {
    pub(super) fn of(
        head: &Parts,
        query: &'r Query,
        addressing: &Addressing,
        date_line: &str,
    ) -> Result<Self, AuthError> {
        for name in [header::AS_OF, header::GROUP] {
            if head.headers.contains_key(&name) {
                return Err(AuthError::HeadersNotSigned {
                    headers: name.to_string(),
                });
            }
        }
        Ok(Self {
            lines: lines(head, query, date_line)?,
            paths: paths(head, addressing),
            parameters: parameters(query)?,
        })
    }

    /// Returns the most common form of the string to sign, for the error message.
    pub(super) fn string_to_sign(&self) -> Vec<u8> {
        let query = query_text(&self.parameters, "");
        [
            self.lines.as_slice(),
            self.paths[0].as_bytes(),
            query.as_bytes(),
        ]
        .concat()
    }

    /// Returns whether `is_signed` accepts any valid form of this request's string to sign.
    pub(super) fn matches(&self, is_signed: impl Fn(&[u8]) -> bool) -> bool {
        self.matches_with(&self.parameters, &is_signed)
    }

    /// Returns a parameter without which the signature would be valid, for the error message.
    pub(super) fn unsigned_parameter(&self, is_signed: impl Fn(&[u8]) -> bool) -> Option<&'r str> {
        let omitted = (0..self.parameters.len()).find(|&index| {
            let mut others = self.parameters.clone();
            others.remove(index);
            self.matches_with(&others, &is_signed)
        })?;
        Some(self.parameters[omitted].name)
    }

    fn matches_with(
        &self,
        parameters: &[Parameter<'_>],
        is_signed: &impl Fn(&[u8]) -> bool,
    ) -> bool {
        // Clients sign a parameter without a value as `acl` or as `acl=`.
        let mut queries = vec![query_text(parameters, ""), query_text(parameters, "=")];
        queries.dedup();
        self.paths.iter().any(|path| {
            queries.iter().any(|query| {
                is_signed(&[self.lines.as_slice(), path.as_bytes(), query.as_bytes()].concat())
            })
        })
    }
}

fn lines(head: &Parts, query: &Query, date_line: &str) -> Result<Vec<u8>, AuthError> {
    let standard = |name: HeaderName| joined(head.headers.get_all(name).iter());
    let mut lines = vec![
        head.method.as_str().as_bytes().to_vec(),
        standard(header::CONTENT_MD5),
        standard(CONTENT_TYPE),
        date_line.as_bytes().to_vec(),
    ];
    for (name, values) in amz_headers(head, query)? {
        lines.push([name.as_bytes(), b":", &joined(values.iter())].concat());
    }
    lines.push(Vec::new());
    Ok(lines.join(&b'\n'))
}

fn joined<'v>(values: impl Iterator<Item = &'v HeaderValue>) -> Vec<u8> {
    let values: Vec<&[u8]> = values.map(|value| value.as_bytes().trim_ascii()).collect();
    values.join(&b',')
}

/// Collects the `x-amz-*` headers and query parameters. A value that is sent in both places counts
/// once.
fn amz_headers(
    head: &Parts,
    query: &Query,
) -> Result<BTreeMap<String, Vec<HeaderValue>>, AuthError> {
    let mut headers: BTreeMap<String, Vec<HeaderValue>> = BTreeMap::new();
    for (name, value) in &head.headers {
        if name.as_str().starts_with(AMZ) && name != crate::sigv4::hops::ADDED_BY_CDN {
            headers
                .entry(name.to_string())
                .or_default()
                .push(value.clone());
        }
    }
    for (name, value) in query.iter() {
        let name = name.to_ascii_lowercase();
        if !name.starts_with(AMZ) {
            continue;
        }
        // A line break would let one parameter stand for several signed headers.
        let (Ok(_), Ok(value)) = (
            HeaderName::from_bytes(name.as_bytes()),
            HeaderValue::from_bytes(value.as_bytes()),
        ) else {
            return Err(malformed(
                "An x-amz-* query parameter is not a valid header.",
            ));
        };
        let values = headers.entry(name).or_default();
        if !values.contains(&value) {
            values.push(value);
        }
    }
    Ok(headers)
}

/// Returns the accepted forms of the path. That is the path as sent, prefixed with the bucket if
/// the host names one. botocore also signs `/bucket/` for a request to `/bucket`, and both address
/// the bucket.
fn paths(head: &Parts, addressing: &Addressing) -> Vec<String> {
    let path = match addressing.bucket_in_host(head) {
        Some(bucket) => format!("/{bucket}{}", head.uri.path()),
        None => head.uri.path().to_owned(),
    };
    let is_bucket = path.len() > 1 && path.rfind('/') == Some(0);
    let with_slash = is_bucket.then(|| format!("{path}/"));
    [path].into_iter().chain(with_slash).collect()
}

fn parameters(query: &Query) -> Result<Vec<Parameter<'_>>, AuthError> {
    let signed = query.iter().filter(|(name, _)| is_signed_parameter(name));
    let mut parameters: Vec<_> = signed
        .map(|(name, value)| Parameter { name, value })
        .collect();
    if parameters.len() > MAX_PARAMETERS {
        return Err(malformed("The query has too many subresources."));
    }
    parameters.sort_by_key(|parameter| parameter.name);
    // Values are signed unescaped, so `a=1%26versionId=2` and `a=1&versionId=2` have the same
    // signature. The holder of a URL could therefore join two parameters into one, or split a file
    // name that contains an `&` into two parameters. A value that contains a signed parameter may
    // have been joined. A value that ends inside quotes and is followed by another parameter may
    // have been split. Refuse both.
    let joined = parameters.iter().find(|it| hides_parameter(it.value));
    let mut all_but_last = parameters.iter().rev().skip(1);
    // The split of an unquoted file name can't be detected. So refuse an unquoted name in a URL
    // that also has `versionId`, which could have been split off the name to read another version.
    let has_version = parameters
        .iter()
        .any(|it| it.name.eq_ignore_ascii_case("versionId"));
    let may_be_split = |it: &&Parameter<'_>| {
        ends_inside_quotes(it.value) || has_version && has_unquoted_file_name(it.value)
    };
    if let Some(parameter) = joined.or_else(|| all_but_last.find(may_be_split)) {
        return Err(malformed(format!(
            "The value of {} is ambiguous in Signature Version 2. Please use AWS4-HMAC-SHA256.",
            parameter.name
        )));
    }
    Ok(parameters)
}

/// Returns whether `value` contains `&` followed by the name of a signed parameter.
fn hides_parameter(value: &str) -> bool {
    let mut pairs = value.split('&').skip(1);
    pairs.any(|pair| is_signed_parameter(pair.split_once('=').map_or(pair, |(name, _)| name)))
}

fn has_unquoted_file_name(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let mut names = value.split("filename").skip(1);
    names.any(|it| !it.starts_with("=\""))
}

fn ends_inside_quotes(value: &str) -> bool {
    let (mut is_inside, mut bytes) = (false, value.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_inside = !is_inside,
            b'\\' if is_inside => _ = bytes.next(),
            _ => {}
        }
    }
    is_inside
}

/// Returns whether a query parameter must be signed. `list-type` is exempt, because no client signs
/// it and it only selects the format of a listing.
pub(super) fn is_signed_parameter(name: &str) -> bool {
    let mut names = SUBRESOURCES.iter().chain(&OTHER_PARAMETERS);
    name != "list-type" && names.any(|known| known.eq_ignore_ascii_case(name))
}

fn query_text(parameters: &[Parameter<'_>], after_bare_name: &str) -> String {
    let mut text = String::new();
    for Parameter { name, value } in parameters {
        text.push(if text.is_empty() { '?' } else { '&' });
        text.push_str(name);
        text.push_str(if value.is_empty() {
            after_bare_name
        } else {
            "="
        });
        text.push_str(value);
    }
    text
}

const AMZ: &str = "x-amz-";

/// Signed parameters that select no operation.
const OTHER_PARAMETERS: [&str; 7] = [
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "versionId",
];

/// Maximum number of signed parameters, which bounds the work of `unsigned_parameter`. No operation
/// has more than eight.
const MAX_PARAMETERS: usize = 12;
