//! Gathers the health of a large fleet.
//!
//! What is urgent comes from the collectors, and is at most seconds old. Reports come from every member, and are renewed
//! less often the more members there are, so that a reader who stays causes about the same traffic at any size.

use std::collections::BTreeSet;
use std::time::Duration;

use groundswell_api::reports::{Findings, FleetHealth, Unanswered};
use groundswell_protocol::identity::NodeId;
use groundswell_units::clock::unix_ms;
use tokio::time::{Instant, timeout_at};

use super::{Exchange, FRESH_FOR, PATIENCE, SHORT_PATIENCE};

/// How many reports a reader gets. Each takes some kilobytes.
const REPORTS_MAX: usize = 5_000;
const FRESH_PER_MEMBER: Duration = Duration::from_millis(20);
const FRESH_FOR_MAX: Duration = Duration::from_secs(40);
/// So many machines that need attention are asked as often as in a small fleet.
const CLOSELY_FOLLOWED_MAX: usize = 24;

impl Exchange {
    pub(super) async fn sweep(&self) -> FleetHealth {
        let began = Instant::now();
        self.ask_collectors().await;
        let Some(census) = self.peers.census() else { return FleetHealth::default() };
        let members: Vec<NodeId> = census.always_on().map(|member| member.node).collect();
        let awaited = self.ask_members(&members, &self.findings().unwrap_or_default());

        let deadline = (began + PATIENCE).max(Instant::now() + SHORT_PATIENCE);
        let mut board = self.board.subscribe();
        for node in awaited {
            let is_late =
                timeout_at(deadline, board.wait_for(|board| !board.awaits(&node, false))).await.is_err();
            if is_late {
                break;
            }
        }

        let mut health = self.board.borrow().health(&members);
        add_findings(&mut health, self.findings().unwrap_or_default(), &members);
        health
    }

    /// Asks for the reports that are due, and returns the members that are worth waiting for.
    fn ask_members(&self, members: &[NodeId], findings: &Findings) -> Vec<NodeId> {
        let is_alive = |node: &NodeId| !findings.silent.contains_key(node);
        let mut amiss: BTreeSet<NodeId> = self.troubles().iter().map(|trouble| trouble.node).collect();
        amiss.extend(self.board.borrow().unanswered());
        let mut awaited = vec![self.peers.own_node()];
        awaited.extend(amiss.into_iter().filter(is_alive).take(CLOSELY_FOLLOWED_MAX));
        for node in &awaited {
            self.ask(*node, FRESH_FOR);
        }

        let fresh_for =
            FRESH_FOR_MAX.min(FRESH_PER_MEMBER * u32::try_from(members.len()).unwrap_or(u32::MAX));
        awaited.extend(members.iter().copied().take(REPORTS_MAX).filter(is_alive));
        // The silent are asked too, in case only their watcher cannot reach them.
        for node in awaited.iter().chain(findings.silent.keys().take(REPORTS_MAX)) {
            self.ask(*node, fresh_for);
        }
        awaited
    }
}

fn add_findings(health: &mut FleetHealth, findings: Findings, members: &[NodeId]) {
    health.reports.retain(|report| !findings.silent.contains_key(&report.node));
    health.unanswered.retain(|member| !findings.silent.contains_key(&member.node));
    for (node, silent_ms) in findings.silent {
        let why = "its agent does not answer other members".to_owned();
        health.unanswered.push(Unanswered { node, since_unix_ms: unix_ms().saturating_sub(silent_ms), why });
    }
    health.unanswered.sort_by_key(|member| member.node);

    let is_known = |node: &NodeId| {
        health.report_of(node).is_some()
            || health.unanswered.binary_search_by_key(node, |member| member.node).is_ok()
    };
    health.unreported = members.iter().filter(|node| !is_known(node)).count();
    health.is_uncertain = health.unreported > 0 && !findings.is_complete;
}
