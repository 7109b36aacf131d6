//! A validated `http` or `https` URL: a host, an optional port, a path and a query.
//!
//! It may not have a user or password (they would end up in logs) or a fragment (it would never be
//! sent). A host that is an IP address is recognised as such, so that it can be checked before any
//! connection is made.

use std::fmt;
use std::net::IpAddr;

use http::Uri;

/// Maximum length of a URL in bytes.
pub const MAX_URL_LEN: usize = 2048;

/// Why a URL is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UrlError(&'static str);

/// An `http` or `https` URL without credentials or a fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpUrl {
    text: String,
    is_tls: bool,
    /// Without brackets.
    host: String,
    port: u16,
    authority: String,
    path_and_query: String,
}

impl HttpUrl {
    /// Parses a URL.
    ///
    /// # Errors
    /// If it is malformed, too long, or has another scheme, credentials or a fragment.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        if text.len() > MAX_URL_LEN {
            return Err(UrlError("it is longer than 2048 bytes"));
        }
        if text.contains('#') {
            return Err(UrlError("it has a fragment (#), which is never sent"));
        }
        let malformed = UrlError("it is not a URL such as https://events.example/hook");
        let uri: Uri = text.parse().map_err(|_| malformed.clone())?;
        let (is_tls, default_port) = match uri.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => return Err(UrlError("it begins with neither http:// nor https://")),
        };
        let authority = uri.authority().ok_or_else(|| malformed.clone())?;
        if authority.as_str().contains('@') {
            return Err(UrlError(
                "it contains a user name or password: use a token instead",
            ));
        }
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        if host.is_empty() {
            return Err(malformed);
        }
        // An invalid port (`:x`, `:99999`) must not fall back to the default port.
        let after_host = &authority.as_str()[authority.host().len()..];
        let port = match (after_host, authority.port_u16()) {
            ("", _) => default_port,
            (_, Some(port)) if port != 0 => port,
            _ => return Err(UrlError("its port is not between 1 and 65535")),
        };
        let path_and_query = uri
            .path_and_query()
            .map_or("/", |path| path.as_str())
            .to_owned();
        let path_and_query = if path_and_query.starts_with('/') {
            path_and_query
        } else {
            format!("/{path_and_query}")
        };
        Ok(Self {
            text: text.to_owned(),
            is_tls,
            host,
            port,
            authority: authority.as_str().to_owned(),
            path_and_query,
        })
    }

    /// Resolves a `Location` header relative to this URL.
    pub(crate) fn join(&self, location: &str) -> Result<Self, UrlError> {
        let target = url::Url::parse(&self.text).and_then(|base| base.join(location));
        let mut target = target.map_err(|_| UrlError("it is not a URL"))?;
        target.set_fragment(None);
        Self::parse(target.as_str())
    }

    /// Returns the original text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it is `https`.
    pub const fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// The host: a name or an IP address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The host if it is an IP address.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// The port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the value for the `Host` header.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the path and the query.
    pub fn path_and_query(&self) -> &str {
        &self.path_and_query
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_into_their_parts() {
        let url = HttpUrl::parse("https://events.example/hook?a=b").unwrap();
        assert!(url.is_tls());
        assert_eq!((url.host(), url.port()), ("events.example", 443));
        assert_eq!(url.authority(), "events.example");
        assert_eq!(url.path_and_query(), "/hook?a=b");
        assert_eq!(url.ip(), None);

        let url = HttpUrl::parse("http://[::1]:8080").unwrap();
        assert_eq!((url.host(), url.port()), ("::1", 8080));
        assert_eq!(url.authority(), "[::1]:8080");
        assert_eq!(url.path_and_query(), "/");
        assert_eq!(url.ip(), Some("::1".parse().unwrap()));

        let url = HttpUrl::parse("http://127.0.0.1?x").unwrap();
        assert_eq!(url.path_and_query(), "/?x");
    }

    #[test]
    fn invalid_urls_are_rejected() {
        let long = format!("http://h/{}", "a".repeat(MAX_URL_LEN));
        for bad in [
            "",
            "/hook",
            "events.example",
            "ftp://h/",
            "file:///etc/passwd",
            "gopher://h/",
            "http://",
            "http:///x",
            "http://user@h/",
            "http://user:secret@h/",
            "http://h/#fragment",
            "http://h:0/",
            "http://h:99999/",
            "http://h:x/",
            "http://h:/",
            "http://h/a b",
            "http://h/\r\nx: y",
            &long,
        ] {
            assert!(HttpUrl::parse(bad).is_err(), "{bad}");
        }
    }
}
