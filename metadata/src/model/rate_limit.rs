//! Limits on the requests and bytes per second of a bucket, an access key or an account.

/// The kind of subject to which a rate limit applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RateLimited {
    /// An account: the requests that any of its keys signs.
    Account,
    /// A bucket: the requests to it from all clients.
    Bucket,
    /// An access key: all requests that it signs.
    Key,
}

impl RateLimited {
    /// Returns the kind as it is stored in the database.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Account => "account",
            Self::Bucket => "bucket",
            Self::Key => "key",
        }
    }

    /// Parses a kind as it is stored in the database.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Account, Self::Bucket, Self::Key]
            .into_iter()
            .find(|one| one.as_str() == text)
    }
}

/// The maximum average rates. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RateLimit {
    /// Requests per second. At least 1.
    pub requests_per_second: Option<u64>,
    /// Bytes per second of request and response bodies together. At least 1.
    pub bytes_per_second: Option<u64>,
}

impl RateLimit {
    /// Whether there is no limit.
    pub const fn is_none(&self) -> bool {
        self.requests_per_second.is_none() && self.bytes_per_second.is_none()
    }
}

/// The limit of one account, bucket or key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedRateLimit {
    /// The kind of subject.
    pub of: RateLimited,
    /// The account's id, the bucket's name, or the access key.
    pub name: String,
    /// The maximum rates.
    pub limit: RateLimit,
}
