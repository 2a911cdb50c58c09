//! `swell fleet replace`: a waiting machine or a member takes the labels and the state of a dead one.

use std::path::PathBuf;

use clap::Args;
use groundswell_api::calls::request;
use groundswell_application::homes::yields;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_state::backup::BackupFolder;
use groundswell_state::copies::{RESTORING_RING, holders_for};
use groundswell_state::restore_points::{At, gather};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;

use super::heirs::{check_movable, member_as_heir};
use super::outcome::{Outcome, releases_run_by};
use super::plan::{Lost, Newcomer, Plan, Resources};
use super::reseal;
use super::serving::Scope;
use super::upload::upload_files_of;
use crate::backups::{Place, backup_error, parse_at};
use crate::context::Context;
use crate::copies::{RecoveryArgs, Survey};
use crate::datasets::claims_for;
use crate::fleet::editor::Editor;
use crate::members::{describe_members, find, list};
use crate::secrets_key::SecretsKey;

/// How many members are asked for copies. A machine offers them to the first few, but the census may have grown since.
const HOLDERS_ASKED: usize = 256;

/// Replaces a dead machine with another, which gets its labels and state
#[derive(Args, Debug)]
#[command(
    after_help = "Run `swell join` on the new machine first, with the same components, and do not admit it.
Or name an existing member, which then takes over the dead machine's stateful replicas.
It waits until the applications serve there, and exits with 1 if one does not. Running it again continues.

EXAMPLES:
  swell fleet replace db-1 --agent ssh://web-1
  swell fleet replace 3b1f09c2 db-4 --yes"
)]
pub struct ReplaceArgs {
    /// The dead member, by name or id
    dead: String,
    /// The new machine or a member, by name or fingerprint [default: the waiting machine with the same name, else the
    /// only waiting machine]
    new: Option<String>,
    /// Take releases from this backup, and state if no member has a newer copy
    #[arg(long, value_name = "FOLDER", value_parser = parse_directory)]
    backup: Option<PathBuf>,
    /// Take the newest copies up to this time, such as "2 hours ago" or 2027-01-31T12:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_at, conflicts_with = "without_state")]
    at: Option<At>,
    /// Let its services start with empty state
    #[arg(long, conflicts_with = "backup")]
    without_state: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    secrets_key: SecretsKey,
}

fn parse_directory(text: &str) -> Result<PathBuf, String> {
    match text.parse()? {
        Place::Folder(path) => Ok(path),
        Place::Bucket(_) => Err("name a directory; `swell fleet restore` reads a backup in S3".to_owned()),
    }
}

pub fn run(args: &ReplaceArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    let mut editor = Editor::connect(context)?;
    let keys = context.keys(RoleName::Enrol)?;
    let backup = args.backup.as_deref().map(BackupFolder::for_reading).transpose().map_err(backup_error)?;
    let backup = backup.map(|(folder, _)| folder);

    if let Some((old, new)) = args.find_earlier_run(&editor)? {
        let mut scope = scope_of(old, new, &editor.status.node);
        let text = format!(
            "{} was replaced by {} already\n",
            editor.named(old).with_id(),
            editor.named(new).with_id()
        );
        // Its labels went with it, but its successor has them unless that was a member before.
        let successor = editor.members().into_iter().find(|member| member.node == new);
        scope.left.extend(successor.iter().flat_map(|member| releases_for(member, &editor.status.node)));
        return args.conclude(editor, &Plan::default(), backup.as_ref(), scope, text, context);
    }

    let plan = {
        let _spinner = spinner("asking the members", screen);
        let mut lost = args.find_lost(&editor, backup.as_ref())?;
        check_movable(&lost, args.without_state, &editor, context)?;
        let waiting = Newcomer::all(&editor)?;
        let new = match args.find_member(&lost, &waiting, &editor) {
            Some(member) => member_as_heir(&mut lost, &member, &editor)?,
            None => args.find_new(&lost, waiting)?,
        };
        Plan { replaced: vec![(lost, new)], ..Plan::default() }
    };
    plan.check_current(context)?;
    if !args.yes {
        prompt::print_note(plan.describe().trim_end());
        prompt::confirm("Go on?", "nothing was replaced")?;
    }

    let recovery = args.recovery.key(context);
    let resources = Resources {
        keys: &keys,
        recovery: &recovery,
        backup: backup.as_ref().map(|folder| &folder.copies),
        screen,
    };
    let operator_keys =
        if plan.has_working_member() { context.keys(RoleName::Operator)? } else { Vec::new() };
    plan.bring_state(&mut editor, &resources, &operator_keys)?;
    // The command can be repeated for as long as the dead machine is a member.
    plan.move_replicas(&editor, &[], context)?;
    let (lost, new) = &plan.replaced[0];
    editor.admitted.record_successor(lost.named.node, new.named.node);
    plan.finish(&mut editor, &resources)?;

    let mut scope = scope_of(lost.named.node, new.named.node, &editor.status.node);
    scope.left.extend(releases_for(&lost.enrolment, &editor.status.node));
    if plan.has_working_member() {
        // A member has its own components, and takes only the state.
        scope.inherited.clear();
    }
    let text = if args.yes { plan.describe() } else { String::new() };
    args.conclude(editor, &plan, backup.as_ref(), scope, text, context)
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

impl ReplaceArgs {
    /// Does what is left once the dead machine is retired. All of it can be repeated.
    fn conclude(
        &self,
        editor: Editor,
        plan: &Plan,
        backup: Option<&BackupFolder>,
        scope: Scope,
        text: String,
        context: &Context,
    ) -> Result<CommandOutput, Problem> {
        if let Some(folder) = backup {
            upload_files_of(&scope.left, &editor.daemon, folder, context.screen)?;
        }
        let losses = reseal::hand_over(&editor, plan, backup, &self.secrets_key, context);
        let again = "run this command again";
        Outcome { text, report: plan.to_json(), notes: Vec::new(), losses, scope, again }
            .observe(editor, context)
    }

    /// Returns the dead machine and its successor, if this command has got as far as retiring it before.
    fn find_earlier_run(&self, editor: &Editor) -> Result<Option<(NodeId, NodeId)>, Problem> {
        let is_meant = |text: &str, node| find(text, [editor.named(node)], "machine").is_ok();
        let mut successions = editor.admitted.successors();
        let found = successions.find(|(old, new)| {
            let has_ended = !editor.is_member(old) && editor.is_member(new);
            has_ended
                && is_meant(&self.dead, *old)
                && self.new.as_ref().is_none_or(|text| is_meant(text, *new))
        });
        let Some((old, new)) = found else { return Ok(None) };

        // The successor usually has the same name, and may be the one to replace by now.
        for namesake in editor.members().iter().filter(|member| is_meant(&self.dead, member.node)) {
            let answers = || editor.daemon.ask(new, &request::Challenge).is_ok();
            if namesake.node != new || !Newcomer::all(editor)?.is_empty() || !answers() {
                return Ok(None);
            }
        }
        Ok(Some((old, new)))
    }

    /// Finds the dead member and its state. Fails if it still answers, or if a member that may keep its state does not.
    fn find_lost(&self, editor: &Editor, backup: Option<&BackupFolder>) -> Result<Lost, Problem> {
        let mut members = editor.members();
        members.retain(|member| member.ring != RESTORING_RING);
        let dead = find(&self.dead, members.iter().map(|member| editor.named(member.node)), "member")?;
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

        let enrolment = members
            .into_iter()
            .find(|member| member.node == dead.node)
            .expect("BUG: it was found among them");
        if self.without_state {
            return Ok(Lost::new(enrolment, &[], &[], editor));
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
        let at_newest = Lost::new(enrolment.clone(), &copies, &[], editor);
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
        let lost = Lost::new(enrolment, &copies, &claims, editor);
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
    fn find_member(&self, lost: &Lost, waiting: &[Newcomer], editor: &Editor) -> Option<Enrolment> {
        let text = self.new.as_ref()?;
        if waiting.iter().any(|new| find(text, std::iter::once(new.named.clone()), "waiting machine").is_ok())
        {
            return None;
        }
        let mut members = editor.members();
        members.retain(|member| member.node != lost.named.node);
        let named = find(text, members.iter().map(|member| editor.named(member.node)), "member").ok()?;
        members.into_iter().find(|member| member.node == named.node)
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
