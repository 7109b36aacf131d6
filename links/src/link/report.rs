//! Collects the differences that replication finds between one key here and at the destination
//! ("there"), and looks up the operator's choice of a side.
//!
//! A key has one stored record. The record's *fingerprint* identifies the states to which a choice
//! applies. For each difference it has one word `THERE:HERE`, made of a digest of each side's
//! state. A choice stays valid as long as the side that it discards is unchanged. So the choice
//! also works if the side that it keeps is written often.

use std::collections::{BTreeSet, HashSet};

use holdfast_metadata::Metadata;
use holdfast_metadata::links::{
    Choice, Difference, DifferenceKind, DifferenceRecord, Pair, Subject,
};
use md5::{Digest, Md5};
use uuid::Uuid;

use crate::remote::Result;

/// The first word of a fingerprint if the comparison included replicas (versions that were
/// themselves replicated to this store). Later comparisons must include them too.
const WITH_REPLICAS: &str = "replicas ";

pub(super) struct Report {
    pub(super) sends_replicas: bool,
    record: Option<DifferenceRecord>,
    recorded_digests: HashSet<String>,
    /// For each difference: its kind, its reason, and its word in the fingerprint.
    findings: BTreeSet<(DifferenceKind, String, String)>,
    expiring: BTreeSet<Uuid>,
}

impl Report {
    pub(super) fn new(record: Option<DifferenceRecord>, sends_replicas: bool) -> Self {
        let fingerprint = record.as_ref().map_or("", |it| &it.difference.fingerprint);
        Self {
            sends_replicas: sends_replicas || fingerprint.starts_with(WITH_REPLICAS),
            recorded_digests: fingerprint.split([' ', ':']).map(str::to_owned).collect(),
            record,
            findings: BTreeSet::new(),
            expiring: BTreeSet::new(),
        }
    }

    pub(super) const fn has_record(&self) -> bool {
        self.record.is_some()
    }

    pub(super) fn has_conflict(&self) -> bool {
        self.findings
            .iter()
            .any(|it| it.0 != DifferenceKind::LeftOut)
    }

    /// Returns the side that the operator chose for these states, or `Both` if no choice applies to
    /// them.
    pub(super) fn choice(&self, destination_state: &str, local_state: &str) -> Choice {
        let [destination_state, local_state] = digests(destination_state, local_state);
        match self.record.as_ref().and_then(|it| it.choice) {
            Some(Choice::Here) if self.recorded_digests.contains(&destination_state) => {
                Choice::Here
            }
            Some(Choice::There) if self.recorded_digests.contains(&local_state) => Choice::There,
            _ => Choice::Both,
        }
    }

    pub(super) fn add(
        &mut self,
        kind: DifferenceKind,
        reason: String,
        destination_state: &str,
        local_state: &str,
    ) {
        self.findings.insert((
            kind,
            reason,
            digests(destination_state, local_state).join(":"),
        ));
    }

    /// Adds a version that could not be sent. Once the operator accepts that, lifecycle rules may
    /// expire the version although it has no replica, and the record's reason warns of this.
    pub(super) fn add_expiring(&mut self, reason: String, uid: Uuid) {
        self.expiring.insert(uid);
        // Older releases used the text "left out", and did not let such a version expire. The new
        // text changes the fingerprint, so that an acceptance under an older release does not
        // count.
        let destination_state = "left out, may expire";
        self.add(
            DifferenceKind::LeftOut,
            reason,
            destination_state,
            &uid.to_string(),
        );
    }

    pub(super) const fn expiring(&self) -> &BTreeSet<Uuid> {
        &self.expiring
    }

    /// Saves or clears the key's record. Returns the reason, unless nothing differs or all findings
    /// are accepted.
    pub(super) async fn store(
        &self,
        metadata: &Metadata,
        pair: Pair,
        subject: Subject,
    ) -> Result<Option<String>> {
        let Some((kind, first, _)) = self.findings.first() else {
            if self.has_record() {
                metadata.clear_difference(pair, subject).await?;
            }
            return Ok(None);
        };
        let words: Vec<_> = self.findings.iter().map(|it| it.2.as_str()).collect();
        let is_recorded = words
            .iter()
            .flat_map(|it| it.split(':'))
            .all(|it| self.recorded_digests.contains(it));
        if is_recorded
            && self
                .record
                .as_ref()
                .is_some_and(|it| it.choice == Some(Choice::Both))
        {
            return Ok(None);
        }
        let mut reason = match words.len() - 1 {
            0 => first.clone(),
            more => format!("{first} (and {more} more for this key)"),
        };
        if !self.expiring.is_empty() {
            reason += &format!(
                ". Versions without a copy there: {}. If you accept this, lifecycle rules can expire them",
                self.expiring.len()
            );
        }
        let scope = if self.sends_replicas {
            WITH_REPLICAS
        } else {
            ""
        };
        let found = Difference {
            subject,
            kind: *kind,
            reason: reason.clone(),
            fingerprint: format!("{scope}{}", words.join(" ")),
        };
        if self.record.as_ref().is_none_or(|it| it.difference != found) {
            metadata.record_difference(pair, found).await?;
        }
        Ok(Some(reason))
    }
}

fn digests(there: &str, here: &str) -> [String; 2] {
    [
        digest(&format!("there {there}")),
        digest(&format!("here {here}")),
    ]
}

pub(super) fn digest(text: &str) -> String {
    hex::encode(&Md5::digest(text)[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_from_before_versions_could_expire_does_not_count() {
        let mut report = Report::new(None, false);
        report.add_expiring(String::new(), Uuid::nil());
        let released = digests("left out", &Uuid::nil().to_string()).join(":");
        assert_ne!(report.findings.first().unwrap().2, released);
    }
}
