//! The request document of GetObjects.

use super::reader::Element;
use super::request::check_count;
use crate::error::S3Error;
use crate::name::ObjectKey;
use crate::op::{ByteRange, GetObjectsInput, ObjectToGet};
use crate::parse::{BodyUse, FromRequest, Request};

impl FromRequest for GetObjectsInput {
    const BODY: BodyUse = BodyUse::LIST;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let mut root = Element::parse(request.document, "GetObjects")?;
        let objects = root.take_all("Object");
        root.finish()?;
        check_count(&root, "Object", objects.len(), Self::MAX_OBJECTS)?;
        Ok(Self {
            bucket: request.bucket()?,
            objects: objects.into_iter().map(object).collect::<Result<_, _>>()?,
        })
    }
}

fn object(mut element: Element) -> Result<ObjectToGet, S3Error> {
    let key = element.require_parsed("Key", "a key of 1 to 1024 bytes", |text| {
        ObjectKey::parse(text).ok()
    })?;
    let range = element.take_parsed("Range", "one range such as bytes=0-99", ByteRange::parse)?;
    element.finish()?;
    Ok(ObjectToGet { key, range })
}
