//! Converts between [`BucketConfiguration`] and the types of the S3 operations.
//!
//! A setting becomes an S3 type by way of S3's XML document and its parser, so it passes exactly
//! the checks of the S3 operation. `holdfast admin apply` runs the same conversion on its file, and
//! so refuses an invalid file before it changes anything.

use holdfast_model::notification::decode_filter;
use holdfast_s3::encode::encode_name;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{
    BucketEncryption, CorsConfiguration, CorsRule, NotificationConfiguration, NotificationRule,
    TagSet, Tagged, TargetArn, TargetKind, WebsiteConfiguration,
};
use holdfast_s3::xml::XmlWriter;
use holdfast_s3::xml::cors::cors_configuration;
use holdfast_s3::xml::encryption::encryption_configuration;
use holdfast_s3::xml::website::website_configuration;

use super::{BucketConfiguration, CorsRuleView, EncryptionView, EventRuleView, WebsiteView};
use crate::webhooks::webhook_arn;

/// Validated settings. The outer `None` keeps a setting, and the inner `None` removes it.
#[allow(missing_docs, reason = "the fields are those of BucketConfiguration")]
pub struct S3Configuration {
    pub cors: Option<Option<CorsConfiguration>>,
    pub encryption: Option<Option<BucketEncryption>>,
    pub tags: Option<TagSet>,
    pub events: Option<NotificationConfiguration>,
    pub website: Option<Option<WebsiteConfiguration>>,
}

/// A setting that its S3 operation would refuse.
#[derive(Debug, thiserror::Error)]
#[error("`{name}`: {}", .error.text())]
pub struct InvalidSetting {
    /// The field of [`BucketConfiguration`].
    pub name: &'static str,
    /// The S3 operation's error.
    pub error: S3Error,
}

impl BucketConfiguration {
    /// Validates and converts the settings.
    /// Checks that depend on the store's state are not made.
    pub fn to_s3(&self) -> Result<S3Configuration, InvalidSetting> {
        fn named<T>(
            name: &'static str,
            result: Option<Result<T, S3Error>>,
        ) -> Result<Option<T>, InvalidSetting> {
            let result = result.transpose();
            result.map_err(|error| InvalidSetting { name, error })
        }
        let tags = self.tags.clone().map(|it| TagSet::new(it, Tagged::Bucket));
        Ok(S3Configuration {
            cors: named("cors", self.cors.as_deref().map(cors))?,
            encryption: named("encryption", self.encryption.as_ref().map(encryption))?,
            tags: named("tags", tags)?,
            events: named("events", self.events.as_deref().map(events))?,
            website: named("website", self.website.as_ref().map(website))?,
        })
    }
}

fn cors(rules: &[CorsRuleView]) -> Result<Option<CorsConfiguration>, S3Error> {
    let write = |xml: &mut XmlWriter, rule: &CorsRuleView| {
        for (element, texts) in [
            ("AllowedOrigin", &rule.origins),
            ("AllowedMethod", &rule.methods),
            ("AllowedHeader", &rule.headers),
            ("ExposeHeader", &rule.expose),
        ] {
            texts.iter().for_each(|text| xml.leaf(element, text));
        }
        let max_age = rule.max_age_seconds.map(|it| it.to_string());
        xml.leaf_if("MaxAgeSeconds", max_age.as_deref());
    };
    let document = XmlWriter::document("CORSConfiguration", |xml| {
        for rule in rules {
            xml.element("CORSRule", |xml| write(xml, rule));
        }
    });
    let parse = || cors_configuration(document.as_bytes());
    (!rules.is_empty()).then(parse).transpose()
}

fn encryption(view: &EncryptionView) -> Result<Option<BucketEncryption>, S3Error> {
    let rule = |xml: &mut XmlWriter| {
        if view.algorithm.is_some() || view.kms_key.is_some() {
            xml.element("ApplyServerSideEncryptionByDefault", |xml| {
                xml.leaf_if("SSEAlgorithm", view.algorithm.as_deref());
                xml.leaf_if("KMSMasterKeyID", view.kms_key.as_deref());
            });
        }
        if view.refuse_customer_keys {
            xml.element("BlockedEncryptionTypes", |xml| {
                xml.leaf("EncryptionType", "SSE-C");
            });
        }
    };
    let root = "ServerSideEncryptionConfiguration";
    let document = XmlWriter::document(root, |xml| xml.element("Rule", rule));
    let parse = || encryption_configuration(document.as_bytes());
    (*view != EncryptionView::default()).then(parse).transpose()
}

fn events(rules: &[EventRuleView]) -> Result<NotificationConfiguration, S3Error> {
    let filter = |text: &str| (!text.is_empty()).then(|| encode_name(text));
    let rule = |view: &EventRuleView| NotificationRule {
        id: None,
        kind: TargetKind::Queue,
        arn: webhook_arn(&view.webhook),
        events: view.on.clone(),
        prefix: filter(&view.prefix),
        suffix: filter(&view.suffix),
        is_capitalized: false,
    };
    NotificationConfiguration::new(rules.iter().map(rule).collect())
}

fn website(view: &WebsiteView) -> Result<Option<WebsiteConfiguration>, S3Error> {
    if view.has_redirects {
        return Err(S3Error::invalid_request(
            "only an S3 client can set redirects",
        ));
    }
    let document = XmlWriter::document("WebsiteConfiguration", |xml| {
        if let Some(index) = &view.index {
            xml.element("IndexDocument", |xml| xml.leaf("Suffix", index));
        }
        if let Some(error) = &view.error {
            xml.element("ErrorDocument", |xml| xml.leaf("Key", error));
        }
    });
    let parse = || website_configuration(document.as_bytes());
    (*view != WebsiteView::default()).then(parse).transpose()
}

impl From<&CorsRule> for CorsRuleView {
    fn from(rule: &CorsRule) -> Self {
        Self {
            origins: rule.origins.clone(),
            methods: rule.methods.iter().map(|it| it.as_str().into()).collect(),
            headers: rule.headers.clone(),
            expose: rule.expose.clone(),
            max_age_seconds: rule.max_age_seconds,
        }
    }
}

impl From<BucketEncryption> for EncryptionView {
    fn from(stored: BucketEncryption) -> Self {
        let algorithm = stored.kms.as_ref().map_or("AES256", |_| "aws:kms");
        Self {
            algorithm: stored.by_default.then(|| algorithm.to_owned()),
            refuse_customer_keys: stored.blocks_customer_keys(),
            kms_key: stored.kms.and_then(|it| it.key_id),
        }
    }
}

impl From<&NotificationRule> for EventRuleView {
    fn from(rule: &NotificationRule) -> Self {
        let filter = |encoded: &Option<String>| {
            let bytes = decode_filter(encoded.as_deref().unwrap_or_default());
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let target = TargetArn::parse(&rule.arn, rule.kind);
        Self {
            webhook: target.map_or_else(|| rule.arn.clone(), |it| it.webhook),
            on: rule.events.clone(),
            prefix: filter(&rule.prefix),
            suffix: filter(&rule.suffix),
        }
    }
}

impl From<WebsiteConfiguration> for WebsiteView {
    fn from(stored: WebsiteConfiguration) -> Self {
        match stored {
            WebsiteConfiguration::Documents(documents) => Self {
                index: Some(documents.index_suffix),
                error: documents.error_key,
                has_redirects: !documents.rules.is_empty(),
            },
            WebsiteConfiguration::RedirectAll { .. } => Self {
                has_redirects: true,
                ..Self::default()
            },
        }
    }
}
