//! Reads and writes the document of a bucket's default encryption.

use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::S3Error;
use crate::op::{BlockedEncryption, BucketEncryption, KmsDefault, PutBucketEncryptionInput};
use crate::parse::{BodyUse, FromRequest, Request};

impl FromRequest for PutBucketEncryptionInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            encryption: encryption_configuration(request.document)?,
        })
    }
}

/// Reads a ServerSideEncryptionConfiguration, which has one rule.
///
/// # Errors
/// `MalformedXML`; `NotImplemented` for dual-layer encryption; `InvalidArgument` for a key id with
/// `AES256`.
pub fn encryption_configuration(body: &[u8]) -> Result<BucketEncryption, S3Error> {
    let mut root = Element::parse(body, "ServerSideEncryptionConfiguration")?;
    let mut rule = root.require("Rule")?;
    root.finish()?;
    let by_default = rule.take("ApplyServerSideEncryptionByDefault")?;
    let bucket_key = rule.take_parsed("BucketKeyEnabled", "true or false", |text| {
        text.parse().ok()
    })?;
    let blocked = rule.take("BlockedEncryptionTypes")?;
    rule.finish()?;
    // An empty rule is an error.
    if by_default.is_none() && blocked.is_none() {
        return Err(rule.missing("ApplyServerSideEncryptionByDefault"));
    }
    let by_default = by_default.map(algorithm).transpose()?;
    Ok(BucketEncryption {
        by_default: by_default.is_some(),
        kms: by_default.flatten(),
        bucket_key: bucket_key.unwrap_or(false),
        blocked: blocked.map(blocked_types).transpose()?,
    })
}

/// Reads the default algorithm. Returns `None` for `AES256`.
fn algorithm(mut element: Element) -> Result<Option<KmsDefault>, S3Error> {
    let algorithm = element.require_text("SSEAlgorithm")?;
    let kms_key = element.take_text("KMSMasterKeyID")?;
    element.finish()?;
    match algorithm.as_str() {
        "AES256" => match kms_key {
            None => Ok(None),
            Some(key) => Err(S3Error::invalid_argument(
                "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms or \
                 aws:kms:dsse",
                "KMSMasterKeyID",
                &key,
            )),
        },
        "aws:kms" => Ok(Some(KmsDefault {
            key_id: kms_key.filter(|it| !it.is_empty()),
        })),
        "aws:kms:dsse" | "aws:fsx" => Err(S3Error::not_implemented(
            "Only AES256 and aws:kms are implemented",
        )
        .with("SSEAlgorithm", algorithm)),
        other => Err(element.invalid_value("SSEAlgorithm", other, "AES256 or aws:kms")),
    }
}

fn blocked_types(mut element: Element) -> Result<BlockedEncryption, S3Error> {
    let types = element.take_texts("EncryptionType")?;
    element.finish()?;
    match types.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["NONE"] => Ok(BlockedEncryption::Nothing),
        ["SSE-C"] => Ok(BlockedEncryption::CustomerKeys),
        _ => Err(element.invalid("must have one EncryptionType: NONE or SSE-C")),
    }
}

/// The response of GetBucketEncryption.
pub fn encryption_document(encryption: &BucketEncryption) -> String {
    XmlWriter::document("ServerSideEncryptionConfiguration", |xml| {
        xml.element("Rule", |xml| {
            if encryption.by_default {
                xml.element("ApplyServerSideEncryptionByDefault", |xml| {
                    let kms = encryption.kms.as_ref();
                    xml.leaf("SSEAlgorithm", kms.map_or("AES256", |_| "aws:kms"));
                    xml.leaf_if("KMSMasterKeyID", kms.and_then(|it| it.key_id.as_deref()));
                });
            }
            let bucket_key = if encryption.bucket_key {
                "true"
            } else {
                "false"
            };
            xml.leaf("BucketKeyEnabled", bucket_key);
            if let Some(blocked) = encryption.blocked {
                xml.element("BlockedEncryptionTypes", |xml| {
                    let name = match blocked {
                        BlockedEncryption::Nothing => "NONE",
                        BlockedEncryption::CustomerKeys => "SSE-C",
                    };
                    xml.leaf("EncryptionType", name);
                });
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn read(rule: &str) -> Result<BucketEncryption, ErrorCode> {
        let document = format!(
            "<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>"
        );
        encryption_configuration(document.as_bytes()).map_err(|error| error.code())
    }

    fn by_default(inner: &str) -> String {
        format!(
            "<Rule><ApplyServerSideEncryptionByDefault>{inner}\
             </ApplyServerSideEncryptionByDefault></Rule>"
        )
    }

    #[test]
    fn configuration_round_trips() {
        for by_default in [true, false] {
            for bucket_key in [true, false] {
                for blocked in [
                    None,
                    Some(BlockedEncryption::Nothing),
                    Some(BlockedEncryption::CustomerKeys),
                ] {
                    let encryption = BucketEncryption {
                        by_default,
                        kms: None,
                        bucket_key,
                        blocked,
                    };
                    let document = encryption_document(&encryption);
                    let again = encryption_configuration(document.as_bytes());
                    if by_default || blocked.is_some() {
                        assert_eq!(again.unwrap(), encryption, "{document}");
                    } else {
                        assert!(again.is_err(), "{document}");
                    }
                }
            }
        }
    }

    #[test]
    fn invalid_and_unsupported_rules_are_rejected() {
        let algorithm = |text: &str| by_default(&format!("<SSEAlgorithm>{text}</SSEAlgorithm>"));
        assert!(read(&algorithm("AES256")).unwrap().by_default);
        let with_key = "<SSEAlgorithm>AES256</SSEAlgorithm><KMSMasterKeyID>k</KMSMasterKeyID>";
        let two = format!("{0}{0}", algorithm("AES256"));
        for (rule, code) in [
            (algorithm("aws:kms:dsse"), ErrorCode::NotImplemented),
            (by_default(with_key), ErrorCode::InvalidArgument),
            (algorithm("aes256"), ErrorCode::MalformedXML),
            (by_default(""), ErrorCode::MalformedXML),
            (String::new(), ErrorCode::MalformedXML),
            ("<Rule/>".to_owned(), ErrorCode::MalformedXML),
            (
                "<Rule><BucketKeyEnabled>true</BucketKeyEnabled></Rule>".to_owned(),
                ErrorCode::MalformedXML,
            ),
            (
                "<Rule><BlockedEncryptionTypes/></Rule>".to_owned(),
                ErrorCode::MalformedXML,
            ),
            (two, ErrorCode::MalformedXML),
        ] {
            assert_eq!(read(&rule), Err(code), "{rule}");
        }
    }
}
