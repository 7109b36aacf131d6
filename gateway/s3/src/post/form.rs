//! Checks a form's fields against its policy, and converts them into the object to write.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_model::timestamp::Timestamp;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES,
};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

use super::policy::{Policy, SizeRange};
use super::reader::FilePart;
use crate::error::{ErrorCode, S3Error};
use crate::head::Headers;
use crate::header;
use crate::name::{BucketName, ObjectKey};
use crate::op::{PostObjectInput, SuccessAction, Tagged};
use crate::parse;
use crate::sigv4::PolicyClaim;
use crate::xml::tags::tagging;

/// A form's fields, with unique lower-case names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Form {
    fields: Vec<(String, String)>,
    /// Whether leading slashes are dropped from the key. The policy still applies to the key as it
    /// was sent.
    pub drops_leading_slashes: bool,
}

/// A form upload that has passed its policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostObject {
    /// The object to write and the response to send.
    pub input: PostObjectInput,
    /// The allowed length of the file.
    pub size: Option<SizeRange>,
}

impl Form {
    /// Collects the fields of a form sent to `bucket`. The bucket always comes from the URL, not
    /// from the form.
    ///
    /// # Errors
    /// `InvalidArgument` for a duplicate field or a missing key. `AccessDenied` if the form names
    /// another bucket.
    pub fn new(
        sent: Vec<(String, String)>,
        file: &FilePart,
        bucket: &BucketName,
    ) -> Result<Self, S3Error> {
        let mut fields: Vec<(String, String)> = Vec::with_capacity(sent.len() + 1);
        for (name, value) in sent {
            let name = name.to_ascii_lowercase();
            if fields.iter().any(|(known, _)| *known == name) {
                let message = "A form's field must be given once.";
                return Err(S3Error::invalid_argument(message, &name, "").closing());
            }
            if name == "x-minio-fanout-list" {
                return Err(crate::minio::unsupported(
                    "fan-out upload",
                    "Upload the object once and copy it.",
                )
                .closing());
            }
            fields.push((name, value));
        }
        match fields.iter().find(|(name, _)| name == "bucket") {
            Some((_, named)) if named != bucket.as_str() => {
                return Err(S3Error::message(
                    ErrorCode::AccessDenied,
                    "The form's bucket differs from the bucket that the request was sent to.",
                )
                .closing());
            }
            Some(_) => {}
            None => fields.push(("bucket".to_owned(), bucket.as_str().to_owned())),
        }
        let key = fields.iter_mut().find(|(name, _)| name == "key");
        let Some((_, key)) = key.filter(|(_, key)| !key.is_empty()) else {
            let message = "Bucket POST must contain a field named 'key'.  If it is specified, \
                           please check the order of the fields.";
            return Err(S3Error::invalid_argument(message, "key", "").closing());
        };
        // Substitute first, because the policy applies to the key that is written.
        *key = key.replace("${filename}", &file.filename);
        Ok(Self {
            fields,
            drops_leading_slashes: false,
        })
    }

    /// Returns the policy and the fields of its signature.
    pub fn claim(&self) -> PolicyClaim<'_> {
        PolicyClaim {
            policy: self.get("policy"),
            algorithm: self.get("x-amz-algorithm"),
            credential: self.get("x-amz-credential"),
            date: self.get("x-amz-date"),
            signature: self.get("x-amz-signature"),
            session_token: self.get("x-amz-security-token"),
            access_key_v2: self.get("awsaccesskeyid"),
            signature_v2: self.get("signature"),
        }
    }

    /// Returns the object to write. A signed form must satisfy its policy, whose signature the
    /// caller has verified. An anonymous form has no policy.
    ///
    /// # Errors
    /// `InvalidPolicyDocument`, `AccessDenied`, or the error for an invalid field.
    pub fn put(&self, bucket: &BucketName, now: Timestamp) -> Result<PostObject, S3Error> {
        let size = if self.claim().is_signed() {
            self.check_policy(now)?
        } else {
            None
        };
        let put = || {
            let headers = Headers::of_form(self.headers()?)?;
            let mut put = parse::post_object(bucket.clone(), self.key()?, &headers)?;
            if let Some(document) = self.get("tagging") {
                put.attributes.tags = tagging(document.as_bytes(), Tagged::Object)?;
            }
            Ok(put)
        };
        Ok(PostObject {
            input: PostObjectInput {
                put: put().map_err(S3Error::closing)?,
                success: self.success(),
            },
            size,
        })
    }

    fn check_policy(&self, now: Timestamp) -> Result<Option<SizeRange>, S3Error> {
        let encoded = self.get("policy").unwrap_or_default();
        let document = STANDARD.decode(encoded).map_err(|_| {
            let message = "Invalid Policy: invalid Base64 encoding.";
            S3Error::message(ErrorCode::InvalidPolicyDocument, message).closing()
        })?;
        let policy = Policy::parse(&document)?;
        policy.check(now, &self.fields)?;
        Ok(policy.size())
    }

    /// Returns the key that the form writes.
    ///
    /// # Errors
    /// As [`ObjectKey::parse`].
    pub fn key(&self) -> Result<ObjectKey, S3Error> {
        let mut key = ObjectKey::parse(self.get("key").unwrap_or_default())?;
        if self.drops_leading_slashes {
            key.drop_leading_slashes();
        }
        Ok(key)
    }

    /// Returns the value of a field. `name` must be in lower case.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the fields that correspond to headers of a PUT.
    ///
    /// # Errors
    /// `NotImplemented` for fields that a form can't have, `InvalidArgument` for an invalid value.
    pub fn headers(&self) -> Result<HeaderMap, S3Error> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.fields {
            // Such a field may request a guarantee that the uploading web page relies on, so it
            // must not be ignored.
            if name.starts_with("x-holdfast-") {
                return Err(S3Error::header_not_implemented(name, value));
            }
            let Some(header) = header_of(name) else {
                continue;
            };
            if header == header::COPY_SOURCE {
                return Err(S3Error::header_not_implemented(name, value));
            }
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_| S3Error::invalid_argument("Invalid field", name, ""))?;
            headers.insert(header, value);
        }
        Ok(headers)
    }

    fn success(&self) -> SuccessAction {
        let page = self
            .get("success_action_redirect")
            .or_else(|| self.get("redirect"));
        if let Some(page) = page.filter(|page| is_redirect_url(page)) {
            return SuccessAction::Redirect(page.to_owned());
        }
        match self.get("success_action_status") {
            Some("200") => SuccessAction::Ok,
            Some("201") => SuccessAction::Created,
            // Any other value counts as none, as at AWS.
            _ => SuccessAction::NoContent,
        }
    }
}

/// Returns the header that corresponds to a field.
fn header_of(field: &str) -> Option<HeaderName> {
    const SIGNATURE_FIELDS: [&str; 8] = [
        "x-amz-algorithm",
        "x-amz-content-sha256",
        "x-amz-credential",
        "x-amz-date",
        "x-amz-decoded-content-length",
        "x-amz-security-token",
        "x-amz-signature",
        "x-amz-trailer",
    ];
    match field {
        "acl" => Some(header::ACL),
        "content-type" => Some(CONTENT_TYPE),
        "cache-control" => Some(CACHE_CONTROL),
        "content-disposition" => Some(CONTENT_DISPOSITION),
        "content-encoding" => Some(CONTENT_ENCODING),
        "content-language" => Some(CONTENT_LANGUAGE),
        "content-md5" => Some(header::CONTENT_MD5),
        "expires" => Some(EXPIRES),
        field if field.starts_with("x-amz-") && !SIGNATURE_FIELDS.contains(&field) => {
            HeaderName::from_bytes(field.as_bytes()).ok()
        }
        _ => None,
    }
}

/// Returns whether the text is a URL to which a browser can be redirected. As at AWS, any other
/// value is treated as absent.
fn is_redirect_url(text: &str) -> bool {
    let is_web = |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    !text.contains('#')
        && text.bytes().all(|b| b.is_ascii_graphic())
        && text
            .parse::<Uri>()
            .is_ok_and(|uri| is_web(&uri) && uri.host().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(more: &[(&str, &str)]) -> Form {
        let fields = [("key", "k"), ("acl", "public-read")].iter().chain(more);
        Form {
            drops_leading_slashes: false,
            fields: fields
                .map(|&(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        }
    }

    #[test]
    fn only_unsigned_forms_need_no_policy() {
        let bucket = BucketName::parse("photos").unwrap();
        let anonymous = form(&[]);
        assert!(!anonymous.claim().is_signed());
        let put = anonymous.put(&bucket, Timestamp::from_ms(0)).unwrap();
        assert!(put.input.put.acl.is_some() && put.size.is_none());
        for field in [
            "policy",
            "signature",
            "awsaccesskeyid",
            "x-amz-signature",
            "x-amz-credential",
        ] {
            let signed = form(&[(field, "")]);
            assert!(signed.claim().is_signed(), "{field}");
            assert!(
                signed.put(&bucket, Timestamp::from_ms(0)).is_err(),
                "{field}"
            );
        }
    }
}
