//! The check of `swell doctor` on host names and their certificates.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::hosts::{self, Condition};

use super::{Finding, Findings, Level};

pub(super) fn check(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    for row in hosts::rows(agent, wording) {
        let level = match row.condition {
            Condition::Failing => Level::Problem,
            Condition::Unknown => Level::NotChecked,
            Condition::AtRisk => Level::Warning,
            Condition::Served => Level::Ok,
        };
        let what = format!("{}: {}; certificate: {}", row.host, row.state, row.expiry);
        // A front's error ends with what to change.
        let mut remedy = row.error;
        if level != Level::Ok && remedy.is_none() {
            remedy = Some("start the agents of its ingresses; `swell status` shows which are off".to_owned());
        }
        findings.findings.push(Finding { check: "hosts", level, what, remedy });
    }
}
