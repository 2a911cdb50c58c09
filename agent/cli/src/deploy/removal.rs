//! `swell component remove`: releases a version that installs and runs nothing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use groundswell_protocol::bounds::MANIFEST_LIST_MAX;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_release::definition::{Definition, needs_of};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::certificates::{component_of, is_certificate};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_ms;

use super::FleetArgs;
use super::parts::Parts;
use super::publication::roll_out;
use super::session::{ScratchLocation, Session};
use super::shared_volumes::{borrowed, how_to_move};
use crate::applications::{application_of, processes_of, removable_releases};
use crate::catalog::{claims, definition_of, is_removal};
use crate::context::Context;
use crate::release::build_args::{BuildArgs, Purpose};
use crate::secrets_key::SecretsKeyArgs;

/// Removes a component from its machines, in waves
#[derive(Args, Debug)]
#[command(
    after_help = "The removal is a signed release, so `swell rollback` undoes it. The component's state stays, \
        unless --purge is given.

EXAMPLES:
  swell component remove web
  swell component remove web --ring staging --purge"
)]
pub struct RemoveArgs {
    /// The component, or an application with all its processes
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// After the removal, also delete the state, cache, logs and snapshots. This cannot be undone
    #[arg(long)]
    purge: bool,
    #[command(flatten)]
    fleet: FleetArgs,
}

pub(crate) fn run(args: &RemoveArgs, context: &Context) -> Result<ExitCode, CliError> {
    let session = Session::open(&args.fleet, Path::new("."), ScratchLocation::Temporary, context)?;
    let name = &args.component;
    if !session.components().contains(name) {
        return Err(args.error(Code::NotFound, "the fleet has no release of it", "see `swell status`"));
    }
    let audience = session.audience(&args.fleet, name)?;
    let mut in_force = session.predecessors(name, &audience).in_force;
    if in_force.is_empty() {
        in_force = removable_releases(name, &audience, session.agent())?;
    }
    args.check_removable(&in_force)?;

    let mut processes = BTreeSet::new();
    for release in processes_of(name, &audience, session.agent())? {
        // A process that has ended still has its state.
        if args.purge || !is_removal(&release.manifest) {
            processes.insert(release.manifest.component.clone());
        }
    }
    args.check_unneeded(&session, &audience, &processes)?;

    let secrets_key = SecretsKeyArgs::default();
    let mut parts = Parts::new(&session, &args.fleet, &secrets_key, audience);
    let purges = args.purge;
    for component in &processes {
        parts.add_removal(&Removal { component, application: Some(name), purges, note: args.note() })?;
    }
    let application = in_force.iter().find_map(|release| application_of(&release.manifest));
    parts.add_removal(&Removal {
        component: name,
        application: application.as_ref(),
        purges,
        note: args.note(),
    })?;
    parts.remove_unused_certificates()?;
    roll_out(&parts, name.as_str())
}

/// A release that takes a component off its machines.
pub(crate) struct Removal<'a> {
    component: &'a ComponentName,
    application: Option<&'a ComponentName>,
    purges: bool,
    note: String,
}

impl<'a> Removal<'a> {
    /// Ends a process that its application does not have any more.
    pub(crate) fn of_process(component: &'a ComponentName, application: &'a ComponentName) -> Self {
        let note =
            to_note(&format!("removes it, since {application} has no such process now; its state stays"));
        Self { component, application: Some(application), purges: false, note }
    }

    /// Makes the tree of `args`, which has nothing but the definition, and returns the arguments to build it with.
    pub(crate) fn prepare(&self, args: BuildArgs) -> Result<BuildArgs, Problem> {
        let how = if self.purges { "purge" } else { "keep_state" };
        // The time makes it unique: machines tell versions apart by their files, and each removal must purge.
        let mut text = format!("# {}\nremoved = \"{how}\"\n", unix_ms());
        if let Some(application) = self.application {
            text += &format!("application = \"{application}\"\n");
        }
        let tree = args.tree();
        fs::create_dir(tree)
            .and_then(|()| fs::write(tree.join(DEFINITION_FILE), text))
            .map_err(|error| Problem::writing(tree, &error))?;

        Ok(BuildArgs {
            release_version: "removed".to_owned(),
            end_service: true,
            note: self.note.clone(),
            purpose: Purpose::Deploy { is_first: false },
            ..args
        })
    }
}

impl Parts<'_> {
    pub(super) fn add_removal(&mut self, removal: &Removal<'_>) -> Result<(), CliError> {
        let session = self.session;
        let before = session.predecessors(removal.component, &self.audience);
        let mut args = self.build_args(removal.component, String::new(), &session.new_tree(), &before);
        args.kind = before.in_force.first().map(|release| release.manifest.kind);

        let warnings_before = self.warnings.len();
        self.build(&removal.prepare(args)?, &before)?;
        // The warnings only say what a removal is: that the service ends, and that no rule has data.
        self.warnings.truncate(warnings_before);
        Ok(())
    }

    /// Adds the removal of each supplied certificate whose name ends with the removals so far.
    fn remove_unused_certificates(&mut self) -> Result<(), CliError> {
        let session = self.session;
        if !session.components().into_iter().any(is_certificate) {
            return Ok(());
        }
        let audience = self.audience.clone();
        for name in self.ending_names()? {
            let component = &component_of(&name);
            let mut in_force = session.predecessors(component, &Select::default()).in_force;
            in_force.retain(|release| !is_removal(&release.manifest));
            self.audience = match &in_force[..] {
                [] => continue,
                [only] => only.manifest.select.clone(),
                _ => Select::default(),
            };
            if self.built.len() >= MANIFEST_LIST_MAX {
                self.warnings
                    .push(format!("one certificate stays: run `swell component remove {component}`"));
                continue;
            }
            let note = "removes it, since nothing uses its host name now".to_owned();
            self.add_removal(&Removal { component, application: None, purges: false, note })?;
        }
        self.audience = audience;
        Ok(())
    }

    /// Returns the names that no other application, path or environment goes on using.
    fn ending_names(&self) -> Result<BTreeSet<String>, CliError> {
        let mut ending = BTreeSet::new();
        let mut staying = BTreeSet::new();
        for claim in claims::in_fleet(self.session.agent(), &self.session.fleet)? {
            let is_removed =
                self.built.iter().any(|part| part.release.manifest().component == claim.component);
            if is_removed && claim.machines.iter().all(|machine| self.audience.selects(machine)) {
                ending.insert(claim.site.host.name);
            } else {
                staying.insert(claim.site.host.name);
            }
        }
        Ok(&ending - &staying)
    }
}

impl RemoveArgs {
    fn check_removable(&self, in_force: &[PastRelease]) -> Result<(), CliError> {
        if in_force.is_empty() {
            return Err(self.error(
                Code::NotFound,
                "these machines have no release of it",
                "see `swell status`",
            ));
        }
        if !self.purge && in_force.iter().all(|release| is_removal(&release.manifest)) {
            let todo = "--purge deletes its state, and `swell rollback` brings it back";
            return Err(self.error(Code::Refused, "it is removed already", todo));
        }

        let mut definitions = in_force.iter().filter_map(|release| definition_of(&release.manifest));
        let changes_machine = definitions
            .any(|definition| definition.installs.needs_reboot() || definition.installs.is_machine_wide());
        if changes_machine || self.component.as_str() == "swell" {
            let todo = "remove it with each machine's own tools";
            return Err(self.error(Code::Refused, "it is installed outside its own directories", todo));
        }
        Ok(())
    }

    fn check_unneeded(
        &self,
        session: &Session,
        audience: &Select,
        processes: &BTreeSet<ComponentName>,
    ) -> Result<(), CliError> {
        let is_leaving = |name: &ComponentName| *name == self.component || processes.contains(name);
        for other in session.components().into_iter().filter(|other| !is_leaving(other)) {
            let in_force = session.predecessors(other, audience).in_force;
            let mut needs = in_force.iter().flat_map(|release| needs_of(&release.manifest));
            if needs.any(|need| is_leaving(&need.component) && !need.optional) {
                let todo = format!("remove {other} first, or deploy it without that need");
                return Err(self.error(Code::Refused, &format!("{other} needs it"), &todo));
            }
            for definition in in_force.iter().filter_map(|release| definition_of(&release.manifest)) {
                self.check_unshared(other, &definition, &is_leaving)?;
            }
        }
        Ok(())
    }

    /// Refuses to end the backups of a volume that `user` goes on using, or to delete it.
    fn check_unshared(
        &self,
        user: &ComponentName,
        definition: &Definition,
        is_leaving: &dyn Fn(&ComponentName) -> bool,
    ) -> Result<(), CliError> {
        let Some((owner, name)) = borrowed(definition).into_iter().find(|(owner, _)| is_leaving(owner))
        else {
            return Ok(());
        };
        // The owner may need `user` in turn, and then neither could go first.
        if self.fleet.force && !self.purge {
            return Ok(());
        }
        let fate = if self.purge { "be deleted" } else { "have no backups" };
        let why = format!("{user} uses its volume {name}, which would {fate}");
        let todo = format!(
            "keep it, or {}. If {user} is to go too, remove that first, or this with --force and without --purge",
            how_to_move(owner, name, user)
        );
        Err(self.error(Code::Refused, &why, &todo))
    }

    fn note(&self) -> String {
        let effect = if self.purge {
            "removes it, and DELETES its state and snapshots"
        } else {
            "removes it, and keeps its state"
        };
        match &self.fleet.note {
            Some(note) => to_note(&format!("{effect}: {note}")),
            None => effect.to_owned(),
        }
    }

    fn error(&self, code: Code, why: &str, todo: &str) -> CliError {
        CliError::new(code, format!("cannot remove {}", self.component), why, todo)
    }
}
