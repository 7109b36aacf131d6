//! The document of a bucket's replication rules, in both of AWS's schemas: with `Prefix` (V1) or
//! `Filter` (V2).
//!
//! A rule names either a region or another bucket:
//!
//! - All regions share one namespace, so deletes and metadata changes are visible everywhere. A
//!   rule for a region is therefore refused if it disables `DeleteMarkerReplication`, and its
//!   `ReplicaModifications` is ignored.
//! - Another bucket is in this store or at a link (a registered external S3 service). The rules for
//!   one destination bucket form a route (`RoutePlan`).
//!
//! `Role`, `Account` and `Metrics` are stored but have no effect.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_model::bucket_name::is_remote_name;
use holdfast_model::route::{Destination, LinkRule, RoutePlan};

use super::lifecycle::scope;
use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::S3Error;
use crate::name::BucketName;
use crate::op::{
    LifecycleScope, PutBucketReplicationInput, ReplicationDocument, ReplicationRule, StorageClass,
};
use crate::parse::{BodyUse, FromRequest, Request};

/// AWS's limits.
const MAX_RULES: usize = 1000;
const MAX_ID_LEN: usize = 255;
const MAX_PREFIX_LEN: usize = 1024;
/// Maximum number of destination buckets. Each destination needs a queue, and a metadata row for
/// every version that was replicated to it.
const MAX_DESTINATIONS: usize = 32;

impl FromRequest for PutBucketReplicationInput {
    const BODY: BodyUse = BodyUse::RULES;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        configuration(request.bucket()?, request.document)
    }
}

struct ParsedRule {
    priority: Option<u32>,
    target: RuleTarget,
    rule: LinkRule,
}

enum RuleTarget {
    Region(String),
    Bucket(Destination),
}

fn configuration(bucket: BucketName, body: &[u8]) -> Result<PutBucketReplicationInput, S3Error> {
    let mut root = Element::parse(body, "ReplicationConfiguration")?;
    let role = root.take_text("Role")?.unwrap_or_default();
    let mut elements = root.take_all("Rule");
    root.finish()?;
    if !(1..=MAX_RULES).contains(&elements.len()) {
        return Err(S3Error::invalid_request(format!(
            "A replication configuration has 1 to {MAX_RULES} rules."
        )));
    }
    let ids = take_ids(&mut elements)?;
    let rules = elements
        .iter()
        .map(|element| rule(element.clone(), &bucket));
    let mut rules = rules.collect::<Result<Vec<_>, _>>()?;
    let mut priorities = BTreeSet::new();
    if let Some(duplicate) = rules
        .iter()
        .filter_map(|it| it.priority)
        .find(|it| !priorities.insert(*it))
    {
        return Err(S3Error::invalid_request(format!(
            "Found duplicate priority {duplicate}."
        )));
    }
    rules.sort_by_key(|it| Reverse(it.priority));
    let document = XmlWriter::document("ReplicationConfiguration", |xml| {
        xml.leaf("Role", &role);
        for (id, element) in ids.iter().zip(&elements) {
            xml.element("Rule", |xml| {
                xml.leaf("ID", id);
                element.write_children(xml);
            });
        }
    });
    let (rules, routes) = group_by_destination(rules);
    if routes.len() > MAX_DESTINATIONS {
        return Err(S3Error::invalid_request(format!(
            "A bucket replicates to at most {MAX_DESTINATIONS} other buckets."
        )));
    }
    Ok(PutBucketReplicationInput {
        bucket,
        rules,
        routes,
        document: ReplicationDocument(document),
    })
}

fn group_by_destination(rules: Vec<ParsedRule>) -> (Vec<ReplicationRule>, Vec<RoutePlan>) {
    let (mut region_rules, mut routes) = (Vec::new(), Vec::<RoutePlan>::new());
    for ParsedRule { target, rule, .. } in rules {
        match target {
            RuleTarget::Region(_) if rule.is_disabled => {}
            RuleTarget::Region(region) => region_rules.push(ReplicationRule {
                region,
                prefix: rule.prefix,
                tags: rule.tags,
                minutes: rule.objective_seconds.map(|seconds| (seconds / 60) as u32),
                existing_objects: rule.from_ms.is_none(),
            }),
            RuleTarget::Bucket(destination) => {
                match routes.iter_mut().find(|it| it.destination == destination) {
                    Some(route) => route.rules.push(rule),
                    None => routes.push(RoutePlan {
                        author: None,
                        author_address: None,
                        destination,
                        rules: vec![rule],
                        after_sequence: None,
                    }),
                }
            }
        }
    }
    (region_rules, routes)
}

/// Takes the id of each rule. A rule without an id gets a generated one, as at AWS.
fn take_ids(rules: &mut [Element]) -> Result<Vec<String>, S3Error> {
    let (mut ids, mut given) = (Vec::new(), BTreeSet::new());
    for rule in rules {
        let id = rule.take_text("ID")?.unwrap_or_default();
        if id.len() > MAX_ID_LEN || !(id.is_empty() || given.insert(id.clone())) {
            let message = format!("Rule Id must be unique, and at most {MAX_ID_LEN} bytes long.");
            return Err(S3Error::invalid_argument(message, "ID", &id));
        }
        ids.push(id);
    }
    let unused = (1..)
        .map(|number| format!("rule-{number}"))
        .filter(|id| !given.contains(id));
    for (id, new) in ids.iter_mut().filter(|id| id.is_empty()).zip(unused) {
        *id = new;
    }
    Ok(ids)
}

fn rule(mut element: Element, bucket: &BucketName) -> Result<ParsedRule, S3Error> {
    let is_enabled = status(&mut element)?;
    let priority = element.take_text("Priority")?;
    let priority = priority
        .map(|text| number("Priority", &text, 0))
        .transpose()?;
    let (prefix, tags) = selection(&mut element)?;
    let existing_objects = take_is_enabled(&mut element, "ExistingObjectReplication")?;
    let deletes = take_optional_is_enabled(&mut element, "DeleteMarkerReplication")?;
    let (disables_deletes, deletes) = (deletes == Some(false), deletes == Some(true));
    let (mut modifies_replicas, mut sends_kms) = (false, None);
    if let Some(mut criteria) = element.take("SourceSelectionCriteria")? {
        if let Some(mut kms) = criteria.take("SseKmsEncryptedObjects")? {
            sends_kms = Some(status(&mut kms)?);
            kms.finish()?;
        }
        modifies_replicas = take_is_enabled(&mut criteria, "ReplicaModifications")?;
        criteria.finish()?;
    }
    let destination_element = element.require("Destination")?;
    element.finish()?;
    let (target, rule) = destination(destination_element, bucket)?;
    if let RuleTarget::Bucket(_) = target {
        if modifies_replicas {
            let message = "Changes to the tags and the lock of a replica are not sent back: disable ReplicaModifications.";
            return Err(S3Error::not_implemented(message).with("Element", "ReplicaModifications"));
        }
        if deletes && !tags.is_empty() {
            return Err(S3Error::invalid_request(
                "A delete marker has no tags: a rule that filters by tags can't enable DeleteMarkerReplication.",
            ));
        }
    } else if disables_deletes && is_enabled {
        let message = "A delete applies to all regions of a bucket: enable DeleteMarkerReplication, or leave it out. \
                       To keep deleted objects, use versioning, object lock or snapshots, or replicate to another bucket.";
        return Err(S3Error::not_implemented(message).with("Element", "DeleteMarkerReplication"));
    }
    let rule = LinkRule {
        prefix,
        tags,
        deletes_from_ms: deletes.then_some(0),
        from_ms: (!existing_objects).then_some(0),
        skips_kms: sends_kms == Some(false),
        may_drop_kms: sends_kms == Some(true),
        is_disabled: !is_enabled,
        ..rule
    };
    Ok(ParsedRule {
        priority,
        target,
        rule,
    })
}

/// Reads a rule's prefix and tags. The filter has the form of a lifecycle filter, without sizes.
fn selection(rule: &mut Element) -> Result<(String, BTreeMap<String, String>), S3Error> {
    let (prefix, pairs) = match (
        rule.take_text("Prefix")?,
        rule.take("Filter")?.map(scope).transpose()?,
    ) {
        (prefix, None) | (prefix @ None, Some(LifecycleScope::All)) => (prefix, Vec::new()),
        (None, Some(LifecycleScope::One(filter) | LifecycleScope::And(filter)))
            if filter.larger_than.or(filter.smaller_than).is_none() =>
        {
            (filter.prefix, filter.tags)
        }
        (Some(_), Some(_)) => return Err(rule.invalid("must not have both Prefix and Filter")),
        (None, Some(_)) => return Err(rule.invalid("must not have object sizes in its Filter")),
    };
    let (prefix, count) = (prefix.unwrap_or_default(), pairs.len());
    let tags = BTreeMap::from_iter(pairs);
    if tags.len() < count {
        return Err(S3Error::invalid_request(
            "Duplicate Tag Keys are not allowed.",
        ));
    }
    if prefix.len() > MAX_PREFIX_LEN {
        return Err(S3Error::invalid_request(format!(
            "A prefix has at most {MAX_PREFIX_LEN} bytes."
        )));
    }
    Ok((prefix, tags))
}

/// Reads a Destination. Returns the target region or bucket, and a rule with the storage class and
/// `ReplicationTime`.
fn destination(
    mut element: Element,
    bucket: &BucketName,
) -> Result<(RuleTarget, LinkRule), S3Error> {
    let target = parse_destination_arn(element.require_text("Bucket")?.trim(), bucket)?;
    let class = element.take_text("StorageClass")?.unwrap_or_default();
    let class = Some(class.trim())
        .filter(|it| !["", "STANDARD"].contains(it))
        .map(StorageClass::parse)
        .transpose()?;
    let (is_region, reason) = match target {
        RuleTarget::Region(_) => (
            true,
            "An object has the same storage class, owner and encryption in all regions",
        ),
        RuleTarget::Bucket(_) => (
            false,
            "A replica belongs to the account that writes it, and gets the destination's default encryption",
        ),
    };
    for (name, is_requested) in [
        ("StorageClass", is_region && class.is_some()),
        (
            "AccessControlTranslation",
            element.take("AccessControlTranslation")?.is_some(),
        ),
        (
            "EncryptionConfiguration",
            element.take("EncryptionConfiguration")?.is_some(),
        ),
    ] {
        if is_requested {
            let message = format!("{reason}: leave out {name}.");
            return Err(S3Error::not_implemented(message).with("Element", name));
        }
    }
    element.take_text("Account")?;
    if let Some(mut metrics) = element.take("Metrics")? {
        status(&mut metrics)?;
        metrics.take("EventThreshold")?.map(minutes).transpose()?;
        metrics.finish()?;
    }
    let mut objective_minutes = None;
    if let Some(mut time) = element.take("ReplicationTime")? {
        let minutes = time.take("Time")?.map(minutes).transpose()?;
        if status(&mut time)? {
            objective_minutes = Some(minutes.ok_or_else(|| time.missing("Time"))?);
        }
        time.finish()?;
    }
    element.finish()?;
    let rule = LinkRule {
        class: class.map(|it| it.as_str().to_owned()),
        objective_seconds: objective_minutes.map(|minutes| u64::from(minutes) * 60),
        ..LinkRule::default()
    };
    Ok((target, rule))
}

/// Parses a destination ARN.
///
/// A region is written `arn:aws:s3:REGION::BUCKET`, or `arn:aws:s3:::BUCKET@REGION` for tools that
/// accept only AWS's names in an ARN's region field. Another bucket is written `arn:aws:s3:::OTHER`
/// or `arn:aws:s3:::LINK/OTHER`.
fn parse_destination_arn(arn: &str, bucket: &BucketName) -> Result<RuleTarget, S3Error> {
    let advice = format!(
        "Write arn:aws:s3:::{}@REGION for a region, arn:aws:s3:::BUCKET for another bucket of this store, \
         or arn:aws:s3:::LINK/BUCKET for a bucket at a link.",
        bucket.as_str()
    );
    let invalid = |what| S3Error::invalid_argument(format!("{what} {advice}"), "Bucket", arn);
    let ["arn", _, "s3", region, _, resource] = arn.split(':').collect::<Vec<_>>()[..] else {
        return Err(invalid("Invalid ARN."));
    };
    let (name, region) = match resource.split_once('@') {
        Some((name, suffix)) if region.is_empty() || region == suffix => (name, suffix),
        Some(_) => return Err(invalid("The destination names two regions.")),
        None => (resource, region),
    };
    if name != bucket.as_str() {
        let (link, name) = name
            .split_once('/')
            .map_or((None, name), |(link, name)| (Some(link), name));
        if resource.contains('@')
            || !is_remote_name(name)
            || name.starts_with('.')
            || !link.is_none_or(is_remote_name)
        {
            return Err(invalid("Invalid ARN."));
        }
        return Ok(RuleTarget::Bucket(Destination {
            link: link.map(str::to_owned),
            bucket: name.to_owned(),
        }));
    }
    if region.is_empty() {
        return Err(invalid("The destination names no region."));
    }
    Ok(RuleTarget::Region(region.to_owned()))
}

/// Returns whether an optional child that has only a `Status` is enabled.
fn take_is_enabled(parent: &mut Element, name: &str) -> Result<bool, S3Error> {
    Ok(take_optional_is_enabled(parent, name)?.unwrap_or(false))
}

fn take_optional_is_enabled(parent: &mut Element, name: &str) -> Result<Option<bool>, S3Error> {
    let Some(mut element) = parent.take(name)? else {
        return Ok(None);
    };
    let is_enabled = status(&mut element)?;
    element.finish()?;
    Ok(Some(is_enabled))
}

fn status(element: &mut Element) -> Result<bool, S3Error> {
    match element.require_text("Status")?.trim() {
        "Enabled" => Ok(true),
        "Disabled" => Ok(false),
        other => Err(S3Error::invalid_argument(
            "Status must be Enabled or Disabled.",
            "Status",
            other,
        )),
    }
}

fn minutes(mut element: Element) -> Result<u32, S3Error> {
    let text = element.require_text("Minutes")?;
    element.finish()?;
    number("Minutes", &text, 1)
}

fn number(name: &str, text: &str, min: i32) -> Result<u32, S3Error> {
    let number = text.trim().parse::<i32>().ok().filter(|it| *it >= min);
    number.map(i32::cast_unsigned).ok_or_else(|| {
        let message = format!("{name} must be between {min} and {}.", i32::MAX);
        S3Error::invalid_argument(message, name, text)
    })
}

#[cfg(test)]
mod tests;
