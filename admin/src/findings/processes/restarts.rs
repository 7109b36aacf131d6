//! The finding about a process that keeps crashing. It restarts too quickly to be reported as offline.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_metadata::cluster::ServiceReport;
use holdfast_types::Region;

use crate::findings::facts::Facts;

/// Minimum number of unclean restarts to report. One or two may be a power cut or an operator's
/// `kill`.
const MIN_RESTARTS: u64 = 3;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let reports = facts.service_reports().into_iter();
    let crashing = reports.filter(|(_, (_, it))| it.unclean_restarts >= MIN_RESTARTS);
    crashing
        .map(|(process, (region, report))| finding(facts, &process, &region, &report))
        .collect()
}

fn finding(facts: &Facts, process: &str, region: &Region, report: &ServiceReport) -> Finding {
    let machine = facts.machine_of(process);
    let finding = Finding::new(
        Warning,
        Code::ProcessRestarting,
        format!(
            "{} has restarted {} times within an hour without a clean stop",
            facts.describe_process(process),
            report.unclean_restarts
        ),
        "Each crash fails the requests in progress there, and new ones until it has started again.",
        format!(
            "Find out what ends it: on {machine}, read its log before the last start, and search the kernel's log for \
             \"Out of memory\". In a container, check the memory limit and the liveness probe."
        ),
    );
    // Use the machine, because the process's name changes with each restart and would start a new
    // metric series.
    finding.about(Subject {
        process: Some(machine),
        ..Subject::region(region)
    })
}
