//! `swell fleet replace`: a waiting machine or a member takes the labels and the state of a dead one.

use std::path::PathBuf;

use groundswell_api::calls::request;
use groundswell_application::homes::yields;
use groundswell_explain::outline::Outline;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_state::backup::BackupFolder;
use groundswell_state::copies::holders_for;
use groundswell_state::restore_points::{At, gather};
use groundswell_units::clock::unix_seconds;

use super::heirs::{check_movable, check_takes, groups_on, member_as_heir};
use super::outcome::{Aftermath, Recovered, releases_run_by};
use super::reseal;
use super::serving::Scope;
use super::succession::{Lost, Newcomer, Resources, Roster, Succession};
use super::upload::upload_files_of;
use crate::backups::backup_error;
use crate::catalog::Agent;
use crate::context::Context;
use crate::copies::{RecoveryKey, Survey};
use crate::datasets::claims_for;
use crate::fleet::editor::Editor;
use crate::members::{Machine, describe_members, find, list};
use crate::operation::{Operation, Plan};
use crate::replicas::homes::definition_of_group;
use crate::risks::Risk;
use crate::secrets_key::SecretsKey;

/// How many members are asked for copies. A machine offers them to the first few, but the census may have grown since.
const HOLDERS_ASKED: usize = 256;

#[derive(Default)]
pub struct Replace {
    pub dead: String,
    /// A waiting machine or a member. Without it, the waiting one with the same name is meant, or else the only one.
    pub new: Option<String>,
    pub backup: Option<PathBuf>,
    pub at: Option<At>,
    pub without_state: bool,
    pub recovery: RecoveryKey,
    pub secrets_key: SecretsKey,
}

pub struct Facts {
    roster: Roster,
    case: Case,
    /// In Unix seconds.
    now: u64,
    /// Applying takes it, since its lock must not outlast the changes.
    editor: Option<Editor>,
    keys: Vec<AnySigner>,
    backup: Option<BackupFolder>,
}

enum Case {
    /// An earlier run has got as far as retiring the dead machine.
    Retired {
        old: NodeId,
        new: NodeId,
    },
    Vacant(Box<Vacancy>),
}

pub(super) struct Vacancy {
    pub(super) lost: Lost,
    /// Its groups that would start empty without a copy.
    pub(super) needed: Vec<GroupId>,
    /// Whether the keys are here that sign the moves of its groups.
    pub(super) signers: Result<(), Problem>,
    /// Whether the member that is named as its successor would run them.
    pub(super) heir: Result<(), Problem>,
    pub(super) accepts_loss: bool,
}

pub struct ReplacePlan {
    pub succession: Succession,
    /// The dead machine and its successor, if an earlier run has left only what can be repeated.
    pub done_before: Option<(Machine, Machine)>,
    scope: Scope,
    outline: Outline,
}

impl Plan for ReplacePlan {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

impl Operation for Replace {
    type Facts = Facts;
    type Plan = ReplacePlan;
    type Outcome = Recovered;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let editor = Editor::connect(None, context)?;
        let keys = context.keys(RoleName::Enrol)?;
        let backup =
            self.backup.as_deref().map(BackupFolder::for_reading).transpose().map_err(backup_error)?;
        let backup = backup.map(|(folder, _)| folder);
        let roster = Roster::of(&editor)?;
        let case = match self.find_earlier_run(&roster, &editor) {
            Some((old, new)) => Case::Retired { old, new },
            None => {
                Case::Vacant(Box::new(self.ask_about_vacancy(&roster, &editor, backup.as_ref(), context)?))
            }
        };
        Ok(Facts { roster, case, now: unix_seconds(), editor: Some(editor), keys, backup })
    }

    fn refresh(&self, facts: &mut Facts, context: &Context) -> Result<(), Problem> {
        *facts = Facts { now: facts.now, ..self.gather(context)? };
        Ok(())
    }

    fn plan(&self, facts: &Facts) -> Result<ReplacePlan, Problem> {
        let roster = &facts.roster;
        let status = &roster.status;
        match &facts.case {
            Case::Retired { old, new } => {
                let mut scope = scope_of(*old, *new, status);
                // Its labels went with it, but its successor has them unless that was a member before.
                let successor = roster.members.iter().find(|member| member.node == *new);
                scope.left.extend(successor.iter().flat_map(|member| releases_for(member, status)));
                let done_before = Some((roster.named(*old), roster.named(*new)));
                Ok(ReplacePlan {
                    succession: Succession::default(),
                    done_before,
                    scope,
                    outline: Outline::default(),
                })
            }
            Case::Vacant(vacancy) => {
                let succession = self.fill(vacancy, roster)?;
                let (lost, new) = &succession.replaced[0];
                let mut scope = scope_of(lost.named.node, new.named.node, status);
                scope.left.extend(releases_for(&lost.enrolment, status));
                if new.is_working_member() {
                    // A member has its own components, and takes only the state.
                    scope.inherited.clear();
                }
                Ok(ReplacePlan {
                    outline: succession.outline(facts.now),
                    succession,
                    done_before: None,
                    scope,
                })
            }
        }
    }

    fn apply(&self, plan: &ReplacePlan, facts: &mut Facts, context: &Context) -> Result<Recovered, Problem> {
        let ReplacePlan { succession, scope, .. } = plan;
        let mut editor = facts.editor.take().expect("BUG: a plan is applied once");
        let backup = facts.backup.as_ref();
        if let [(lost, new)] = &succession.replaced[..] {
            let operator_keys =
                new.is_working_member().then(|| context.keys(RoleName::Operator)).transpose()?;
            let resources = Resources {
                context,
                daemon: &context.daemon()?,
                enrol_keys: &facts.keys,
                operator_keys: operator_keys.as_deref(),
                recovery: &self.recovery,
                backup,
            };
            let steps = succession.steps();
            let (arrival, retirement) = steps.split_at(steps.len() - 1);
            succession.begin(&mut editor)?;
            resources.run(arrival, &mut editor)?;
            // The command can be repeated for as long as the dead machine is a member.
            succession.move_replicas(&editor, &[], context)?;
            editor.admitted.record_successor(lost.named.node, new.named.node);
            resources.run(retirement, &mut editor)?;
        }

        // All of the rest can be repeated.
        if let Some(folder) = backup {
            upload_files_of(&scope.left, &editor.daemon, folder, &*context.observer)?;
        }
        let losses = reseal::hand_over(&editor, succession, backup, &self.secrets_key, context);
        Aftermath { notes: Vec::new(), losses, scope: scope.clone(), again: "run this command again" }
            .observe(editor, context)
    }
}

fn scope_of(old: NodeId, new: NodeId, status: &Status) -> Scope {
    let releases = releases_run_by(old, status);
    Scope {
        heirs: Some([new].into()),
        left: releases.keys().copied().collect(),
        inherited: releases.into_values().map(|component| (new, component)).collect(),
        ..Scope::default()
    }
}

fn releases_for(machine: &Enrolment, status: &Status) -> Vec<RolloutId> {
    let rollouts = status.rollouts.iter().filter(|rollout| rollout.select.selects(machine));
    rollouts.map(|rollout| rollout.rollout).collect()
}

impl Replace {
    /// Chooses the successor, or refuses.
    pub(super) fn fill(&self, vacancy: &Vacancy, roster: &Roster) -> Result<Succession, Problem> {
        let mut lost = vacancy.lost.clone();
        check_movable(&lost, &vacancy.needed, &roster.status)?;
        vacancy.signers.clone()?;
        let new = match self.find_member(&lost, roster) {
            Some(member) => member_as_heir(&mut lost, member, roster)?,
            None => self.find_new(&lost, roster.waiting.clone())?,
        };
        vacancy.heir.clone()?;
        let succession = Succession { replaced: vec![(lost, new)], ..Succession::default() };
        succession.check_current(vacancy.accepts_loss)?;
        succession.check()?;
        Ok(succession)
    }

    fn ask_about_vacancy(
        &self,
        roster: &Roster,
        editor: &Editor,
        backup: Option<&BackupFolder>,
        context: &Context,
    ) -> Result<Vacancy, Problem> {
        let spinner = context.observer.spinner("asking the members");
        let mut lost = self.find_lost(roster, editor, backup)?;
        let groups = groups_on(lost.named.node, &roster.status);
        let agent = Agent { daemon: &editor.daemon, node: &roster.status };
        let mut needed = Vec::new();
        for group in &groups {
            let definition = definition_of_group(group, agent, &editor.bundle);
            let is_copied =
                definition.is_none_or(|definition| definition.state.is_some_and(|state| state.copies > 0));
            if is_copied && !self.without_state {
                needed.push(group.id);
            }
        }
        let what = format!("cannot replace {}", lost.named);
        let heir = match self.find_member(&lost, roster) {
            Some(member) => check_takes(&roster.named(member.node), &groups, agent, &editor.bundle, &what),
            None => Ok(()),
        };
        // A key may ask something on the terminal.
        drop(spinner);

        let check_signers = || {
            let keys = context.keys(RoleName::Operator)?;
            choose_signers(editor.bundle.newest_policy(), RoleName::Operator, &keys, &what).map(drop)
        };
        let signers = if groups.is_empty() { Ok(()) } else { check_signers() };
        lost.try_key(&self.recovery, context);
        Ok(Vacancy { lost, needed, signers, heir, accepts_loss: context.accepts(Risk::LostData) })
    }

    /// Returns the dead machine and its successor, if this command has got as far as retiring it before.
    fn find_earlier_run(&self, roster: &Roster, editor: &Editor) -> Option<(NodeId, NodeId)> {
        let is_meant = |text: &str, node| find(text, [editor.named(node)], "machine").is_ok();
        let mut successions = editor.admitted.successors();
        let found = successions.find(|(old, new)| {
            let has_ended = !editor.is_member(old) && editor.is_member(new);
            has_ended
                && is_meant(&self.dead, *old)
                && self.new.as_ref().is_none_or(|text| is_meant(text, *new))
        });
        let (old, new) = found?;

        // The successor usually has the same name, and may be the one to replace by now.
        for namesake in roster.members.iter().filter(|member| is_meant(&self.dead, member.node)) {
            let answers = || editor.daemon.ask(new, &request::Challenge).is_ok();
            if namesake.node != new || !roster.waiting.is_empty() || !answers() {
                return None;
            }
        }
        Some((old, new))
    }

    /// Finds the dead member and its state. Fails if it still answers, or if a member that may keep its state does not.
    fn find_lost(
        &self,
        roster: &Roster,
        editor: &Editor,
        backup: Option<&BackupFolder>,
    ) -> Result<Lost, Problem> {
        let dead = find(&self.dead, roster.settled().map(|member| editor.named(member.node)), "member")?;
        let refuse = |why: String, todo| Err(Problem::refused(format!("cannot replace {dead}"), why, todo));
        if !editor.agent_has_documents() {
            return refuse(
                "this agent is not a member".to_owned(),
                "name a member with --agent, or if none is left use `swell fleet restore`",
            );
        }

        let holders: Vec<_> = match editor.bundle.census() {
            Some(census) => holders_for(dead.node, census).into_iter().take(HOLDERS_ASKED).collect(),
            None => Vec::new(),
        };
        let mut asked = vec![dead.node];
        asked.extend(&holders);
        let Survey { copies, mut silent } = Survey::of(&editor.daemon, &asked);
        if !silent.contains(&dead.node) {
            return refuse(
                "it still answers".to_owned(),
                "stop its services, run `swell snapshot create` there, wait for the copy, and shut it down",
            );
        }

        let enrolment = roster
            .settled()
            .find(|member| member.node == dead.node)
            .expect("BUG: it was found among them")
            .clone();
        if self.without_state {
            return Ok(Lost::new(enrolment, &[], &[], &roster.names));
        }
        let mut known_copies = backup.map(BackupFolder::state).unwrap_or_default();
        known_copies.extend(copies);
        let mut copies = gather(known_copies);
        // What a standby has taken over is no longer this machine's.
        for group in editor.status.node.placement.groups.iter().filter(|group| group.failover.is_some()) {
            if group.audience.selects(&enrolment)
                && !yields(group, &dead.node, &editor.status.node)
                && group.fixed != Some(vec![dead.node])
            {
                copies.retain(|found| found.copy.head.component != group.component);
            }
        }
        let at_newest = Lost::new(enrolment.clone(), &copies, &[], &roster.names);
        copies.retain(|found| self.at.is_none_or(|at| at.includes(found.copy.head.unix_ms)));
        let claims = match self.at {
            // What a restore has undone was the state at its own time.
            Some(At::UnixMs(_)) => Vec::new(),
            Some(At::Newest) | None => claims_for(
                &copies,
                backup.map(BackupFolder::claims).unwrap_or_default(),
                &silent,
                &editor.daemon,
            ),
        };
        let lost = Lost::new(enrolment, &copies, &claims, &roster.names);
        let mut components = at_newest.state.iter().map(|found| &found.copy.head.component);
        if let Some(component) = components.find(|component| !lost.has_copy_of(component)) {
            return refuse(
                format!("no copy of {component} is that old"),
                "name a later time; `swell snapshot copies` lists them",
            );
        }

        silent.retain(|node| holders.iter().take(2).any(|holder| holder == node));
        if lost.state.is_empty() && !silent.is_empty() {
            return refuse(
                format!(
                    "{} may keep its state, and did not answer",
                    describe_members(&silent, &editor.admitted)
                ),
                "wait for them, or use --backup or --without-state",
            );
        }
        Ok(lost)
    }

    /// Returns the member that is named as the successor, unless a waiting machine goes by the same.
    fn find_member<'a>(&self, lost: &Lost, roster: &'a Roster) -> Option<&'a Enrolment> {
        let text = self.new.as_ref()?;
        if roster.waiting.iter().any(|new| find(text, [new.named.clone()], "waiting machine").is_ok()) {
            return None;
        }
        let others = roster.members.iter().filter(|member| member.node != lost.named.node);
        let named = find(text, others.map(|member| roster.named(member.node)), "member").ok()?;
        roster.members.iter().find(|member| member.node == named.node)
    }

    /// Chooses the successor: the one that is named, else the one with the dead member's name, else the only one.
    fn find_new(&self, lost: &Lost, mut candidates: Vec<Newcomer>) -> Result<Newcomer, Problem> {
        if let Some(text) = &self.new {
            let named = find(text, candidates.iter().map(|new| new.named.clone()), "waiting machine")?;
            candidates.retain(|new| new.named == named);
        } else if candidates.iter().any(|new| new.named.name == lost.named.name) {
            candidates.retain(|new| new.named.name == lost.named.name);
        }

        let what = format!("cannot replace {}", lost.named);
        match candidates.len() {
            1 => Ok(candidates.remove(0)),
            0 => Err(Problem::not_found(
                what,
                "no machine waits with a valid token",
                "run `swell join` on a new one, or name a member after the dead one",
            )),
            _ => Err(Problem::usage(
                what,
                format!(
                    "several machines wait: {}",
                    list(&candidates.into_iter().map(|new| new.named).collect::<Vec<_>>())
                ),
                "name the new one after the dead one",
            )),
        }
    }
}
