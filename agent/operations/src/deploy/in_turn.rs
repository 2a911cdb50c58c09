//! Says which machines had no room for two versions, and have therefore stopped the old one first.

use groundswell_api::calls::request;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_units::formatting::literal;

use super::overview::ReleaseReport;
use crate::catalog::{definition_of, tracked_rollout};
use crate::context::Context;
use crate::members::Machine;

/// Each takes a call, and machines of one kind give the same answer.
const MACHINES_ASKED: usize = 16;

pub(super) fn warnings(releases: &[ReleaseReport<'_>], context: &Context) -> Vec<String> {
    let mut warnings = Vec::new();
    for release in releases {
        let definition = definition_of(release.part.release.manifest()).unwrap_or_default();
        if definition.overlaps_only_if_it_fits() {
            warnings.extend(ask_machines(release.rollout, context).unwrap_or_default());
        }
    }
    warnings
}

fn ask_machines(rollout: RolloutId, context: &Context) -> Option<Vec<String>> {
    let daemon = context.daemon().ok()?;
    let agent = daemon.status_with_votes(|other| other.rollout == rollout).ok()?;
    let rollout = tracked_rollout(&agent.node, rollout)?;
    let wording = context.wording(&agent.node);
    let name = &rollout.component;

    let mut warnings = Vec::new();
    let passed = rollout.votes.iter().filter(|vote| vote.state == Some(VoteState::Healthy));
    for vote in passed.take(MACHINES_ASKED) {
        let Ok((report, _)) = daemon.ask(vote.node, &request::Report) else { continue };
        if let Some(component) = report.component(name)
            && let Some(why) = &component.traits.shortage
        {
            let machine = Machine::of(vote.node, &wording.names);
            let why = literal(why);
            warnings.push(format!("{machine} has drained {name} and switched in turn, since {why}"));
        }
    }
    Some(warnings)
}
