//! Parses the conditions of reads and writes.

use holdfast_model::timestamp::Timestamp;
use http::HeaderName;
use http::header::{IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE};

use crate::error::S3Error;
use crate::head::Headers;
use crate::header;
use crate::op::{ETag, ETagCondition, IfRange, ReadConditions, WriteCondition};

/// Maximum number of ETags in one condition. A header can't hold many more.
const MAX_ETAGS: usize = 256;

/// How ETags are compared, according to RFC 9110 (8.8.3.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// For If-Match. Holdfast's ETags are strong, so a weak ETag matches none of them.
    Strong,
    /// For If-None-Match. The `W/` prefix of a weak ETag is ignored.
    Weak,
}

/// Parses `*` or a list of ETags. Quotes are optional, because some S3 clients omit them.
///
/// # Errors
/// `InvalidArgument` if the list is too long.
pub fn etag_condition(text: &str, comparison: Comparison) -> Result<ETagCondition, S3Error> {
    let text = text.trim();
    if text == "*" {
        return Ok(ETagCondition::Any);
    }
    let comparable_tag = |tag| match comparison {
        // A weak ETag keeps its `W/` prefix, so it matches no stored ETag.
        Comparison::Strong => tag,
        Comparison::Weak => str::strip_prefix(tag, "W/").unwrap_or(tag),
    };
    // A comma inside quotes belongs to its tag.
    let mut is_quoted = false;
    let tags: Vec<ETag> = text
        .split(|character: char| {
            is_quoted ^= character == '"';
            character == ',' && !is_quoted
        })
        .map(|tag| comparable_tag(tag.trim()))
        .filter(|tag| !tag.is_empty())
        .map(ETag::from_text)
        .collect();
    if tags.len() > MAX_ETAGS {
        return Err(S3Error::invalid_argument(
            "Invalid list of entity tags",
            "ETag",
            text,
        ));
    }
    Ok(ETagCondition::OneOf(tags))
}

/// Parses the conditions of a read.
pub(super) fn read(headers: &Headers) -> Result<ReadConditions, S3Error> {
    // A weak tag keeps its `W/`, so it matches no object.
    let if_range = headers.joined(&IF_RANGE)?.map(|text| {
        let date = Timestamp::from_http_date(&text);
        date.map_or_else(|| IfRange::ETag(ETag::from_text(&text)), IfRange::Date)
    });
    Ok(ReadConditions {
        if_match: tags(headers, &IF_MATCH, Comparison::Strong)?,
        if_none_match: tags(headers, &IF_NONE_MATCH, Comparison::Weak)?,
        if_modified_since: headers.date(&IF_MODIFIED_SINCE)?,
        if_unmodified_since: headers.date(&IF_UNMODIFIED_SINCE)?,
        if_range,
    })
}

/// Parses the conditions on the source of a copy.
pub(super) fn copy_source(headers: &Headers) -> Result<ReadConditions, S3Error> {
    Ok(ReadConditions {
        if_match: tags(headers, &header::COPY_SOURCE_IF_MATCH, Comparison::Strong)?,
        if_none_match: tags(
            headers,
            &header::COPY_SOURCE_IF_NONE_MATCH,
            Comparison::Weak,
        )?,
        if_modified_since: headers.date(&header::COPY_SOURCE_IF_MODIFIED_SINCE)?,
        if_unmodified_since: headers.strict_date(&header::COPY_SOURCE_IF_UNMODIFIED_SINCE)?,
        if_range: None,
    })
}

/// Parses the condition of a write or a delete.
pub(super) fn write_condition(headers: &Headers) -> Result<WriteCondition, S3Error> {
    let if_match = tags(headers, &IF_MATCH, Comparison::Strong)?;
    let if_none_match = tags(headers, &IF_NONE_MATCH, Comparison::Weak)?;
    let if_unmodified_since = match if_match {
        Some(_) => None,
        None => headers.strict_date(&IF_UNMODIFIED_SINCE)?,
    };
    Ok(match (if_match, if_none_match, if_unmodified_since) {
        (None, None, None) => WriteCondition::Always,
        (None, Some(ETagCondition::Any), None) => WriteCondition::IfAbsent,
        (Some(ETagCondition::Any), None, None) => WriteCondition::IfPresent,
        (Some(ETagCondition::OneOf(mut tags)), None, None) if tags.len() == 1 => {
            WriteCondition::IfETag(tags.remove(0))
        }
        (if_match, if_none_match, if_unmodified_since) => WriteCondition::Other {
            if_match,
            if_none_match,
            if_unmodified_since,
        },
    })
}

pub(super) fn tags(
    headers: &Headers,
    name: &HeaderName,
    comparison: Comparison,
) -> Result<Option<ETagCondition>, S3Error> {
    let text = headers.joined(name)?;
    text.map(|text| etag_condition(&text, comparison))
        .transpose()
}
