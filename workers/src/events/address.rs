//! A webhook's address: an HTTP URL, `kafka://SERVERS/TOPIC` or `nats://SERVERS/SUBJECT`.

use holdfast_net::HttpUrl;

use super::target::WebhookError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    Http(HttpUrl),
    Broker {
        kind: BrokerKind,
        servers: Vec<Server>,
        topic: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BrokerKind {
    Kafka,
    Nats,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    /// A name, or an IP address without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(super) fn parse(text: &str) -> Result<Self, WebhookError> {
        let (kind, default_port, rest) = match text.split_once("://") {
            Some((scheme, _)) if scheme.to_ascii_lowercase().starts_with("http") => {
                return Ok(Self::Http(HttpUrl::parse(text)?));
            }
            Some(("kafka", rest)) => (BrokerKind::Kafka, 9092, rest),
            Some(("nats", rest)) => (BrokerKind::Nats, 4222, rest),
            _ => {
                return Err(WebhookError::Invalid(
                    "the address must begin with http://, https://, kafka:// or nats://",
                ));
            }
        };
        let (servers, topic) = rest.split_once('/').unwrap_or((rest, ""));
        let servers = servers.split(',').map(|it| server(it.trim(), default_port));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;
        if servers.len() > MAX_SERVERS {
            return Err(WebhookError::Invalid(
                "the address has more than 16 servers",
            ));
        }
        check_topic(kind, topic)?;
        Ok(Self::Broker {
            kind,
            servers,
            topic: topic.to_owned(),
        })
    }

    pub(super) fn servers(&self) -> Vec<Server> {
        match self {
            Self::Http(url) => vec![Server {
                host: url.host().to_owned(),
                port: url.port(),
            }],
            Self::Broker { servers, .. } => servers.clone(),
        }
    }
}

fn server(text: &str, default_port: u16) -> Result<Server, WebhookError> {
    let url = HttpUrl::parse(&format!("http://{text}/")).ok();
    let url = url.filter(|it| it.path_and_query() == "/");
    let url = url.ok_or(WebhookError::Invalid(
        "a broker's servers are HOST or HOST:PORT, separated by commas and without a user or password",
    ))?;
    let has_port = text.contains(':') && !text.ends_with(']');
    Ok(Server {
        host: url.host().to_owned(),
        port: if has_port { url.port() } else { default_port },
    })
}

fn check_topic(kind: BrokerKind, topic: &str) -> Result<(), WebhookError> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    let is_word = |word: &str| {
        !["", "*", ">"].contains(&word)
            && !word.contains(|c: char| c.is_whitespace() || c.is_control())
    };
    let (is_valid, advice) = match kind {
        BrokerKind::Kafka => (
            topic.bytes().all(is_plain),
            "the address must end with /TOPIC, of 1 to 249 letters, digits, `.`, `_` or `-`",
        ),
        BrokerKind::Nats => (
            topic.split('.').all(is_word),
            "the address must end with /SUBJECT, of 1 to 249 bytes without spaces or wildcards",
        ),
    };
    match is_valid && (1..=249).contains(&topic.len()) {
        true => Ok(()),
        false => Err(WebhookError::Invalid(advice)),
    }
}

const MAX_SERVERS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_has_servers_and_a_topic() {
        let servers = |text| {
            let servers = Address::parse(text).unwrap().servers().into_iter();
            Vec::from_iter(servers.map(|it| format!("{} {}", it.host, it.port)))
        };
        assert_eq!(
            servers("kafka://a, b:80,[::1]/t"),
            ["a 9092", "b 80", "::1 9092"]
        );
        assert_eq!(servers("nats://[::1]:1,n/s3.é"), ["::1 1", "n 4222"]);
        for text in [
            "",
            "ftp://h/",
            "http://u:p@h/",
            "kafka://h",
            "kafka://h/",
            "kafka:///t",
            "kafka://a,/t",
            "kafka://h/a/b",
            "kafka://h:0/t",
            "kafka://h?x/t",
            "nats://u:p@h/s",
            "nats://h/a.*",
            "nats://h/a..b",
            "nats://h/a b",
            "nats://h/a\r\nb",
        ] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }
}
