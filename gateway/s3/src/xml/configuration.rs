//! Documents of a bucket's ownership controls, public access block and policy status, and the fixed
//! responses about configurations that can't be set.

use holdfast_identity::{ObjectOwnership, PublicAccessBlock};

use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::S3Error;
use crate::op::{BucketPolicyStatus, PutBucketOwnershipControlsInput, PutPublicAccessBlockInput};
use crate::parse::{BodyUse, FromRequest, Request};

impl FromRequest for PutBucketOwnershipControlsInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            ownership: ownership_controls(request.document)?,
        })
    }
}

/// Reads an OwnershipControls document, which has exactly one rule.
///
/// # Errors
/// `MalformedXML`.
pub fn ownership_controls(body: &[u8]) -> Result<ObjectOwnership, S3Error> {
    let mut root = Element::parse(body, "OwnershipControls")?;
    let mut rule = root.require("Rule")?;
    root.finish()?;
    let expected = "BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter";
    let ownership = rule.require_parsed("ObjectOwnership", expected, ObjectOwnership::parse)?;
    rule.finish()?;
    Ok(ownership)
}

/// The response of GetBucketOwnershipControls.
pub fn ownership_controls_document(ownership: ObjectOwnership) -> String {
    XmlWriter::document("OwnershipControls", |xml| {
        xml.element("Rule", |xml| {
            xml.leaf("ObjectOwnership", ownership.as_str());
        });
    })
}

impl FromRequest for PutPublicAccessBlockInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            block: public_access_block(request.document)?,
        })
    }
}

/// Reads a PublicAccessBlockConfiguration. An omitted setting is off, as at AWS.
///
/// # Errors
/// `MalformedXML`.
pub fn public_access_block(body: &[u8]) -> Result<PublicAccessBlock, S3Error> {
    let mut root = Element::parse(body, "PublicAccessBlockConfiguration")?;
    let mut take_bool = |name| {
        let value = root.take_parsed(name, "true or false", |text| match text {
            "true" | "TRUE" | "True" | "1" => Some(true),
            "false" | "FALSE" | "False" | "0" => Some(false),
            _ => None,
        });
        value.map(Option::unwrap_or_default)
    };
    let block = PublicAccessBlock {
        block_public_acls: take_bool("BlockPublicAcls")?,
        ignore_public_acls: take_bool("IgnorePublicAcls")?,
        block_public_policy: take_bool("BlockPublicPolicy")?,
        restrict_public_buckets: take_bool("RestrictPublicBuckets")?,
    };
    root.finish()?;
    Ok(block)
}

/// The response of GetPublicAccessBlock.
pub fn public_access_block_document(block: PublicAccessBlock) -> String {
    XmlWriter::document("PublicAccessBlockConfiguration", |xml| {
        xml.boolean("BlockPublicAcls", block.block_public_acls);
        xml.boolean("IgnorePublicAcls", block.ignore_public_acls);
        xml.boolean("BlockPublicPolicy", block.block_public_policy);
        xml.boolean("RestrictPublicBuckets", block.restrict_public_buckets);
    })
}

/// The response of GetBucketPolicyStatus.
pub fn policy_status_document(status: BucketPolicyStatus) -> String {
    XmlWriter::document("PolicyStatus", |xml| {
        xml.boolean("IsPublic", status.is_public);
    })
}

/// The response of GetBucketRequestPayment.
pub fn request_payment() -> String {
    XmlWriter::document("RequestPaymentConfiguration", |xml| {
        xml.leaf("Payer", "BucketOwner");
    })
}

/// Returns an empty configuration document.
pub fn empty(root: &str) -> String {
    XmlWriter::document(root, |_| {})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_is_independent_and_defaults_to_false() {
        for name in [
            "BlockPublicAcls",
            "IgnorePublicAcls",
            "BlockPublicPolicy",
            "RestrictPublicBuckets",
        ] {
            let root = "PublicAccessBlockConfiguration";
            let parse = |value: &str| {
                public_access_block(format!("<{root}><{name}>{value}</{name}></{root}>").as_bytes())
            };
            let document = public_access_block_document(parse("TRUE").unwrap());
            assert!(document.contains(&format!("<{name}>true<")), "{document}");
            assert_eq!(document.matches("false").count(), 3, "{document}");
            assert!(parse("maybe").is_err());
        }
    }

    #[test]
    fn every_ownership_is_read_back() {
        for ownership in [
            ObjectOwnership::BucketOwnerEnforced,
            ObjectOwnership::BucketOwnerPreferred,
            ObjectOwnership::ObjectWriter,
        ] {
            let document = ownership_controls_document(ownership);
            assert_eq!(ownership_controls(document.as_bytes()).unwrap(), ownership);
            let unknown = document.replace(ownership.as_str(), "Nobody");
            assert!(ownership_controls(unknown.as_bytes()).is_err());
        }
    }
}
