//! Computes how the loss of a drive, node, zone or region would affect the metadata database,
//! without which no object can be read. Every report on a possible loss shows this result first.
//! The *journal* is a continuous backup of the metadata on the drives, from which the database can
//! be rebuilt.
//!
//! Only `[metadata] servers` gives the location of a database server, and only by region.
//! Everything else is reported as unknown.

use std::collections::BTreeSet;

use holdfast_admin_api::findings::RegionState;
use holdfast_admin_api::regions::outage::{DatabaseEffect, MetadataLossView};
use holdfast_admin_api::status::cluster::{DatabaseRole, DatabaseStatus};
use holdfast_admin_api::units::{count, duration};
use holdfast_metadata::{DatabaseProbe, ServerState};
use holdfast_types::Region;

use crate::http::error::AdminError;
use crate::state::Admin;
use crate::status::cluster::server_statuses;
use crate::status::sampled::QUERY_TIMEOUT;

/// The most that the journal may lag by design. Reports use at least this value: an idle store's
/// journal is 0 s behind, but the loss may happen under load.
const JOURNAL_WINDOW_SECONDS: u64 = 10;

/// The region name that the setting `[metadata] servers` uses for a managed database that fails
/// over between regions.
pub(crate) const MANAGED_REGION: &str = "global";

/// The current locations of the metadata and its journals.
pub(crate) struct MetadataCopies {
    /// The probe of the PostgreSQL servers. `None` with SQLite.
    probe: Option<DatabaseProbe>,
    /// The region of this process.
    here: Region,
    /// All regions of the store.
    regions: Vec<Region>,
    /// The regions that the operator has declared down. Database servers and journals there are
    /// ignored.
    down: Vec<Region>,
    /// The age in milliseconds of PostgreSQL's complete journal in each readable region.
    journals: Vec<(Region, u64)>,
    sqlite_journal_drives: usize,
}

impl MetadataCopies {
    pub(crate) async fn read(admin: &Admin) -> Result<Self, AdminError> {
        let metadata = &admin.metadata;
        let probe = metadata.probe_database(QUERY_TIMEOUT).await;
        let down = metadata.regions_down().await?;
        let mut points = metadata.recovery_points().await?;
        let drives = admin.drives_of_all_regions();
        points.retain(|it| {
            matches!(
                RegionState::of(&it.region, &drives),
                RegionState::Online | RegionState::Degraded
            )
        });
        Ok(Self {
            probe,
            here: admin.facts.region.clone(),
            regions: admin.regions().await?,
            down: down.into_iter().map(|it| it.0).collect(),
            journals: points
                .into_iter()
                .filter_map(|it| Some((it.region, it.age_ms?)))
                .collect(),
            sqlite_journal_drives: metadata.journal_status().map_or(0, |it| it.holders.len()),
        })
    }

    /// Describes the effect of losing any drive, node or zone.
    pub(crate) fn local_loss(&self) -> MetadataLossView {
        let age_ms = self.newest_journal(None).map(|it| it.1);
        let summary = match &self.probe {
            None => format!(
                "the database is a file on this machine, and which drives share its disk is unknown. Its journal is on {}",
                count(self.sqlite_journal_drives as u64, "drive")
            ),
            Some(probe) => format!(
                "the zones and machines of the database's servers ({}) are unknown. {}",
                names(&server_statuses(probe)),
                age_ms.map_or_else(
                    || "The drives hold no complete journal of it".to_owned(),
                    |ms| format!(
                        "The drives hold a journal of it as of {} ago",
                        duration(ms.div_ceil(1000))
                    )
                )
            ),
        };
        MetadataLossView {
            region: None,
            database: DatabaseEffect::Unknown,
            recovery_point_age_ms: age_ms,
            summary,
        }
    }

    pub(crate) fn region_loss(&self, lost: &Region) -> MetadataLossView {
        let (database, mut summary) = match &self.probe {
            Some(probe) => self.effect_on_servers(probe, lost),
            None if *lost == self.here => (
                DatabaseEffect::Lost,
                format!("the database would be lost with region {lost}"),
            ),
            None => (
                DatabaseEffect::Survives,
                format!("the database is in region {}", self.here),
            ),
        };
        let journal = self.newest_journal(Some(lost));
        if matches!(database, DatabaseEffect::Lost | DatabaseEffect::Unknown) {
            summary += &match journal {
                Some((region, age_ms)) => format!(
                    ". Without the database, all requests fail until you rebuild it from the drives of {region} with `holdfast \
                     admin metadata recover-backup`, and the changes of the last {} may be lost",
                    duration(age_ms.div_ceil(1000).max(JOURNAL_WINDOW_SECONDS))
                ),
                None => ". Without the database, ALL objects are lost unless you have a metadata backup elsewhere: no remaining \
                         region's drives hold a complete journal".to_owned(),
            };
        }
        MetadataLossView {
            region: Some(lost.to_string()),
            database,
            recovery_point_age_ms: journal.map(|it| it.1),
            summary,
        }
    }

    fn newest_journal(&self, lost: Option<&Region>) -> Option<&(Region, u64)> {
        let remaining = self
            .journals
            .iter()
            .filter(|it| Some(&it.0) != lost && !self.down.contains(&it.0));
        remaining.min_by_key(|it| it.1)
    }

    fn effect_on_servers(&self, probe: &DatabaseProbe, lost: &Region) -> (DatabaseEffect, String) {
        let unknown = |cause: &str| {
            (
                DatabaseEffect::Unknown,
                format!("the database may be lost with region {lost}: {cause}"),
            )
        };
        let mut servers = server_statuses(probe);
        if servers.iter().any(|it| it.region.is_none()) {
            return unknown("its location is unknown, because `[metadata] servers` is not set");
        }
        let leader = probe.servers.iter().find_map(|it| match &it.state {
            ServerState::Leader {
                standbys,
                standbys_needed,
                ..
            } => Some((standbys, *standbys_needed)),
            _ => None,
        });
        let Some((standbys, needed)) = leader else {
            return unknown("the state of its servers is unknown, because no leader responded");
        };
        let unlisted = standbys
            .iter()
            .find(|name| !servers.iter().any(|it| it.name.eq_ignore_ascii_case(name)));
        // After a *takeover*, one of two sites commits alone. The other site's server may then lack
        // acknowledged writes, so it does not count.
        if let Some(only) = probe.single_site() {
            servers.retain(|it| it.name == only.name);
        }
        let was_in_several_regions = is_stretched(&servers);
        if let Some(site) = probe.servers.first().and_then(|it| it.region.as_ref())
            && !was_in_several_regions
            && site.as_str() != MANAGED_REGION
            && !self.regions.contains(site)
        {
            return unknown(&format!(
                "`[metadata] servers` places it in {site}, which is no region of this store"
            ));
        }
        servers.retain(|server| {
            let mut unavailable = self.down.iter().chain([lost]);
            matches!(server.role, DatabaseRole::Leader | DatabaseRole::Standby)
                && unavailable.all(|it| server.region.as_deref() != Some(it.as_str()))
        });
        let survives = format!(
            "the database would survive the loss of region {lost} on {}",
            names(&servers)
        );
        // With servers in several regions, a commit must reach two of them.
        let can_commit = servers.len() > needed.max(usize::from(probe.needs_standby))
            && is_stretched(&servers) == was_in_several_regions;
        match (servers.is_empty(), unlisted) {
            (true, Some(name)) => unknown(&format!(
                "the location of standby {name} is unknown, because `[metadata] servers` omits it"
            )),
            (true, None) => (
                DatabaseEffect::Lost,
                format!(
                    "the database would be lost with region {lost}: no remaining region has a working server"
                ),
            ),
            (false, _) if can_commit => (DatabaseEffect::Survives, survives),
            (false, _) => (
                DatabaseEffect::Stops,
                format!(
                    "{survives}, but writes and strong reads would stop until a standby at another site confirms commits"
                ),
            ),
        }
    }
}

/// Returns whether the servers are known to be in several regions.
pub(crate) fn is_stretched(servers: &[DatabaseStatus]) -> bool {
    let regions: BTreeSet<_> = servers.iter().map(|it| &it.region).collect();
    regions.len() > 1
}

fn names(servers: &[DatabaseStatus]) -> String {
    let names: Vec<&str> = servers.iter().map(|it| it.name.as_str()).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {

    use holdfast_admin_api::regions::outage::DatabaseEffect::{Lost, Stops, Survives, Unknown};
    use holdfast_metadata::ServerProbe;

    use super::*;

    fn region(name: &str) -> Region {
        Region::parse(name).unwrap()
    }

    /// Builds servers from a list of their regions, the leader first. `?` is an unknown region, `!`
    /// marks a disconnected standby, and `+` is a standby that is not listed.
    fn copies(servers: &str) -> MetadataCopies {
        let server = |(index, word): (usize, &str)| ServerProbe {
            failure: None,
            vitals: None,
            name: format!("db{index}"),
            address: String::new(),
            region: Region::parse(word.trim_end_matches('!')).ok(),
            is_in_url: true,
            single_site: None,
            monitor_report: None,
            state: match index {
                0 => ServerState::Leader {
                    position: None,
                    standbys: servers.matches('+').map(str::to_owned).collect(),
                    standbys_needed: usize::from(servers.contains(' ')),
                },
                _ => ServerState::Standby {
                    position: None,
                    is_streaming: !word.ends_with('!'),
                },
            },
        };
        let listed = servers.split(' ').filter(|it| *it != "+");
        MetadataCopies {
            probe: Some(DatabaseProbe {
                needs_standby: false,
                servers: listed.enumerate().map(server).collect(),
            }),
            here: region("east"),
            regions: ["east", "west", "down"].map(region).into(),
            down: vec![region("down")],
            journals: vec![(region("east"), 1000), (region("down"), 2000)],
            sqlite_journal_drives: 0,
        }
    }

    #[test]
    fn only_working_servers_in_remaining_regions_count() {
        for (servers, effect) in [
            ("?", Unknown),
            ("east +", Unknown),
            ("east east", Lost),
            ("east west!", Lost),
            ("east down", Lost),
            ("east west", Stops),
            ("west west east", Stops),
            ("east west witness!", Stops),
            ("east west witness", Survives),
            ("west", Survives),
            ("global", Survives),
            ("esat", Unknown),
        ] {
            assert_eq!(
                copies(servers).region_loss(&region("east")).database,
                effect,
                "{servers}"
            );
        }
    }

    #[test]
    fn only_a_journal_in_a_remaining_region_is_offered() {
        let mut copies = copies("east");
        let loss = copies.region_loss(&region("east"));
        assert!(loss.summary.contains("ALL objects are lost"), "{loss:?}");
        copies.journals.push((region("west"), 3000));
        let loss = copies.region_loss(&region("east"));
        assert_eq!(loss.recovery_point_age_ms, Some(3000));
        assert!(loss.summary.contains("drives of west"), "{loss:?}");
        assert!(loss.summary.contains("the last 10 s"), "{loss:?}");
    }
}
