//! Reads and writes the document of a bucket's lifecycle rules.

use holdfast_model::timestamp::Timestamp;

use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::S3Error;
use crate::header;
use crate::op::{
    LifecycleConfiguration, LifecycleExpiration, LifecycleFilter, LifecycleRule, LifecycleScope,
    LifecycleStatus, LifecycleTransition, NoncurrentVersionExpiration, PutBucketLifecycleInput,
    StorageClass, TagSet, Tagged, TransitionMinimum, TransitionTime,
};
use crate::parse::{BodyUse, FromRequest, Request};

impl FromRequest for PutBucketLifecycleInput {
    const BODY: BodyUse = BodyUse::RULES;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let minimum = request
            .headers
            .get(&header::TRANSITION_DEFAULT_MINIMUM_OBJECT_SIZE)?
            .filter(|text| !text.is_empty())
            .map(TransitionMinimum::parse)
            .transpose()?;
        Ok(Self {
            bucket: request.bucket()?,
            configuration: lifecycle_configuration(request.document, minimum.unwrap_or_default())?,
        })
    }
}

/// Reads the rules of a LifecycleConfiguration.
///
/// # Errors
/// `MalformedXML`, `InvalidArgument`, `InvalidRequest`, `InvalidTag`, `InvalidStorageClass`; as
/// [`LifecycleConfiguration::new`].
pub fn lifecycle_configuration(
    body: &[u8],
    transition_minimum: TransitionMinimum,
) -> Result<LifecycleConfiguration, S3Error> {
    let mut root = Element::parse(body, "LifecycleConfiguration")?;
    let rules = root.take_all("Rule");
    root.finish()?;
    let rules = rules.into_iter().map(rule).collect::<Result<_, _>>()?;
    LifecycleConfiguration::new(rules, transition_minimum)
}

fn rule(mut element: Element) -> Result<LifecycleRule, S3Error> {
    let status = element.require_parsed("Status", "Enabled or Disabled", |text| match text {
        "Enabled" => Some(LifecycleStatus::Enabled),
        "Disabled" => Some(LifecycleStatus::Disabled),
        _ => None,
    })?;
    let scope = match (element.take_text("Prefix")?, element.take("Filter")?) {
        (Some(prefix), None) => LifecycleScope::Prefix(prefix),
        (None, Some(filter)) => scope(filter)?,
        (None, None) => {
            return Err(element.invalid("must have a Filter; an empty one selects all objects"));
        }
        (Some(_), Some(_)) => {
            return Err(element.invalid("must have only one of Filter and Prefix"));
        }
    };
    let current = element.take_all("Transition").into_iter().map(transition);
    let noncurrent_elements = element.take_all("NoncurrentVersionTransition").into_iter();
    let transitions = current.chain(noncurrent_elements.map(noncurrent_transition));
    let expiration = element.take("Expiration")?.map(expires).transpose()?;
    let (expiration, has_marker_false) = expiration.unwrap_or_default();
    let rule = LifecycleRule {
        id: element.take_text("ID")?.unwrap_or_default(),
        status,
        scope,
        expiration,
        has_marker_false,
        noncurrent: element
            .take("NoncurrentVersionExpiration")?
            .map(noncurrent)
            .transpose()?,
        abort_days: element
            .take("AbortIncompleteMultipartUpload")?
            .map(abort)
            .transpose()?,
        transitions: transitions.collect::<Result<_, _>>()?,
    };
    element.finish()?;
    Ok(rule)
}

pub(super) fn scope(mut element: Element) -> Result<LifecycleScope, S3Error> {
    let and = element.take("And")?;
    let direct_conditions = filter(&mut element)?;
    match (and, direct_conditions.conditions()) {
        (None, 0) => Ok(LifecycleScope::All),
        (None, 1) => Ok(LifecycleScope::One(direct_conditions)),
        (Some(mut and), 0) => {
            let conditions = filter(&mut and)?;
            if conditions.conditions() == 0 {
                return Err(and.invalid("must have at least one condition"));
            }
            Ok(LifecycleScope::And(conditions))
        }
        _ => Err(element.invalid("has several conditions; put all of them into one And")),
    }
}

fn filter(element: &mut Element) -> Result<LifecycleFilter, S3Error> {
    let filter = LifecycleFilter {
        prefix: element.take_text("Prefix")?,
        tags: element
            .take_all("Tag")
            .into_iter()
            .map(tag)
            .collect::<Result<_, _>>()?,
        larger_than: size(element, "ObjectSizeGreaterThan", 0)?,
        smaller_than: size(element, "ObjectSizeLessThan", 1)?,
    };
    element.finish()?;
    Ok(filter)
}

fn tag(mut element: Element) -> Result<(String, String), S3Error> {
    let pair = (element.require_text("Key")?, element.require_text("Value")?);
    element.finish()?;
    TagSet::new([pair.clone()], Tagged::Object)?;
    Ok(pair)
}

/// Reads a size in bytes, which must be at least `min` and below 2^63.
fn size(element: &mut Element, name: &str, min: u64) -> Result<Option<u64>, S3Error> {
    let Some(text) = element.take_text(name)? else {
        return Ok(None);
    };
    let size = text.trim().parse();
    let size = size.map_err(|_| element.invalid_value(name, &text, "a number of bytes"))?;
    if !(min..=i64::MAX.cast_unsigned()).contains(&size) {
        let message = format!("'{name}' should be between {min} and {}", i64::MAX);
        return Err(S3Error::invalid_argument(message, name, &text));
    }
    Ok(Some(size))
}

/// Reads an Expiration element. Returns the expiration, if anything expires, and whether
/// `ExpiredObjectDeleteMarker` was given as `false`.
fn expires(mut element: Element) -> Result<(Option<LifecycleExpiration>, bool), S3Error> {
    let days = days(&mut element, "Days", "Expiration")?;
    let date = date(&mut element)?;
    let marker = element.take_parsed("ExpiredObjectDeleteMarker", "true or false", |text| {
        text.parse::<bool>().ok()
    })?;
    element.finish()?;
    let expiration = match (days, date, marker) {
        (Some(days), None, None | Some(false)) => Some(LifecycleExpiration::Days(days)),
        (None, Some(ms), None | Some(false)) => Some(LifecycleExpiration::Date(ms)),
        (None, None, Some(true)) => Some(LifecycleExpiration::ExpiredObjectDeleteMarker),
        (None, None, Some(false)) => None,
        _ => {
            let problem = "must have exactly one of Days, Date and ExpiredObjectDeleteMarker";
            return Err(element.invalid(problem));
        }
    };
    Ok((expiration, marker == Some(false)))
}

fn date(element: &mut Element) -> Result<Option<u64>, S3Error> {
    const DAY_MS: u64 = 24 * 3_600_000;
    let Some(text) = element.take_text("Date")? else {
        return Ok(None);
    };
    let text = text.trim();
    // A date without a time means midnight at the start of that day.
    let midnight = format!("{text}T00:00:00Z");
    let moment = if text.len() == "2030-01-01".len() {
        Timestamp::from_iso8601(&midnight)
    } else {
        Timestamp::from_iso8601(text)
    };
    let invalid = || element.invalid_value("Date", text, "a date such as 2030-01-01T00:00:00Z");
    let ms = moment.ok_or_else(invalid)?.as_ms();
    if !ms.is_multiple_of(DAY_MS) {
        let message = "'Date' must be at midnight GMT";
        return Err(S3Error::invalid_argument(message, "Date", text));
    }
    Ok(Some(ms))
}

fn noncurrent(mut element: Element) -> Result<NoncurrentVersionExpiration, S3Error> {
    let days = days(
        &mut element,
        "NoncurrentDays",
        "NoncurrentVersionExpiration",
    )?;
    let newer = newer(&mut element)?;
    element.finish()?;
    let days = days.ok_or_else(|| element.missing("NoncurrentDays"))?;
    Ok(NoncurrentVersionExpiration { days, newer })
}

fn transition(mut element: Element) -> Result<LifecycleTransition, S3Error> {
    let days = days_at_least(0, &mut element, "Days", "Transition")?;
    let date = date(&mut element)?;
    let storage_class = storage_class(&mut element)?;
    element.finish()?;
    let time = match (days, date) {
        (Some(days), None) => TransitionTime::Days(days),
        (None, Some(ms)) => TransitionTime::Date(ms),
        _ => return Err(element.invalid("must have exactly one of Days and Date")),
    };
    Ok(LifecycleTransition {
        storage_class,
        time,
    })
}

fn noncurrent_transition(mut element: Element) -> Result<LifecycleTransition, S3Error> {
    let days = days_at_least(
        0,
        &mut element,
        "NoncurrentDays",
        "NoncurrentVersionTransition",
    )?;
    let newer = newer(&mut element)?;
    let storage_class = storage_class(&mut element)?;
    element.finish()?;
    let days = days.ok_or_else(|| element.missing("NoncurrentDays"))?;
    Ok(LifecycleTransition {
        storage_class,
        time: TransitionTime::Noncurrent { days, newer },
    })
}

/// Reads a transition's storage class. The store checks that it exists.
fn storage_class(element: &mut Element) -> Result<String, S3Error> {
    let expected = "a storage class other than STANDARD";
    element.require_parsed("StorageClass", expected, |text| {
        let class = StorageClass::parse(text.trim()).ok()?;
        (!class.is_standard()).then(|| class.as_str().to_owned())
    })
}

fn newer(element: &mut Element) -> Result<Option<u32>, S3Error> {
    let (name, max) = ("NewerNoncurrentVersions", LifecycleConfiguration::MAX_NEWER);
    let Some(count) = integer(element, name)? else {
        return Ok(None);
    };
    match u32::try_from(count) {
        Ok(count @ 1..) if count <= max => Ok(Some(count)),
        _ => {
            let message = format!("'{name}' must be between 1 and {max}");
            Err(S3Error::invalid_argument(message, name, &count.to_string()))
        }
    }
}

fn abort(mut element: Element) -> Result<u32, S3Error> {
    let name = "DaysAfterInitiation";
    let days = days(&mut element, name, "AbortIncompleteMultipartUpload")?;
    element.finish()?;
    days.ok_or_else(|| element.missing(name))
}

fn days(element: &mut Element, name: &str, action: &str) -> Result<Option<u32>, S3Error> {
    days_at_least(1, element, name, action)
}

fn days_at_least(
    min: i32,
    element: &mut Element,
    name: &str,
    action: &str,
) -> Result<Option<u32>, S3Error> {
    let Some(days) = integer(element, name)? else {
        return Ok(None);
    };
    match i32::try_from(days).ok().filter(|days| *days >= min) {
        Some(days) => Ok(Some(days.cast_unsigned())),
        None => {
            let kind = if min == 0 { "nonnegative" } else { "positive" };
            let message = format!("'{name}' for {action} action must be a {kind} integer");
            Err(S3Error::invalid_argument(message, name, &days.to_string()))
        }
    }
}

fn integer(element: &mut Element, name: &str) -> Result<Option<i64>, S3Error> {
    element.take_parsed(name, "a whole number", |text| text.trim().parse().ok())
}

/// The response of GetBucketLifecycleConfiguration.
pub fn lifecycle_document(configuration: &LifecycleConfiguration) -> String {
    XmlWriter::document("LifecycleConfiguration", |xml| {
        for rule in configuration.rules() {
            xml.element("Rule", |xml| write_rule(xml, rule));
        }
    })
}

fn write_rule(xml: &mut XmlWriter, rule: &LifecycleRule) {
    xml.leaf("ID", &rule.id);
    match &rule.scope {
        LifecycleScope::Prefix(prefix) => xml.leaf("Prefix", prefix),
        LifecycleScope::All => xml.element("Filter", |_| {}),
        LifecycleScope::One(filter) => xml.element("Filter", |xml| write_filter(xml, filter)),
        LifecycleScope::And(filter) => xml.element("Filter", |xml| {
            xml.element("And", |xml| write_filter(xml, filter));
        }),
    }
    let status = match rule.status {
        LifecycleStatus::Enabled => "Enabled",
        LifecycleStatus::Disabled => "Disabled",
    };
    xml.leaf("Status", status);
    if rule.expiration.is_some() || rule.has_marker_false {
        xml.element("Expiration", |xml| write_expiration(xml, rule));
    }
    if let Some(noncurrent) = rule.noncurrent {
        xml.element("NoncurrentVersionExpiration", |xml| {
            xml.number("NoncurrentDays", noncurrent.days.into());
            if let Some(newer) = noncurrent.newer {
                xml.number("NewerNoncurrentVersions", newer.into());
            }
        });
    }
    if let Some(days) = rule.abort_days {
        xml.element("AbortIncompleteMultipartUpload", |xml| {
            xml.number("DaysAfterInitiation", days.into());
        });
    }
    for transition in &rule.transitions {
        xml.element(transition.element(), |xml| {
            write_transition(xml, transition)
        });
    }
}

fn write_expiration(xml: &mut XmlWriter, rule: &LifecycleRule) {
    match rule.expiration {
        Some(LifecycleExpiration::Days(days)) => xml.number("Days", days.into()),
        Some(LifecycleExpiration::Date(ms)) => xml.leaf("Date", &Timestamp::from_ms(ms).iso8601()),
        Some(LifecycleExpiration::ExpiredObjectDeleteMarker) => {
            xml.boolean("ExpiredObjectDeleteMarker", true);
        }
        None => {}
    }
    if rule.has_marker_false {
        xml.boolean("ExpiredObjectDeleteMarker", false);
    }
}

fn write_transition(xml: &mut XmlWriter, transition: &LifecycleTransition) {
    match transition.time {
        TransitionTime::Days(days) => xml.number("Days", days.into()),
        TransitionTime::Date(ms) => xml.leaf("Date", &Timestamp::from_ms(ms).iso8601()),
        TransitionTime::Noncurrent { days, newer } => {
            xml.number("NoncurrentDays", days.into());
            if let Some(newer) = newer {
                xml.number("NewerNoncurrentVersions", newer.into());
            }
        }
    }
    xml.leaf("StorageClass", &transition.storage_class);
}

fn write_filter(xml: &mut XmlWriter, filter: &LifecycleFilter) {
    xml.leaf_if("Prefix", filter.prefix.as_deref());
    for (key, value) in &filter.tags {
        xml.element("Tag", |xml| {
            xml.leaf("Key", key);
            xml.leaf("Value", value);
        });
    }
    if let Some(size) = filter.larger_than {
        xml.number("ObjectSizeGreaterThan", size);
    }
    if let Some(size) = filter.smaller_than {
        xml.number("ObjectSizeLessThan", size);
    }
}

#[cfg(test)]
mod tests;
