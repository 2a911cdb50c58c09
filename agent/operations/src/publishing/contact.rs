//! Refuses a release whose agent is cut off from those who decide on it.
//!
//! They may have finished releases that this agent does not know. A new one would take the sequence of such a release,
//! which stops both, and would be built on old values.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use groundswell_api::calls::request;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use super::checks::Checker;
use crate::risks::Risk;

/// An agent that has just started needs a moment for its links.
const LINKING_TIME: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(500);
const NAMES_SHOWN: usize = 5;

pub(super) fn check(audience: &Select, checker: &mut Checker<'_>) -> Result<(), Problem> {
    let status = checker.agent.node;
    // A device takes no release for the fleet, and says so itself.
    if status.check_in.is_some() {
        return Ok(());
    }

    for mut voters in deciding_voters(status, audience) {
        // Juries are drawn from so many, and keys are random. So these are as fair a sample as any jury.
        voters.sort_unstable();
        voters.truncate(JURY_MAX);
        let mut silent = without_link(status, &voters);
        if !checker.context.accepts(Risk::LostReleases) {
            silent = still_silent(silent, &voters, checker);
        }
        if could_decide(&silent, &voters) {
            checker.require_consent(Risk::LostReleases, refusal(&silent, checker))?;
        }
    }
    Ok(())
}

/// Returns the voters of each environment that the audience names, or else those of the fleet.
fn deciding_voters(status: &Status, audience: &Select) -> Vec<Vec<NodeId>> {
    let named = status.environments.iter().filter(|environment| audience.rings.contains(&environment.name));
    let own: Vec<Vec<NodeId>> = named.map(|environment| environment.voters.clone()).collect();
    if !own.is_empty() {
        return own;
    }
    let electors = status.members.iter().filter(|member| member.enrolment.elector);
    vec![electors.map(|member| member.enrolment.node).collect()]
}

fn without_link(status: &Status, voters: &[NodeId]) -> Vec<NodeId> {
    let linked = status.members.iter().filter(|member| member.linked);
    let linked: BTreeSet<NodeId> = linked.map(|member| member.enrolment.node).collect();
    voters.iter().copied().filter(|voter| *voter != status.node && !linked.contains(voter)).collect()
}

/// Calls the voters that have no link, since others may pass a call on. In a large fleet that is most of them.
fn still_silent(mut silent: Vec<NodeId>, voters: &[NodeId], checker: &Checker<'_>) -> Vec<NodeId> {
    if !could_decide(&silent, voters) {
        return silent;
    }
    let _spinner = checker.context.observer.spinner("calling the voters");
    let began = Instant::now();
    loop {
        let needed = silent.len() + 1 - quorum_of(voters);
        let answered = checker.agent.daemon.first_to_answer(&silent, &request::Platform, needed);
        silent.retain(|voter| !answered.contains(voter));
        if !could_decide(&silent, voters) || began.elapsed() >= LINKING_TIME {
            return silent;
        }
        std::thread::sleep(ASK_EVERY);
    }
}

/// Whether `silent` are a quorum. Otherwise one of the others has voted on each release that is done.
fn could_decide(silent: &[NodeId], voters: &[NodeId]) -> bool {
    silent.len() >= quorum_of(voters)
}

fn quorum_of(voters: &[NodeId]) -> usize {
    Quorum::among(voters.len()).quorum as usize
}

fn refusal(silent: &[NodeId], checker: &Checker<'_>) -> Problem {
    let wording = checker.context.wording(checker.agent.node);
    let names: Vec<String> = silent.iter().map(|voter| wording.machine(voter)).collect();
    let why = format!(
        "the agent does not reach {}, so it may lack releases that are done there, and this one would undo them",
        truncated_list(&names, NAMES_SHOWN)
    );
    let todo = format!(
        "name one of those with --agent; if they are off, and nothing was released without this agent, add {}",
        Risk::LostReleases
    );
    Problem::refused(checker.what, why, todo)
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;

    use super::*;

    #[test]
    fn only_a_quorum_can_have_decided_without_the_agent() {
        let decides = |silent: u8, voters: u8| {
            let voters: Vec<NodeId> = (0..voters).map(node).collect();
            could_decide(&voters[..usize::from(silent)], &voters)
        };
        assert_eq!([decides(0, 1), decides(1, 2), decides(1, 3), decides(2, 4)], [false; 4]);
        assert_eq!([decides(1, 1), decides(2, 3), decides(3, 4)], [true; 3]);
    }
}
