//! Parses RestoreObject. Its document is validated but has no effect.

use super::{BodyUse, FromRequest, Request};
use crate::error::S3Error;
use crate::op::RestoreObjectInput;
use crate::xml::Element;

impl FromRequest for RestoreObjectInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        if !request.document.is_empty() {
            check_document(request.document)?;
        }
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            version_id: request.version_id()?,
        })
    }
}

fn check_document(document: &[u8]) -> Result<(), S3Error> {
    let mut root = Element::parse(document, "RestoreRequest")?;
    for name in ["SelectParameters", "OutputLocation"] {
        if root.take(name)?.is_some() {
            let message = "Restore requests of type SELECT are not implemented";
            return Err(S3Error::not_implemented(message).with("Element", name));
        }
    }
    root.take_parsed("Days", "a whole number", |text| {
        text.trim().parse::<u32>().ok()
    })?;
    // Accept these elements with any content, because some clients send them empty.
    for name in ["GlacierJobParameters", "Tier", "Type", "Description"] {
        root.take(name)?;
    }
    root.finish()
}
