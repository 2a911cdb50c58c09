//! Which members of a large fleet are alive, as a reader has last learnt it from the collectors.

use std::time::Duration;

use groundswell_api::reports::Findings;
use groundswell_api::silence::lacks_beacons;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{Status, Watched};
use tokio::time::Instant;

use super::ledger::{elapsed_ms, merge};

/// An older reading says nothing of the present.
const VALID_FOR: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Reading {
    findings: Findings,
    read_at: Option<Instant>,
    /// Since when no collector has answered.
    failing_since: Option<Instant>,
}

impl Reading {
    pub(super) fn is_newer_than(&self, age: Duration) -> bool {
        self.read_at.is_some_and(|at| at.elapsed() < age)
    }

    /// Records the answers of the `collectors`. Without any, all that is known is that those are silent.
    pub(super) fn take(&mut self, answers: &[Findings], collectors: &[NodeId]) {
        self.read_at = Some(Instant::now());
        self.findings = Findings::default();
        if answers.is_empty() {
            let silent_ms = elapsed_ms(*self.failing_since.get_or_insert_with(Instant::now)).max(1);
            self.findings.silent.extend(collectors.iter().map(|node| (*node, silent_ms)));
            return;
        }
        self.failing_since = None;
        for answer in answers {
            merge(&mut self.findings, answer, 0);
            self.findings.is_complete |= answer.is_complete;
        }
    }

    pub(super) fn current(&self) -> Option<Findings> {
        if !self.is_newer_than(VALID_FOR) {
            return None;
        }
        let mut current = Findings { is_complete: self.findings.is_complete, ..Findings::default() };
        merge(&mut current, &self.findings, elapsed_ms(self.read_at?));
        Some(current)
    }
}

/// Sets each member's silence by the findings, unless beacons tell it.
pub(super) fn mark_silence(status: &mut Status, findings: &Findings) {
    if !lacks_beacons(status) {
        return;
    }
    status.watch = Some(if findings.is_complete { Watched::All } else { Watched::Partly });
    for member in status.members.iter_mut().filter(|member| !member.enrolment.is_device()) {
        let node = member.enrolment.node;
        member.silent_ms = match findings.silent.get(&node) {
            Some(silent_ms) => Some(*silent_ms),
            None if findings.is_complete || node == status.node => Some(0),
            None => None,
        };
    }
}

#[cfg(test)]
mod tests {
    use groundswell_api::silence::{hears_all, silent_for_ms};
    use groundswell_protocol::identity::PublicKey;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn a_member_of_a_large_fleet_is_alive_only_by_complete_findings() {
        let mut status = sample::status(Vec::new());
        let mut member = status.members[0].clone();
        member.linked = false;
        status.members.clear();
        for number in 100..200 {
            member.enrolment.node = PublicKey([number; 32]);
            status.members.push(member.clone());
        }
        let silences = |status: &Status| [0, 1].map(|index| silent_for_ms(status, &status.members[index], 5));
        assert_eq!(silences(&status), [None, None]);

        let mut findings = Findings { silent: [(PublicKey([100; 32]), 9_000)].into(), ..Findings::default() };
        mark_silence(&mut status, &findings);
        assert_eq!(silences(&status), [Some(9_000), None]);
        assert!(!hears_all(&status));

        findings.is_complete = true;
        mark_silence(&mut status, &findings);
        assert_eq!(silences(&status), [Some(9_000), Some(0)]);
        assert!(hears_all(&status));
    }
}
