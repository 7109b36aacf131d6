//! A bucket's event notification rules. Unlike other settings, they are stored in rows of their
//! own, as numbered configurations. Each change to an object records the number that was in effect
//! at its commit, and its events follow that configuration.

use holdfast_metadata::events::NotificationRule as StoredRule;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BucketInput, NotificationConfiguration, NotificationRule, PolicyWarnings,
    PutBucketNotificationConfigurationInput, TargetArn, TargetKind, is_never_sent,
};
use uuid::Uuid;

use crate::access;
use crate::ops::Handler;
use crate::ops::error::Target;

impl Handler {
    pub(crate) async fn put_bucket_notification_configuration(
        &self,
        input: PutBucketNotificationConfigurationInput,
    ) -> Result<PolicyWarnings, S3Error> {
        let mut rules: Vec<StoredRule> = input
            .configuration
            .rules()
            .iter()
            .map(|rule| self.stored(rule))
            .collect::<Result<_, _>>()?;
        self.authorize_events(&input.bucket, &mut rules).await?;
        let request_id = self.origin.request_id.clone().unwrap_or_default();
        let test_event_request_id = (!input.skip_destination_validation).then_some(request_id);
        let (metadata, name) = (&self.metadata, input.bucket.as_str());
        // The operator sets rules through the admin API, and needs no grant.
        let missing_webhooks = if self.request.is_internal {
            metadata
                .set_notifications(name, rules.clone(), test_event_request_id)
                .await
        } else {
            metadata
                .set_granted_notifications(name, rules.clone(), test_event_request_id)
                .await
        };
        let missing_webhooks =
            missing_webhooks.map_err(|e| Target::bucket(&input.bucket).error(e))?;
        let invalid_rule = rules
            .iter()
            .find(|rule| missing_webhooks.contains(&rule.webhook));
        match invalid_rule {
            None => Ok(unsent_event_warnings(&input)),
            Some(rule) => {
                let kind = kind(rule)?;
                let reason = format!("The destination {} does not exist", kind.word());
                Err(invalid_destination(&rule.arn, reason))
            }
        }
    }

    pub(crate) async fn get_bucket_notification_configuration(
        &self,
        input: &BucketInput,
    ) -> Result<NotificationConfiguration, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let rules = self.metadata.notifications(bucket.id).await;
        let rules = rules.map_err(|e| Target::bucket(&input.bucket).error(e))?;
        let shown = rules.into_iter().map(shown).collect::<Result<_, _>>()?;
        Ok(NotificationConfiguration::from_stored(shown))
    }

    /// Authorizes the rules, and records in each rule who saved it (its `author`) and who owns the
    /// bucket.
    async fn authorize_events(
        &self,
        name: &BucketName,
        rules: &mut [StoredRule],
    ) -> Result<(), S3Error> {
        let bucket = self.bucket_context(name).await?;
        let stored = self.metadata.notifications(bucket.bucket.id).await;
        let stored = stored.map_err(|e| Target::bucket(name).error(e))?;
        for rule in rules {
            let author = access::author_of(&self.request, &self.metadata).await?;
            let is_own_key = self.request.identity().is_some_and(|it| {
                let is_owner = it.account.id == bucket.access.owner.id;
                it.key_limit.is_none() && (is_owner || self.request.is_internal)
            });
            rule.author =
                access::authorize_events(&self.request, author.clone(), &bucket, rule, &stored)?;
            let is_unchanged = |it: &StoredRule| it.repeats(rule) && it.author == rule.author;
            rule.has_author_rights = (is_own_key && rule.author == Some(author))
                || (stored.iter()).any(|it| it.has_author_rights && is_unchanged(it));
            rule.owner_id = Some(bucket.access.owner.canonical_id.clone());
        }
        Ok(())
    }

    fn stored(&self, rule: &NotificationRule) -> Result<StoredRule, S3Error> {
        let Some(arn) = TargetArn::parse(&rule.arn, rule.kind) else {
            let reason = "The ARN is not well formed: write arn:holdfast:sqs::NAME:webhook";
            return Err(invalid_destination(&rule.arn, reason.to_owned()));
        };
        if !arn.region.is_empty() && arn.region != self.region.as_str() {
            let reason = "The destination is in another region than the bucket";
            return Err(invalid_destination(&rule.arn, reason.to_owned()));
        }
        let id = rule.id.clone();
        Ok(StoredRule {
            id: id.unwrap_or_else(|| Uuid::new_v4().simple().to_string()),
            webhook: arn.webhook,
            webhook_number: 0,
            kind: rule.kind.service().to_owned(),
            arn: arn.text,
            events: rule.events.clone(),
            prefix: rule.prefix.clone(),
            suffix: rule.suffix.clone(),
            is_capitalized: rule.is_capitalized,
            author: None,
            owner_id: None,
            has_author_rights: false,
        })
    }
}

fn kind(rule: &StoredRule) -> Result<TargetKind, S3Error> {
    TargetKind::of_service(&rule.kind).ok_or_else(|| S3Error::new(ErrorCode::InternalError))
}

fn shown(rule: StoredRule) -> Result<NotificationRule, S3Error> {
    Ok(NotificationRule {
        kind: kind(&rule)?,
        id: Some(rule.id),
        arn: rule.arn,
        events: rule.events,
        prefix: rule.prefix,
        suffix: rule.suffix,
        is_capitalized: rule.is_capitalized,
    })
}

/// Returns the error for an invalid destination, with AWS's message and XML elements.
fn invalid_destination(arn: &str, reason: String) -> S3Error {
    let message = "Unable to validate the following destination configurations";
    S3Error::message(ErrorCode::InvalidArgument, message)
        .with("ArgumentName1", arn)
        .with("ArgumentValue1", reason)
}

/// Warns about events that AWS sends and Holdfast does not. Also logs the warnings, because few
/// clients show response headers.
fn unsent_event_warnings(input: &PutBucketNotificationConfigurationInput) -> PolicyWarnings {
    let events = input
        .configuration
        .rules()
        .iter()
        .flat_map(|rule| &rule.events);
    let unsent = std::collections::BTreeSet::from_iter(events.filter(|it| is_never_sent(it)));
    let warn = |event: &String| {
        tracing::warn!(bucket = %input.bucket, event, "a notification rule names an event that is never sent");
        match event.starts_with("s3:Replication:") {
            true => format!(
                "{event} is never sent. To wait for copies, run `holdfast pin create --wait`"
            ),
            false => format!("{event} is never sent"),
        }
    };
    PolicyWarnings(unsent.into_iter().map(warn).collect())
}
