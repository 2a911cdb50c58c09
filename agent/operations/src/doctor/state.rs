//! The check of `swell doctor` on data that no backup has, that no key decrypts, or that a migration misses.

use std::collections::BTreeMap;

use groundswell_api::calls::{CopyView, request};
use groundswell_application::{Fleet, Release};
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::definition::StateTable;
use groundswell_release::problem::Problem;

use super::{Deployed, Findings, Level};
use crate::catalog::Agent;
use crate::context::Context;
use crate::copies::{RecoveryKey, Survey, current_copies};
use crate::members::{may_answer, members_of};
use crate::publishing::state::{migrates_only_a_part, most_in_one};

const CHECK: &str = "state";

/// What each member that has answered says of its own state.
type Views = BTreeMap<NodeId, Vec<CopyView>>;

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    findings.add_from(CHECK, deployed, add_findings);
    findings.ok_unless_found(CHECK, "no machine that answers has data that is not declared");
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let Deployed { agent: Agent { daemon, node }, ref fleet, context, .. } = *deployed;
    let wording = &context.wording(node);
    let mut keepers: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    let members = node.members.iter().filter(|member| may_answer(member, node));
    let asked: Vec<NodeId> = members.map(|member| member.enrolment.node).collect();
    let views: Views = daemon.answers(&asked, &request::State);
    for (machine, own) in &views {
        for view in own.iter().filter(|view| view.is_undeclared) {
            keepers.entry(view.component.clone()).or_default().push(*machine);
        }
    }
    check_recovery_keys(findings, Survey::of(daemon, &asked), &views, node, wording, context);

    for component in fleet.components() {
        let releases = fleet.installed(component, &Select::default());
        let application = releases.first().and_then(|release| release.definition.application.as_ref());
        let choices = StateTable::of(component, application).choices();
        if let Some(machines) = keepers.get(component) {
            let what = format!(
                "{component} keeps files in $STATE_DIRECTORY on {}, which no backup has",
                wording.machines(machines)
            );
            findings.add(CHECK, Level::Problem, what, choices);
        } else if let Some(open) = releases.iter().find(|release| may_write_unsaved(release)) {
            let what = format!(
                "{component} {} may write to $STATE_DIRECTORY, which no backup has",
                open.manifest.version
            );
            findings.add(CHECK, Level::Warning, what, "`swell deploy --force` in its project closes that");
        }

        for release in releases {
            if migrates_only_a_part(&release.definition, machines_per_environment(release, fleet)) {
                let what = format!(
                    "each machine of {component} {} has its own state, and `migrate` ran on only one",
                    release.manifest.version
                );
                findings.add(CHECK, Level::Warning, what, "rename that hook to `before_switch`, and deploy");
            }
        }
    }
    Ok(())
}

/// Checks that the directory has the key of each current copy. Otherwise no backup of its keys has it either.
fn check_recovery_keys(
    findings: &mut Findings,
    survey: Survey,
    views: &Views,
    node: &Status,
    wording: &Wording,
    context: &Context,
) {
    let recovery = RecoveryKey::default();
    let members = members_of(node);
    for found in current_copies(survey.copies, &[]) {
        let head = &found.copy.head;
        let own = views.get(&head.owner);
        let has_ended = own.is_some_and(|own| own.iter().all(|view| view.component != head.component));
        if has_ended || !members.contains(&head.owner) {
            continue;
        }
        let Some(missing) = recovery.missing_for(head, &wording.machine(&head.owner), context) else {
            continue;
        };
        let what = format!("{} lacks {}", context.directory.keys_path().display(), missing.what);
        findings.add("recovery key", Level::Problem, what, missing.remedy);
    }
}

/// Whether it was signed before the directory was closed.
fn may_write_unsaved(release: &Release) -> bool {
    let definition = &release.definition;
    definition.has_process() && definition.leaves_state_undeclared() && !definition.closes_state_directory
}

/// Returns on how many machines of one environment it runs at most.
fn machines_per_environment(release: &Release, fleet: &Fleet) -> usize {
    if let Some(placement) = &release.manifest.placement {
        return placement.replicas.max.into();
    }
    most_in_one(fleet.machines(release.audience()).map(|machine| &machine.ring))
}
