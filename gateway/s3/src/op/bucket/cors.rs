//! A bucket's CORS rules, which decide which web pages' scripts may read its responses.
//!
//! Rules are validated when they are stored, so that matching can't fail and no value can produce
//! an invalid header. The first rule that matches a request applies, as at AWS.

use http::HeaderName;
use serde::{Deserialize, Serialize};

use crate::error::S3Error;
use crate::name::BucketName;

/// The methods that a rule may allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CorsMethod {
    /// GET.
    #[serde(rename = "GET")]
    Get,
    /// HEAD.
    #[serde(rename = "HEAD")]
    Head,
    /// PUT.
    #[serde(rename = "PUT")]
    Put,
    /// POST.
    #[serde(rename = "POST")]
    Post,
    /// DELETE.
    #[serde(rename = "DELETE")]
    Delete,
}

impl CorsMethod {
    /// Parses an upper-case method name.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "GET" => Some(Self::Get),
            "HEAD" => Some(Self::Head),
            "PUT" => Some(Self::Put),
            "POST" => Some(Self::Post),
            "DELETE" => Some(Self::Delete),
            _ => None,
        }
    }

    /// Returns the upper-case method name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Head => "HEAD",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
        }
    }
}

/// One CORS rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsRule {
    /// An optional name chosen by the client.
    pub id: Option<String>,
    /// The allowed origins, each with at most one `*`. Never empty.
    pub origins: Vec<String>,
    /// The allowed methods. Never empty.
    pub methods: Vec<CorsMethod>,
    /// Headers that a preflight may ask for, each with at most one `*`.
    pub headers: Vec<String>,
    /// Response headers that a script may read.
    pub expose: Vec<String>,
    /// How long a browser may cache the response to a preflight.
    pub max_age_seconds: Option<u32>,
}

/// A bucket's rules: 1 to [`CorsConfiguration::MAX_RULES`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsConfiguration {
    rules: Vec<CorsRule>,
}

/// How a rule matched an origin, which determines how far the origin is trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OriginMatch {
    /// By `*` alone, which matches every origin.
    Any,
    /// By a pattern.
    Pattern,
    /// By its exact name.
    Exact,
}

impl CorsConfiguration {
    /// Maximum number of rules.
    pub const MAX_RULES: usize = 100;
    /// Maximum size of the document in bytes.
    pub const MAX_DOCUMENT_LEN: usize = 64 << 10;
    /// Maximum length of a rule's id in characters.
    pub const MAX_ID_CHARS: usize = 255;

    /// Validates the rules.
    ///
    /// # Errors
    /// `MalformedXML` if there are no rules, or a rule has no origins or methods. `InvalidRequest`
    /// for too many rules, more than one `*` in a pattern, or a value that is invalid in a header.
    pub fn new(rules: Vec<CorsRule>) -> Result<Self, S3Error> {
        if rules.is_empty() {
            return Err(S3Error::malformed_element(
                "CORSConfiguration/CORSRule",
                "is missing",
            ));
        }
        if rules.len() > Self::MAX_RULES {
            return Err(S3Error::invalid_request(
                "The number of CORS rules should not exceed allowed limit of 100 rules.",
            ));
        }
        for rule in &rules {
            rule.check()?;
        }
        Ok(Self { rules })
    }

    /// Returns the rules, in order.
    pub fn rules(&self) -> &[CorsRule] {
        &self.rules
    }

    /// Returns the first rule that allows a request from this origin with this method and these
    /// headers.
    pub fn find(
        &self,
        origin: &str,
        method: CorsMethod,
        headers: &[HeaderName],
    ) -> Option<(&CorsRule, OriginMatch)> {
        self.rules.iter().find_map(|rule| {
            let matched = rule.matches_origin(origin)?;
            let is_allowed = rule.methods.contains(&method)
                && headers.iter().all(|header| rule.allows_header(header));
            is_allowed.then_some((rule, matched))
        })
    }
}

impl CorsRule {
    fn check(&self) -> Result<(), S3Error> {
        if self.origins.is_empty() || self.methods.is_empty() {
            let problem = "must have an AllowedOrigin and an AllowedMethod";
            return Err(S3Error::malformed_element(
                "CORSConfiguration/CORSRule",
                problem,
            ));
        }
        let id_chars = self.id.as_deref().unwrap_or_default().chars().count();
        if id_chars > CorsConfiguration::MAX_ID_CHARS {
            return Err(S3Error::invalid_request(
                "The ID of a CORS rule is longer than 255 characters.",
            ));
        }
        for origin in &self.origins {
            check_pattern("AllowedOrigin", origin)?;
        }
        for header in &self.headers {
            check_pattern("AllowedHeader", header)?;
        }
        for header in &self.expose {
            if header.contains('*') {
                return Err(S3Error::invalid_request(format!(
                    "ExposeHeader \"{header}\" contains wildcard. We currently do not support \
                     wildcard for ExposeHeader."
                )));
            }
            if HeaderName::from_bytes(header.as_bytes()).is_err() {
                return Err(S3Error::invalid_request(
                    "An ExposeHeader is not the name of a header.",
                ));
            }
        }
        Ok(())
    }

    fn matches_origin(&self, origin: &str) -> Option<OriginMatch> {
        self.origins
            .iter()
            .filter(|pattern| fits(pattern, origin))
            .map(|pattern| match pattern.as_str() {
                "*" => OriginMatch::Any,
                pattern if pattern.contains('*') => OriginMatch::Pattern,
                _ => OriginMatch::Exact,
            })
            .max_by_key(|matched| match matched {
                OriginMatch::Any => 0,
                OriginMatch::Pattern => 1,
                OriginMatch::Exact => 2,
            })
    }

    fn allows_header(&self, header: &HeaderName) -> bool {
        self.headers
            .iter()
            .any(|pattern| fits(&pattern.to_ascii_lowercase(), header.as_str()))
    }
}

fn check_pattern(element: &str, pattern: &str) -> Result<(), S3Error> {
    if pattern.matches('*').count() > 1 {
        return Err(S3Error::invalid_request(format!(
            "{element} \"{pattern}\" can not have more than one wildcard."
        )));
    }
    if pattern.is_empty() || !pattern.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(S3Error::invalid_request(format!(
            "An {element} must be of visible ASCII characters."
        )));
    }
    Ok(())
}

/// Returns whether `text` matches `pattern`, in which one `*` stands for zero or more characters.
fn fits(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((begin, end)) => {
            text.len() >= begin.len() + end.len() && text.starts_with(begin) && text.ends_with(end)
        }
    }
}

/// PutBucketCors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketCorsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The rules that replace the bucket's current rules.
    pub configuration: CorsConfiguration,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn rule(origins: &[&str], methods: &[CorsMethod], headers: &[&str]) -> CorsRule {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        CorsRule {
            id: None,
            origins: owned(origins),
            methods: methods.to_vec(),
            headers: owned(headers),
            expose: Vec::new(),
            max_age_seconds: None,
        }
    }

    #[test]
    fn wildcard_matches_zero_or_more_characters() {
        for (pattern, text, expected) in [
            ("*", "https://a", true),
            ("*", "", true),
            ("https://*.a.de", "https://x.a.de", true),
            ("https://*.a.de", "https://.a.de", true),
            ("https://*.a.de", "https://a.de", false),
            ("https://*.a.de", "https://x.a.de.evil.com", false),
            ("https://*.a.de", "http://x.a.de", false),
            ("https://a*", "https://a", true),
            ("aba*aba", "aba", false),
            ("https://a.de", "https://a.de", true),
            ("https://a.de", "https://A.de", false),
            ("https://a.de", "https://a.de:8443", false),
        ] {
            assert_eq!(fits(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn first_matching_rule_applies() {
        let put = rule(
            &["https://a.de"],
            &[CorsMethod::Put],
            &["x-amz-*", "Content-Type"],
        );
        let get = rule(&["*", "https://b.de"], &[CorsMethod::Get], &[]);
        let all = CorsConfiguration::new(vec![put.clone(), get.clone()]).unwrap();
        let names = |texts: &[&str]| -> Vec<HeaderName> {
            texts
                .iter()
                .map(|text| HeaderName::from_bytes(text.as_bytes()).unwrap())
                .collect()
        };
        let ask =
            |origin: &str, method, headers: &[&str]| all.find(origin, method, &names(headers));
        let exact = Some((&put, OriginMatch::Exact));
        let headers = ["X-Amz-Meta-A", "content-type"];
        assert_eq!(ask("https://a.de", CorsMethod::Put, &headers), exact);
        assert_eq!(ask("https://a.de", CorsMethod::Put, &["range"]), None);
        assert_eq!(ask("https://a.de", CorsMethod::Delete, &[]), None);
        assert_eq!(
            ask("https://a.de", CorsMethod::Get, &[]),
            Some((&get, OriginMatch::Any))
        );
        assert_eq!(
            ask("https://b.de", CorsMethod::Get, &[]),
            Some((&get, OriginMatch::Exact))
        );
        assert_eq!(ask("https://b.de", CorsMethod::Get, &["range"]), None);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let good = rule(&["*"], &[CorsMethod::Get], &["*"]);
        let with = |change: &dyn Fn(&mut CorsRule)| {
            let mut rule = good.clone();
            change(&mut rule);
            CorsConfiguration::new(vec![rule]).map_err(|error| error.code())
        };
        assert!(with(&|_| {}).is_ok());
        assert!(with(&|rule| rule.id = Some("é".repeat(255))).is_ok());
        let invalid = Err(ErrorCode::InvalidRequest);
        assert_eq!(with(&|rule| rule.id = Some("x".repeat(256))), invalid);
        for origin in [
            "",
            "https://*.*.de",
            "https://a\r\nx: y",
            "https://é",
            "a b",
        ] {
            assert_eq!(
                with(&|rule| rule.origins = vec![origin.to_owned()]),
                invalid,
                "{origin}"
            );
        }
        for header in ["", "x-*-*", "a\r\nb", "a b"] {
            assert_eq!(
                with(&|rule| rule.headers = vec![header.to_owned()]),
                invalid,
                "{header}"
            );
        }
        for header in ["", "x-*", "a\r\nSet-Cookie: b", "a b", "é"] {
            assert_eq!(
                with(&|rule| rule.expose = vec![header.to_owned()]),
                invalid,
                "{header}"
            );
        }
        let malformed = Err(ErrorCode::MalformedXML);
        assert_eq!(with(&|rule| rule.methods.clear()), malformed);
        assert_eq!(with(&|rule| rule.origins.clear()), malformed);
        assert!(CorsConfiguration::new(vec![]).is_err());
        assert!(CorsConfiguration::new(vec![good.clone(); 100]).is_ok());
        let many = CorsConfiguration::new(vec![good; 101]).unwrap_err();
        assert_eq!(many.code(), ErrorCode::InvalidRequest);
    }
}
