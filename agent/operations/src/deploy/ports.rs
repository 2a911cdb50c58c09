//! Ends the deployment of an application without a host name with the addresses of its ports.

use std::fmt::Write;

use groundswell_api::calls::request;
use groundswell_explain::health::addresses::{self, ServiceAddress};
use groundswell_explain::health::member;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_units::formatting::literal;

use super::overview::ReleaseReport;
use crate::catalog::{definition_of, tracked_rollout};
use crate::context::Context;

pub(super) fn describe(releases: &[ReleaseReport<'_>], context: &Context) -> String {
    let mut text = String::new();
    for release in releases {
        let definition = definition_of(release.part.release.manifest()).unwrap_or_default();
        if definition.has_host() || definition.ports.is_empty() {
            continue;
        }
        for address in find(release.rollout, context).unwrap_or_default() {
            let owner = if releases.len() > 1 { format!(" ({})", release.component) } else { String::new() };
            let reach = if address.is_loopback { ", only on its own machines" } else { "" };
            let _ =
                writeln!(text, "address {}{owner}{reach}", context.screen.strong(&literal(&address.text)));
        }
    }
    text
}

/// Asks a machine on which the release has passed, since its `agent.toml` may move a port.
fn find(rollout: RolloutId, context: &Context) -> Option<Vec<ServiceAddress>> {
    let daemon = context.daemon().ok()?;
    let agent = daemon.status_with_votes(|other| other.rollout == rollout).ok()?;
    let rollout = tracked_rollout(&agent.node, rollout)?;
    let passed = rollout.votes.iter().filter(|vote| vote.state == Some(VoteState::Healthy));
    let machines = passed.filter_map(|vote| member(&agent.node, &vote.node)).map(|member| &member.enrolment);
    let machine = machines.filter(|machine| !machine.is_device()).min_by_key(|machine| machine.node)?;
    let (report, _) = daemon.ask(machine.node, &request::Report).ok()?;
    Some(addresses::of_ports(&agent, machine, &report.component(&rollout.component)?.traits.ports))
}
