//! Parses requests for pins, an extension of S3 that keeps the objects of a prefix cached in a
//! region. The pin's name is the value of the query parameter that selects the operation.

use super::{FromRequest, Request};
use crate::encode::fits_xml;
use crate::error::S3Error;
use crate::op::{PinInput, PinStatus};

const PIN: &str = "x-holdfast-pin";
const DELETE: &str = "x-holdfast-pin-delete";
const SECONDS: &str = "expires-seconds";

const MAX_NAME_LEN: usize = 64;
const MAX_PREFIX_LEN: usize = 1024;

impl FromRequest for PinInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let name_parameter = if request.query.has(DELETE) {
            DELETE
        } else {
            PIN
        };
        let name = request.query.get(name_parameter)?.unwrap_or_default();
        if name.len() > MAX_NAME_LEN
            || !name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it))
        {
            let rule = "A pin's name has up to 64 letters, digits, hyphens, underscores and dots.";
            return Err(S3Error::invalid_argument(rule, name_parameter, name));
        }
        let prefix = request.query.get("prefix")?.unwrap_or_default();
        if prefix.len() > MAX_PREFIX_LEN || !fits_xml(prefix) {
            let rule = "A pin's prefix has up to 1,024 bytes, and only characters that XML allows.";
            return Err(S3Error::invalid_argument(rule, "prefix", prefix));
        }
        let seconds = |text: &str| {
            let seconds = text
                .parse()
                .ok()
                .filter(|it| (1..=PinStatus::MAX_SECONDS).contains(it));
            seconds.ok_or_else(|| {
                S3Error::invalid_argument("A pin lasts from 1 second to 365 days.", SECONDS, text)
            })
        };
        Ok(Self {
            bucket: request.bucket()?,
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            region: request.parameter("region")?.map(str::to_owned),
            seconds: request
                .parameter(SECONDS)?
                .map_or(Ok(PinStatus::DEFAULT_SECONDS), seconds)?,
        })
    }
}
