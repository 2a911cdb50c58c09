//! Refuses `failover` on machines without a recovery key, and warns of a release that ends a failover.

use groundswell_api::calls::request;
use groundswell_application::homes::standbys::possible_standbys;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::failover::Phase;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::keys;
use groundswell_release::problem::Problem;

use super::checks::Checker;
use crate::catalog::{Agent, definition_of, is_removal, title_of};
use crate::context::{Context, path_word};
use crate::members::may_answer;
use crate::replicas::standbys::home_of;

/// Returns warnings, unless it refuses the release.
pub(super) fn check(release: &ReleaseDirectory, checker: &Checker<'_>) -> Result<Vec<String>, Problem> {
    let Checker { agent, context, what, .. } = *checker;
    let manifest = release.manifest();
    let has_failover_now = has_failover_now(manifest, agent.node);
    if definition_of(manifest).unwrap_or_default().failover().is_none() {
        if has_failover_now && !is_removal(manifest) {
            let title = title_of(manifest);
            return Ok(vec![format!("{title} has no `failover`, so no standby will take it over any more")]);
        }
        return Ok(Vec::new());
    }

    let Statement::Census(pinned) = &release.pinned_census()?.statement else { return Ok(Vec::new()) };
    let Some(placement) = &manifest.placement else { return Ok(Vec::new()) };
    let Some(home) = home_of(placement, pinned) else { return Ok(Vec::new()) };
    // Standbys are chosen by the newest member list.
    let census = checker.fleet.census().unwrap_or(pinned);
    let home = census.member(&home.node).unwrap_or(home);
    // After a takeover, a standby is the one that encrypts the snapshots.
    let standbys = possible_standbys(home, &manifest.select, &placement.replicas, census).unwrap_or_default();
    let machines = Vec::from_iter(standbys.iter().map(|member| member.node).chain([home.node]));
    let Keys { lacking, unknown } = ask_for_keys(&machines, agent, context);

    let wording = context.wording(agent.node);
    let mut warnings = Vec::new();
    if !unknown.is_empty() {
        warnings.push(format!(
            "the failover of {} needs a `recovery_key` on {}, and there is no answer whether it is set",
            manifest.component,
            wording.machines(&unknown)
        ));
    }
    if lacking.is_empty() {
        return Ok(warnings);
    }

    let why = format!(
        "the failover of {} cannot work on {}: there is no `recovery_key`, for which to encrypt its snapshots",
        manifest.component,
        wording.machines(&lacking)
    );
    let todo = remedy(context);
    // Neither the way back nor a fix must wait for a machine that has joined since.
    let is_no_worse = has_failover_now && !lacking.contains(&home.node);
    if checker.is_repeated(manifest) || is_no_worse {
        warnings.push(format!("{why}; {todo}"));
        return Ok(warnings);
    }
    Err(Problem::refused(what, why, todo))
}

/// Whether a machine of the release's audience runs the component with failover.
fn has_failover_now(manifest: &Manifest, status: &Status) -> bool {
    let groups = status.placement.groups.iter().filter(|group| group.component == manifest.component);
    let mut records =
        groups.filter_map(|group| group.failover.as_ref().filter(|record| record.group == group.id));
    records.any(|record| {
        let owner = status.members.iter().find(|member| member.enrolment.node == record.owner.node);
        record.phase != Phase::Closed && owner.is_some_and(|owner| manifest.select.selects(&owner.enrolment))
    })
}

struct Keys {
    lacking: Vec<NodeId>,
    /// They are off, or their agents do not know the question.
    unknown: Vec<NodeId>,
}

fn ask_for_keys(machines: &[NodeId], agent: Agent<'_>, context: &Context) -> Keys {
    let members = agent.node.members.iter().filter(|member| machines.contains(&member.enrolment.node));
    let reachable = members.filter(|member| may_answer(member, agent.node));
    let asked = Vec::from_iter(reachable.map(|member| member.enrolment.node));

    let mut found = Keys { lacking: Vec::new(), unknown: machines.to_vec() };
    for (machine, answer) in agent.daemon.survey(&asked, &request::HasRecoveryKey, &*context.observer) {
        let Ok(has_key) = answer else { continue };
        found.unknown.retain(|other| *other != machine);
        if !has_key {
            found.lacking.push(machine);
        }
    }
    found
}

fn remedy(context: &Context) -> String {
    let path = context.directory.recovery_key_path();
    let set = |key: &str| {
        format!("write recovery_key = \"{key}\" at the top of agent.toml there, and restart the agent")
    };
    match keys::public_of_copy(&path) {
        Some(key) => set(&key.to_string()),
        None => format!(
            "{}. `swell fleet key FILE` prints the KEY of your recovery.key; if the fleet has none, run \
             `swell fleet key --new {}`, and back that up",
            set("KEY"),
            path_word(&path)
        ),
    }
}
