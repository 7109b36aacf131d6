//! The `WebsiteConfiguration` document.

use super::reader::Element;
use super::writer::XmlWriter;
use crate::encode::fits_xml;
use crate::error::S3Error;
use crate::name::ObjectKey;
use crate::op::{
    KeyReplacement, PutBucketWebsiteInput, RedirectProtocol, RoutingRule, WebsiteConfiguration,
    WebsiteDocuments,
};
use crate::parse::{BodyUse, FromRequest, Request};

impl FromRequest for PutBucketWebsiteInput {
    const BODY: BodyUse = BodyUse::Document {
        max_len: WebsiteConfiguration::MAX_DOCUMENT_LEN,
    };

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            configuration: website_configuration(request.document)?,
        })
    }
}

/// Parses and validates the document.
///
/// # Errors
/// `MalformedXML`, `InvalidArgument` or `InvalidRequest`.
pub fn website_configuration(body: &[u8]) -> Result<WebsiteConfiguration, S3Error> {
    let mut root = Element::parse(body, "WebsiteConfiguration")?;
    let redirect = root.take("RedirectAllRequestsTo")?;
    let index = root.take("IndexDocument")?;
    let error = root.take("ErrorDocument")?;
    let rules = root.take("RoutingRules")?;
    root.finish()?;
    match (redirect, index) {
        (Some(redirect), None) if error.is_none() && rules.is_none() => redirect_all(redirect),
        (Some(_), _) => Err(S3Error::invalid_argument(
            "RedirectAllRequestsTo cannot be provided in conjunction with other Routing Rules.",
            "RedirectAllRequestsTo",
            "not null",
        )),
        (None, Some(index)) => Ok(WebsiteConfiguration::Documents(WebsiteDocuments {
            index_suffix: index_suffix(index)?,
            error_key: error.map(error_key).transpose()?,
            rules: rules.map(routing_rules).transpose()?.unwrap_or_default(),
        })),
        (None, None) => Err(S3Error::invalid_argument(
            "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo is empty",
            "IndexDocument",
            "null",
        )),
    }
}

fn redirect_all(mut element: Element) -> Result<WebsiteConfiguration, S3Error> {
    let host = host(element.require_text("HostName")?)?;
    let protocol = protocol(&mut element)?;
    element.finish()?;
    Ok(WebsiteConfiguration::RedirectAll { host, protocol })
}

fn index_suffix(mut element: Element) -> Result<String, S3Error> {
    let suffix = reject_control_characters(element.require_text("Suffix")?)?;
    element.finish()?;
    if suffix.contains('/') || ObjectKey::parse(&suffix).is_err() {
        let message =
            "The IndexDocument Suffix is not well formed: give a file name without a slash";
        return Err(S3Error::invalid_argument(message, "IndexDocument", &suffix));
    }
    Ok(suffix)
}

fn error_key(mut element: Element) -> Result<String, S3Error> {
    let key = reject_control_characters(element.require_text("Key")?)?;
    element.finish()?;
    if ObjectKey::parse(&key).is_err() {
        let message = "The ErrorDocument Key is not well formed";
        return Err(S3Error::invalid_argument(message, "ErrorDocument", &key));
    }
    Ok(key)
}

/// Refuses control characters, which GetBucketWebsite could not return.
fn reject_control_characters(text: String) -> Result<String, S3Error> {
    if fits_xml(&text) {
        return Ok(text);
    }
    Err(S3Error::invalid_request(format!(
        "{text:?} contains a control character, which a website configuration can't hold."
    )))
}

fn routing_rules(mut element: Element) -> Result<Vec<RoutingRule>, S3Error> {
    let rules = element.take_all("RoutingRule");
    element.finish()?;
    if rules.len() > WebsiteConfiguration::MAX_RULES {
        return Err(S3Error::invalid_request(format!(
            "{} routing rules provided, the number of routing rules in a website configuration is \
             limited to {}.",
            rules.len(),
            WebsiteConfiguration::MAX_RULES
        )));
    }
    rules.into_iter().map(routing_rule).collect()
}

fn routing_rule(mut element: Element) -> Result<RoutingRule, S3Error> {
    let mut rule = redirect(element.require("Redirect")?)?;
    if let Some(mut condition) = element.take("Condition")? {
        rule.key_prefix = condition
            .take_text("KeyPrefixEquals")?
            .map(reject_control_characters)
            .transpose()?;
        let is_error = |status: &u16| (400..600).contains(status);
        rule.error_status = status(&mut condition, ERROR_STATUS, is_error, "4XX and 5XX")?;
        condition.finish()?;
        if rule.key_prefix.is_none() && rule.error_status.is_none() {
            return Err(S3Error::invalid_request(
                "Condition cannot be empty. To redirect all requests without a condition, the \
                 condition element shouldn't be present.",
            ));
        }
    }
    element.finish()?;
    Ok(rule)
}

/// Reads a Redirect element as a rule without conditions.
fn redirect(mut element: Element) -> Result<RoutingRule, S3Error> {
    let prefix = element
        .take_text("ReplaceKeyPrefixWith")?
        .map(reject_control_characters)
        .transpose()?;
    let key = element
        .take_text("ReplaceKeyWith")?
        .map(reject_control_characters)
        .transpose()?;
    if prefix.is_some() && key.is_some() {
        return Err(S3Error::invalid_request(
            "You can only define ReplaceKeyPrefix or ReplaceKey but not both.",
        ));
    }
    let is_redirect = |status: &u16| matches!(status, 301..=303 | 307 | 308);
    let rule = RoutingRule {
        protocol: protocol(&mut element)?,
        host: element.take_text("HostName")?.map(host).transpose()?,
        replace: prefix
            .map(KeyReplacement::Prefix)
            .or(key.map(KeyReplacement::Key)),
        status: status(
            &mut element,
            REDIRECT_STATUS,
            is_redirect,
            "301, 302, 303, 307 and 308",
        )?,
        ..RoutingRule::default()
    };
    element.finish()?;
    if rule == RoutingRule::default() {
        return Err(element.invalid("must not be empty"));
    }
    Ok(rule)
}

fn status(
    element: &mut Element,
    name: &str,
    is_valid: impl Fn(&u16) -> bool,
    valid: &str,
) -> Result<Option<u16>, S3Error> {
    let Some(text) = element.take_text(name)? else {
        return Ok(None);
    };
    let status = text.trim().parse().ok().filter(is_valid);
    status.map(Some).ok_or_else(|| {
        S3Error::invalid_request(format!(
            "The provided {name} ({text}) is not valid. Valid codes are {valid}."
        ))
    })
}

fn protocol(element: &mut Element) -> Result<Option<RedirectProtocol>, S3Error> {
    match element.take_text("Protocol")?.as_deref() {
        None => Ok(None),
        Some("http") => Ok(Some(RedirectProtocol::Http)),
        Some("https") => Ok(Some(RedirectProtocol::Https)),
        Some(_) => Err(S3Error::invalid_request(
            "Invalid protocol, protocol can be http or https. If not defined the protocol will be \
             selected automatically.",
        )),
    }
}

/// Validates a host name. As at AWS, a port and a path may follow it.
fn host(text: String) -> Result<String, S3Error> {
    let is_plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_plain || text.starts_with('/') || text.contains("://") {
        let message =
            "HostName must be a host name such as example.org. Give the scheme in Protocol.";
        return Err(S3Error::invalid_argument(message, "HostName", &text));
    }
    Ok(text)
}

/// The response of GetBucketWebsite.
pub fn website_document(configuration: &WebsiteConfiguration) -> String {
    XmlWriter::document("WebsiteConfiguration", |xml| match configuration {
        WebsiteConfiguration::RedirectAll { host, protocol } => {
            xml.element("RedirectAllRequestsTo", |xml| {
                xml.leaf("HostName", host);
                xml.leaf_if("Protocol", protocol.map(RedirectProtocol::as_str));
            });
        }
        WebsiteConfiguration::Documents(documents) => write_documents(xml, documents),
    })
}

fn write_documents(xml: &mut XmlWriter, documents: &WebsiteDocuments) {
    xml.element("IndexDocument", |xml| {
        xml.leaf("Suffix", &documents.index_suffix)
    });
    if let Some(key) = &documents.error_key {
        xml.element("ErrorDocument", |xml| xml.leaf("Key", key));
    }
    if !documents.rules.is_empty() {
        xml.element("RoutingRules", |xml| {
            for rule in &documents.rules {
                xml.element("RoutingRule", |xml| write_rule(xml, rule));
            }
        });
    }
}

fn write_rule(xml: &mut XmlWriter, rule: &RoutingRule) {
    if rule.key_prefix.is_some() || rule.error_status.is_some() {
        xml.element("Condition", |xml| {
            if let Some(status) = rule.error_status {
                xml.number(ERROR_STATUS, status.into());
            }
            xml.leaf_if("KeyPrefixEquals", rule.key_prefix.as_deref());
        });
    }
    xml.element("Redirect", |xml| {
        xml.leaf_if("HostName", rule.host.as_deref());
        if let Some(status) = rule.status {
            xml.number(REDIRECT_STATUS, status.into());
        }
        xml.leaf_if("Protocol", rule.protocol.map(RedirectProtocol::as_str));
        match &rule.replace {
            Some(KeyReplacement::Prefix(prefix)) => xml.leaf("ReplaceKeyPrefixWith", prefix),
            Some(KeyReplacement::Key(key)) => xml.leaf("ReplaceKeyWith", key),
            None => {}
        }
    });
}

const ERROR_STATUS: &str = "HttpErrorCodeReturnedEquals";
const REDIRECT_STATUS: &str = "HttpRedirectCode";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode::{InvalidArgument, InvalidRequest, MalformedXML};

    const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";
    const ALL: &str = "<RedirectAllRequestsTo><HostName>example.org</HostName>\
                       <Protocol>https</Protocol></RedirectAllRequestsTo>";

    fn parse(content: &str) -> Result<WebsiteConfiguration, S3Error> {
        let document = format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>");
        website_configuration(document.as_bytes())
    }

    fn rules(rule: &str, count: usize) -> String {
        let rules = format!("<RoutingRule>{rule}</RoutingRule>").repeat(count);
        format!("{INDEX}<RoutingRules>{rules}</RoutingRules>")
    }

    #[test]
    fn configurations_are_written_as_they_were_read() {
        let rule = "<Condition><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>\
                    <KeyPrefixEquals>a&amp;b/</KeyPrefixEquals></Condition><Redirect>\
                    <HostName>example.org:8080</HostName><HttpRedirectCode>307</HttpRedirectCode>\
                    <Protocol>http</Protocol><ReplaceKeyPrefixWith>c/</ReplaceKeyPrefixWith></Redirect>";
        let with_error = format!("{INDEX}<ErrorDocument><Key>e/404.html</Key></ErrorDocument>");
        for content in [INDEX, ALL, &with_error, &rules(rule, 50)] {
            let written = website_document(&parse(content).unwrap());
            assert!(written.contains(content), "{written}");
        }
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let stored = r#"{"documents":{"index_suffix":"index.html","error_key":null,"rules":[{
            "key_prefix":null,"error_status":null,"protocol":"https","host":null,
            "replace":{"key":"k"},"status":null}]}}"#;
        let rule =
            "<Redirect><Protocol>https</Protocol><ReplaceKeyWith>k</ReplaceKeyWith></Redirect>";
        let read: WebsiteConfiguration = serde_json::from_str(stored).unwrap();
        assert_eq!(read, parse(&rules(rule, 1)).unwrap());
    }

    #[test]
    fn invalid_configurations_are_refused() {
        let redirect = |content: &str| rules(&format!("<Redirect>{content}</Redirect>"), 1);
        let to_host = "<Redirect><HostName>a</HostName></Redirect>";
        let on_200 =
            "<Condition><HttpErrorCodeReturnedEquals>200</HttpErrorCodeReturnedEquals></Condition>";
        for (content, code) in [
            (String::new(), InvalidArgument),
            (format!("{ALL}{INDEX}"), InvalidArgument),
            (INDEX.replace("index.html", "a/index.html"), InvalidArgument),
            (INDEX.replace("index.html", ""), InvalidArgument),
            (
                ALL.replace("example.org", "https://example.org"),
                InvalidArgument,
            ),
            (ALL.replace("example.org", "a\nb"), InvalidArgument),
            (ALL.replace("https", "ftp"), InvalidRequest),
            (redirect(""), MalformedXML),
            (
                redirect("<HttpRedirectCode>304</HttpRedirectCode>"),
                InvalidRequest,
            ),
            (
                redirect("<ReplaceKeyWith>a</ReplaceKeyWith><ReplaceKeyPrefixWith/>"),
                InvalidRequest,
            ),
            (rules(&format!("<Condition/>{to_host}"), 1), InvalidRequest),
            (rules(&format!("{on_200}{to_host}"), 1), InvalidRequest),
            (rules(to_host, 51), InvalidRequest),
        ] {
            assert_eq!(parse(&content).unwrap_err().code(), code, "{content}");
        }
    }
}
