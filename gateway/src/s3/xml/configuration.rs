//! Documents about what a bucket is configured with: access control, ownership, and configurations
//! of which an empty one is the truth.

use super::listing::owner_element;
use super::reader::Element;
use super::writer::XmlWriter;
use crate::s3::error::{ErrorCode, S3Error};
use crate::s3::op::{
    BucketInput, Owner, PutBucketOwnershipControlsInput, PutPublicAccessBlockInput,
};
use crate::s3::parse::{BodyUse, FromRequest, Request};

/// The answer of GetBucketAcl and GetObjectAcl: the owner may do everything, nobody else anything.
#[must_use]
pub fn access_control_policy(owner: &Owner) -> String {
    XmlWriter::document("AccessControlPolicy", |xml| {
        owner_element(xml, "Owner", owner);
        xml.element("AccessControlList", |xml| {
            xml.element("Grant", |xml| {
                xml.typed_element("Grantee", "CanonicalUser", |xml| {
                    xml.leaf("ID", &owner.id);
                    xml.leaf("DisplayName", &owner.display_name);
                });
                xml.leaf("Permission", "FULL_CONTROL");
            });
        });
    })
}

impl FromRequest for PutBucketOwnershipControlsInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        ownership_controls(request.document)?;
        BucketInput::from_request(request).map(Self)
    }
}

/// Reads an OwnershipControls, whose one rule must be `BucketOwnerEnforced`.
///
/// # Errors
/// `MalformedXML`; `NotImplemented` for AWS's other rules.
pub fn ownership_controls(body: &[u8]) -> Result<(), S3Error> {
    let mut root = Element::parse(body, "OwnershipControls")?;
    let mut rule = root.require("Rule")?;
    root.finish()?;
    let ownership = rule.require_text("ObjectOwnership")?;
    rule.finish()?;
    match ownership.as_str() {
        ENFORCED => Ok(()),
        "BucketOwnerPreferred" | "ObjectWriter" => Err(S3Error::message(
            ErrorCode::NotImplemented,
            "Objects always belong to the owner of their bucket: BucketOwnerEnforced",
        )
        .with("ObjectOwnership", ownership)),
        other => Err(rule.invalid_value("ObjectOwnership", other, ENFORCED)),
    }
}

/// GetBucketOwnershipControls' answer.
#[must_use]
pub fn ownership_controls_document() -> String {
    XmlWriter::document("OwnershipControls", |xml| {
        xml.element("Rule", |xml| xml.leaf("ObjectOwnership", ENFORCED));
    })
}

/// What a public access block may forbid, which are four ways to the same end.
const BLOCKS: [&str; 4] = [
    "BlockPublicAcls",
    "IgnorePublicAcls",
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
];

impl FromRequest for PutPublicAccessBlockInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        public_access_block(request.document)?;
        BucketInput::from_request(request).map(Self)
    }
}

/// Reads a PublicAccessBlockConfiguration, which must forbid all that is public: nothing can be.
///
/// # Errors
/// `MalformedXML`; `NotImplemented` for one that allows something.
pub fn public_access_block(body: &[u8]) -> Result<(), S3Error> {
    let mut root = Element::parse(body, "PublicAccessBlockConfiguration")?;
    let mut allowed = None;
    for block in BLOCKS {
        match root.take_text(block)?.as_deref() {
            Some("true" | "TRUE" | "True" | "1") => {}
            None | Some("false" | "FALSE" | "False" | "0") => allowed = Some(block),
            Some(other) => return Err(root.invalid_value(block, other, "true or false")),
        }
    }
    root.finish()?;
    match allowed {
        None => Ok(()),
        Some(block) => Err(S3Error::message(
            ErrorCode::NotImplemented,
            "Nothing can be made public: all four settings are true",
        )
        .with("Element", block)),
    }
}

/// GetPublicAccessBlock's answer.
#[must_use]
pub fn public_access_block_document() -> String {
    XmlWriter::document("PublicAccessBlockConfiguration", |xml| {
        for block in BLOCKS {
            xml.boolean(block, true);
        }
    })
}

/// GetBucketRequestPayment's answer.
#[must_use]
pub fn request_payment() -> String {
    XmlWriter::document("RequestPaymentConfiguration", |xml| {
        xml.leaf("Payer", "BucketOwner");
    })
}

/// A configuration that says nothing.
#[must_use]
pub fn empty(root: &str) -> String {
    XmlWriter::document(root, |_| {})
}

const ENFORCED: &str = "BucketOwnerEnforced";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_may_do_everything() {
        let document = access_control_policy(&Owner::default());
        let grantee = "<Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" \
                       xsi:type=\"CanonicalUser\"><ID>d1580d2d";
        assert!(document.contains(grantee), "{document}");
        assert!(document.contains("<Permission>FULL_CONTROL</Permission></Grant></Access"));
    }

    #[test]
    fn only_a_block_of_all_that_is_public_is_built() {
        let all = public_access_block_document();
        assert!(public_access_block(all.as_bytes()).is_ok());
        let code = |document: &str| public_access_block(document.as_bytes()).unwrap_err().code();
        for allowing in [
            all.replacen("true", "false", 1),
            all.replacen("<IgnorePublicAcls>true</IgnorePublicAcls>", "", 1),
        ] {
            assert_eq!(code(&allowing), ErrorCode::NotImplemented, "{allowing}");
        }
        assert_eq!(
            code(&all.replacen("true", "maybe", 1)),
            ErrorCode::MalformedXML
        );
    }

    #[test]
    fn only_the_enforced_owner_is_built() {
        let of = |rule: &str| {
            let document = format!(
                "<OwnershipControls><Rule><ObjectOwnership>{rule}</ObjectOwnership></Rule>\
                 </OwnershipControls>"
            );
            ownership_controls(document.as_bytes()).map_err(|error| error.code())
        };
        assert_eq!(of("BucketOwnerEnforced"), Ok(()));
        assert_eq!(of("ObjectWriter"), Err(ErrorCode::NotImplemented));
        assert_eq!(of("BucketOwnerPreferred"), Err(ErrorCode::NotImplemented));
        assert_eq!(of("Nobody"), Err(ErrorCode::MalformedXML));
        assert!(ownership_controls(ownership_controls_document().as_bytes()).is_ok());
        assert!(ownership_controls(b"<OwnershipControls/>").is_err());
    }
}
