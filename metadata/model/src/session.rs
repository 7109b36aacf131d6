//! Session tokens, which record the latest database position that a client has written or read.
//!
//! A token is not signed. A forged one can only make its own request slower, or as stale as a read
//! in the `local` mode.

use std::fmt;
use std::str::FromStr;

/// A point in the write-ahead log of a PostgreSQL cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    /// The system identifier, which a server shares with its standbys only.
    pub system: u64,
    /// The timeline, which increases with each failover. A former leader's LSN may be higher than
    /// its successor's.
    pub timeline: u64,
    /// The log sequence number.
    pub lsn: u64,
}

impl LogPosition {
    /// Whether a server at this position has every acknowledged commit up to `other`.
    pub fn includes(self, other: Self) -> bool {
        self.system == other.system && (self.timeline, self.lsn) >= (other.timeline, other.lsn)
    }
}

/// A client's position in the database's history. A comma-separated list of tokens parses as one
/// token that covers them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionToken {
    /// The position that a database server must have reached to serve this session's reads. If it
    /// is `None` (unknown), only the leader qualifies.
    pub position: Option<LogPosition>,
    /// The session may have seen transactions below this id on a standby. This matters because a
    /// standby can show a commit before the leader does: the leader shows it only after the
    /// standby's confirmation has arrived. 0 means that the session has seen none, and `u64::MAX`
    /// that it may have seen any.
    pub xid_horizon: u64,
}

impl SessionToken {
    /// Whether the session may have seen commits on a standby that the leader does not show yet.
    pub const fn may_be_ahead(&self) -> bool {
        self.xid_horizon != 0
    }

    /// The token of a new session, whose first read goes to the leader.
    pub const NEW: Self = Self {
        position: None,
        xid_horizon: 0,
    };

    /// Returns the token after a request with an unknown outcome. The next read goes to the leader.
    #[must_use]
    pub const fn leader_only(self) -> Self {
        Self {
            position: None,
            ..self
        }
    }

    /// Whether the session may have seen this running transaction on a standby. `xid` has 32 bits
    /// and wraps around.
    pub const fn may_have_seen(self, xid: u32) -> bool {
        self.xid_horizon == u64::MAX
            || (self.xid_horizon as u32).wrapping_sub(xid).cast_signed() > 0
    }

    /// Returns the token after a request to a leader that is now at `position`.
    #[must_use]
    pub fn advanced_to(self, position: Option<LogPosition>) -> Self {
        let position = match (self.position, position) {
            // A former leader must not move the session backwards.
            (Some(seen), Some(now)) if seen.includes(now) => Some(seen),
            _ => position,
        };
        Self { position, ..self }
    }

    fn join(self, other: Self) -> Self {
        let position = match (self.position, other.position) {
            (Some(one), Some(other)) if one.includes(other) => Some(one),
            (Some(one), Some(other)) if other.includes(one) => Some(other),
            _ => None,
        };
        Self {
            position,
            xid_horizon: self.xid_horizon.max(other.xid_horizon),
        }
    }

    fn parse_one(text: &str) -> Option<Self> {
        let text = text.trim();
        if text.is_empty() || text.eq_ignore_ascii_case("new") {
            return Some(Self::NEW);
        }
        let fields = text.strip_prefix("v1.")?.split('.');
        let fields = fields.map(|field| u64::from_str_radix(field, 16).ok());
        let (position, xid_horizon) = match fields.collect::<Option<Vec<_>>>()?[..] {
            [horizon] => (None, horizon),
            [system, timeline, lsn, horizon] => (
                Some(LogPosition {
                    system,
                    timeline,
                    lsn,
                }),
                horizon,
            ),
            _ => return None,
        };
        Some(Self {
            position,
            xid_horizon,
        })
    }
}

/// A text that is not a [`SessionToken`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a session token: send the one from the previous response, or `new`")]
pub struct InvalidSessionToken;

impl FromStr for SessionToken {
    type Err = InvalidSessionToken;

    fn from_str(text: &str) -> Result<Self, InvalidSessionToken> {
        let tokens = text.split(',').map(Self::parse_one);
        let joined = tokens.reduce(|one, other| Some(one?.join(other?)));
        joined.flatten().ok_or(InvalidSessionToken)
    }
}

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("v1.")?;
        if let Some(at) = self.position {
            write!(f, "{:x}.{:x}.{:x}.", at.system, at.timeline, at.lsn)?;
        }
        write!(f, "{:x}", self.xid_horizon)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_tokens_cover_each_of_them() {
        for (text, joined) in [
            ("new", "v1.0"),
            ("v1.a.1.ff.7, v1.a.1.100.0", "v1.a.1.100.7"),
            ("v1.a.2.10.0,v1.a.1.ff.0", "v1.a.2.10.0"),
            ("v1.a.1.ff.7,v1.b.1.ff.0", "v1.7"),
            ("v1.a.1.ff.7,new", "v1.7"),
        ] {
            assert_eq!(text.parse::<SessionToken>().unwrap().to_string(), joined);
        }
        for text in ["v2.0", "v1.", "v1.a.1", "v1.0,x"] {
            assert!(text.parse::<SessionToken>().is_err(), "{text}");
        }
    }

    #[test]
    fn transaction_ids_wrap() {
        let token: SessionToken = "v1.100000005".parse().unwrap();
        assert!(token.may_have_seen(u32::MAX) && token.may_have_seen(4));
        assert!(!token.may_have_seen(5));
    }
}
