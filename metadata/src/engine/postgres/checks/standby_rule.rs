//! Checks that `synchronous_standby_names` makes each commit wait for a standby outside the
//! leader's region.

use holdfast_types::Region;
use sqlx::postgres::PgConnectOptions;

use crate::engine::servers::DatabaseServer;

/// The name that Patroni 5 sets in strict mode while it knows no standby. No server may have this
/// name, so commits wait.
const NO_STANDBY: &str = "__patroni_strict_sync_replica_placeholder__";

/// Checks the `synchronous_standby_names` of one leader against the regions of the configured
/// servers.
pub(crate) struct StandbyRule {
    leader: DatabaseServer,
    servers: Vec<DatabaseServer>,
}

impl StandbyRule {
    /// `None` unless the servers are in several regions.
    pub(crate) fn new(servers: &[DatabaseServer], leader: &PgConnectOptions) -> Option<Self> {
        let leader = servers.iter().find(|server| server.is_at(leader))?;
        let spans_regions = servers.iter().any(|server| server.region != leader.region);
        spans_regions.then(|| Self {
            leader: leader.clone(),
            servers: servers.to_vec(),
        })
    }

    pub(crate) const fn leader_region(&self) -> &Region {
        &self.leader.region
    }

    /// Returns whether the leader may commit without a standby. An operator allows that after
    /// losing the other regions (a *takeover*), which puts the leader's name into the setting
    /// `holdfast.single_site`. The waiver does not apply to another server that inherits the
    /// setting.
    pub(crate) fn is_waived(&self, single_site: Option<&str>) -> bool {
        single_site == Some(self.leader.name.as_str())
    }

    /// Returns the reason why the loss of the leader's region could lose commits under this
    /// setting, if there is one.
    ///
    /// `FIRST n` is no safer than `ANY n`: when a standby disconnects, the next in the list takes
    /// its place. `*` stands for the configured servers. A name that is not configured may be in
    /// any region.
    pub(crate) fn violation(&self, setting: &str) -> Option<String> {
        let (needed, names) = parse(setting);
        let is_named = |server: &DatabaseServer, name: &str| {
            name == "*" || name.eq_ignore_ascii_case(&server.name)
        };
        let mut in_leader_region = Vec::new();
        for server in &self.servers {
            let is_neighbour = server.region == self.leader.region && *server != self.leader;
            if is_neighbour && names.iter().any(|name| is_named(server, name)) {
                in_leader_region.push(server.name.clone());
            }
        }
        for name in names.iter().filter(|name| *name != NO_STANDBY) {
            if !self.servers.iter().any(|server| is_named(server, name)) {
                in_leader_region.push(format!("{name} (not in metadata.servers)"));
            }
        }
        (in_leader_region.len() >= needed).then(|| {
            in_leader_region.insert(0, self.leader.name.clone());
            format!(
                "PostgreSQL's synchronous_standby_names is `{setting}`, so a commit may reach \
                 only {} and be lost with region {}: make it wait for a standby in another region",
                in_leader_region.join(" and "),
                self.leader.region
            )
        })
    }
}

/// Returns the number of standbys that a commit waits for, and the names of the candidates. The
/// server has checked the syntax: `[FIRST | ANY] n (name, ...)` or `name, ...`.
pub(crate) fn parse(setting: &str) -> (usize, Vec<String>) {
    let (mut needed, mut words, mut word) = (None, Vec::<String>::new(), String::new());
    let mut is_quoted = false;
    let mut characters = setting.chars().chain([' ']).peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => word.push('"'),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted || !(character.is_whitespace() || "(),".contains(character)) => {
                word.push(character)
            }
            _ => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                if character == '(' {
                    needed = words.last().and_then(|count| count.parse().ok());
                    words.clear();
                }
            }
        }
    }
    (needed.unwrap_or(words.len().min(1)), words)
}

#[cfg(test)]
mod tests {
    use holdfast_types::Region;

    use super::*;

    #[test]
    fn a_setting_is_safe_if_it_needs_a_standby_in_another_region() {
        let servers = [("e1", "east"), ("e2", "east"), ("w-1", "west")];
        let servers = servers.map(|(name, region)| DatabaseServer {
            name: name.to_owned(),
            region: Region::parse(region).unwrap(),
            host: None,
        });
        let at = |host| PgConnectOptions::new().host(host);
        for (leader, setting, is_safe) in [
            ("e1", r#""w-1""#, true),
            ("e1", r#"ANY 1 (e1,"W-1")"#, true),
            ("e1", r#"any 2(e2, "w-1")"#, true),
            ("e1", "2 (*)", true),
            ("w-1", "*", true),
            ("w-1", "ANY 1 (e1,e2)", true),
            ("e1", "__patroni_strict_sync_replica_placeholder__", true),
            ("e1", "", false),
            ("e1", "*", false),
            ("e1", r#""w-1", E2"#, false),
            ("e1", r#"FIRST 1 ("w-1", e2)"#, false),
            ("e1", r#"ANY 2 ("w-1", e2, stranger)"#, false),
            ("w-1", r#""9 (""e1"")""#, false),
        ] {
            let violation = StandbyRule::new(&servers, &at(leader))
                .unwrap()
                .violation(setting);
            assert_eq!(violation.is_none(), is_safe, "{leader}: {setting}");
        }
        assert!(StandbyRule::new(&servers[..2], &at("e1")).is_none());
    }
}
