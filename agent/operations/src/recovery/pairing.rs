//! Finds the members that are lost, and matches them with the machines that wait.

use std::collections::BTreeMap;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_state::copies::RESTORING_RING;
use groundswell_state::restore_points::{At, gather};

use super::succession::{Lost, Newcomer, Roster, Succession};
use crate::backups::OpenBackup;
use crate::context::Context;
use crate::copies::{RecoveryKey, Survey};
use crate::datasets::claims_for;
use crate::fleet::editor::Editor;
use crate::losses::bound_to;
use crate::members::find;

pub(super) struct Losses {
    pub(super) roster: Roster,
    pub(super) lost: Vec<Lost>,
    /// The state of which the backup has no copy.
    pub(super) uncopied: Vec<(NodeId, ComponentName)>,
}

impl Losses {
    /// Finds the members that do not answer, with their state. If the agent has no documents yet, all others count as
    /// lost. With `at`, state comes only from the backup.
    pub(super) fn find(
        editor: &Editor,
        backup: Option<&OpenBackup>,
        at: Option<At>,
        recovery: &RecoveryKey,
        context: &Context,
    ) -> Result<Self, Problem> {
        let spinner = context.observer.spinner("asking the members");
        let members = editor.members().into_iter().filter(|member| member.ring != RESTORING_RING);
        let members = Vec::from_iter(members);
        let nodes: Vec<_> = members.iter().map(|member| member.node).collect();
        let Survey { copies, silent } = if editor.agent_has_documents() {
            Survey::of(&editor.daemon, &nodes)
        } else {
            let silent = nodes.into_iter().filter(|node| *node != editor.agent()).collect();
            Survey { silent, ..Survey::default() }
        };

        let mut known_copies = backup.map(|backup| backup.folder.state()).unwrap_or_default();
        if at.is_none() {
            known_copies.extend(copies);
        }
        let copies = gather(known_copies);
        let mut claims = backup.map(|backup| backup.folder.claims()).unwrap_or_default();
        if at.is_none() && editor.agent_has_documents() {
            claims = claims_for(&copies, claims, &silent, &editor.daemon);
        }
        let roster = Roster::of(editor)?;
        // A key may ask something on the terminal.
        drop(spinner);

        let mut lost = Vec::new();
        for member in members.into_iter().filter(|member| silent.binary_search(&member.node).is_ok()) {
            let mut machine = Lost::new(member, &copies, &claims, &roster.names);
            machine.try_key(recovery, context);
            lost.push(machine);
        }
        let uncopied = backup.map(|backup| backup.contents.uncopied.clone()).unwrap_or_default();
        Ok(Self { roster, lost, uncopied })
    }

    /// Matches first as `pairs` say, and then by name.
    pub(super) fn pair(&self, pairs: &[(String, String)]) -> Result<Succession, Problem> {
        let roster = &self.roster;
        let mut lost = self.lost.clone();
        let mut new = roster.waiting.clone();
        let agent = roster.status.node;
        let is_member = roster.members.iter().any(|member| member.node == agent);
        if !is_member && new.iter().all(|machine| machine.named.node != agent) {
            return Err(Problem::refused(
                "cannot use this agent",
                "it is not a member, and has no valid token",
                "have it join with a new one from `swell fleet token`",
            ));
        }

        let mut plan = Succession::default();
        for (old, successor) in pairs {
            if is_paired_already(old, successor, roster) {
                continue;
            }
            let old = find(old, lost.iter().map(|machine| machine.named.clone()), "lost member")?;
            let successor =
                find(successor, new.iter().map(|machine| machine.named.clone()), "waiting machine")?;
            let old = lost.extract_if(.., |machine| machine.named == old);
            let successor = new.extract_if(.., |machine| machine.named == successor);
            plan.replaced.extend(old.zip(successor));
        }
        match_by_name(&mut plan, lost, new)?;

        // Without a copy, the only data may be on a machine that comes back.
        let has_data = |lost: &mut Lost| {
            let node = lost.named.node;
            self.uncopied.iter().any(|(owner, _)| *owner == node)
                || !bound_to(&roster.status, &node).is_empty()
        };
        plan.kept.extend(plan.retired.extract_if(.., has_data));
        Ok(plan)
    }
}

/// Whether an earlier run has carried this pair out: `new` is a settled member, and `old` is no other member.
fn is_paired_already(old: &str, new: &str, roster: &Roster) -> bool {
    let named = || roster.settled().map(|member| roster.named(member.node));
    let Ok(successor) = find(new, named(), "member") else { return false };
    // A lost machine may have the name of one that still waits.
    let is_awaited =
        roster.waiting.iter().any(|machine| find(new, [machine.named.clone()], "waiting machine").is_ok());
    !is_awaited && named().all(|member| member == successor || find(old, [member], "member").is_err())
}

/// The lost and the new machines that have one name.
#[derive(Default)]
struct Namesakes {
    lost: Vec<Lost>,
    new: Vec<Newcomer>,
}

/// Lets a new machine replace the lost one of its name, if that is unambiguous. The others are admitted, retired or kept.
fn match_by_name(plan: &mut Succession, lost: Vec<Lost>, new: Vec<Newcomer>) -> Result<(), Problem> {
    let mut by_name = BTreeMap::<_, Namesakes>::new();
    for machine in lost {
        by_name.entry(machine.named.name.clone()).or_default().lost.push(machine);
    }
    for machine in new {
        by_name.entry(machine.named.name.clone()).or_default().new.push(machine);
    }

    for (name, Namesakes { lost, new }) in by_name {
        if name.is_some() && lost.len() == 1 && new.len() == 1 {
            plan.replaced.extend(lost.into_iter().zip(new));
            continue;
        }
        if let Some(machine) = new.iter().find(|machine| machine.is_enrolled()) {
            return Err(Problem::usage(
                "nothing was restored",
                format!("{} still waits for state", machine.named),
                "repeat --pair OLD=NEW for it, or retire it",
            ));
        }
        plan.admitted.extend(new);
        // A machine that is no elector is expected to be off.
        for machine in lost {
            if machine.state.is_empty() && machine.enrolment.elector {
                plan.retired.push(machine);
            } else {
                plan.kept.push(machine);
            }
        }
    }
    Ok(())
}
