//! `swell component remove`: releases a version that installs and runs nothing.

use std::fs;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_release::definition::needs_of;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_ms;

use super::FleetArgs;
use super::parts::Parts;
use super::publication::roll_out;
use super::session::{ScratchLocation, Session};
use crate::catalog::{definition_of, is_removal};
use crate::context::Context;
use crate::release::build_args::{BuildArgs, Purpose};
use crate::secrets_key::SecretsKeyArgs;

/// Takes a component off its machines, in waves
#[derive(Args, Debug)]
#[command(
    after_help = "It is a signed release, so `swell rollback` undoes it. The component's state stays, unless --purge is given.

EXAMPLES:
  swell component remove web
  swell component remove web --ring staging --purge"
)]
pub struct RemoveArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// Once it is done, delete the state, cache, logs and snapshots. That cannot be undone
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
    let before = session.predecessors(name, &audience);
    args.check_removable(&before.in_force)?;
    args.check_unneeded(&session, &audience)?;

    let tree = session.new_tree();
    args.write_tree(&tree).map_err(|error| Problem::writing(&tree, &error))?;

    let secrets_key = SecretsKeyArgs::default();
    let mut parts = Parts::new(&session, &args.fleet, &secrets_key, audience);
    let build = BuildArgs {
        end_service: true,
        kind: before.in_force.first().map(|release| release.manifest.kind),
        note: args.note(),
        purpose: Purpose::Deploy { is_first: false },
        ..parts.build_args(name, "removed".to_owned(), &tree, &before)
    };
    parts.build(&build, &before)?;
    // The warnings only say what a removal is: that the service ends, and that no rule has data.
    parts.warnings.clear();
    roll_out(&parts, name.as_str())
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
            return Err(self.error(Code::Refused, "it is installed outside its own folders", todo));
        }
        Ok(())
    }

    fn check_unneeded(&self, session: &Session, audience: &Select) -> Result<(), CliError> {
        for other in session.components() {
            let in_force = session.predecessors(other, audience).in_force;
            let mut needs = in_force.iter().flat_map(|release| needs_of(&release.manifest));
            if needs.any(|need| need.component == self.component && !need.optional) {
                let todo = format!("remove {other} first, or deploy it without that need");
                return Err(self.error(Code::Refused, &format!("{other} needs it"), &todo));
            }
        }
        Ok(())
    }

    /// Writes a tree that has nothing but the definition of a removal.
    fn write_tree(&self, tree: &Path) -> io::Result<()> {
        let how = if self.purge { "purge" } else { "keep_state" };
        // The time makes it unique: machines tell versions apart by their files, and each removal must purge.
        let text = format!("# {}\nremoved = \"{how}\"\n", unix_ms());
        fs::create_dir(tree)?;
        fs::write(tree.join(DEFINITION_FILE), text)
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
