//! Findings about offline drives whose data has been rebuilt elsewhere. Such drives only await
//! their removal, so they are hidden from the other findings, which would report them as failures.

use holdfast_admin_api::findings::Severity::Info;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_types::Drive;

use super::drives_subject;
use crate::findings::facts::Facts;

impl Facts {
    /// Moves the offline drives that hold no data any more from `drives` to `records.replaced`. The
    /// drives of an offline node stay, because they are part of that node's failure.
    pub(crate) fn without_replaced_drives(mut self) -> Self {
        if let Ok(records) = &mut self.records {
            let is_replaced = |drive: &mut Drive| {
                !drive.state.readable()
                    && records.drained.contains(&drive.id)
                    && self
                        .nodes
                        .iter()
                        .all(|it| it.online || it.name != drive.node)
            };
            records.replaced = self.drives.extract_if(.., is_replaced).collect();
        }
        self
    }
}

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let finding = |drive: &Drive| {
        let host = match facts.is_cluster {
            true => format!(" on node {}", drive.node),
            false => String::new(),
        };
        let finding = Finding::new(
            Info,
            Code::DriveDraining,
            format!(
                "the former drive at {}{host} is empty, and waits for its removal",
                drive.path
            ),
            "No object depends on it.",
            format!(
                "It is removed automatically. To remove it now, run `holdfast admin drive remove {}`.",
                drive.id
            ),
        );
        finding.about(drives_subject(drive, vec![drive.path.clone()]))
    };
    facts
        .records
        .iter()
        .flat_map(|it| &it.replaced)
        .map(finding)
        .collect()
}
