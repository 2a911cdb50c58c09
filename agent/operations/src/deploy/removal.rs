//! `swell component remove`: releases a version that installs and runs nothing.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use groundswell_application::plan::removal::{Removal, Request, plan};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_units::clock::unix_ms;

use super::FleetArgs;
use super::parts::Parts;
use super::publication::roll_out;
use super::session::{ScratchLocation, Session};
use crate::context::Context;
use crate::release::build::{Draft, Purpose};
use crate::risks::Risk;
use crate::secrets_key::SecretsKey;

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
    /// After the removal, also delete the state, cache, logs, snapshots, variables and secrets. This cannot be undone
    #[arg(long)]
    purge: bool,
    #[command(flatten)]
    fleet: FleetArgs,
}

pub fn run(args: &RemoveArgs, context: &Context) -> Result<ExitCode, Problem> {
    let session = Session::open(&args.fleet, Path::new("."), ScratchLocation::Temporary, context)?;
    let name = &args.component;
    let is_application = session.model.applications(&Select::default()).contains_key(name);
    if !is_application && !session.components().contains(name) {
        let what = format!("cannot remove {name}");
        return Err(Problem::not_found(what, "the fleet has no release of it", "see `swell status`"));
    }
    let audience = session.selected(&args.fleet, name)?;
    let request = Request {
        name,
        audience: &audience,
        purge: args.purge,
        ends_backups: context.accepts(Risk::LostData),
        note: args.fleet.note.as_deref(),
    };
    let plan = plan(&session.model, &request)?;

    let mut parts = Parts::new(&session, &args.fleet, &SecretsKey::default(), audience);
    parts.warnings = plan.warnings;
    for removal in &plan.removals {
        parts.add_removal(removal)?;
    }
    roll_out(&parts, name.as_str())
}

/// Makes the tree of `args`, which has nothing but the definition, and returns the arguments to build it with.
pub fn prepare(removal: &Removal, args: Draft) -> Result<Draft, Problem> {
    // The time makes it unique: machines tell versions apart by their files, and each removal must purge.
    let text = format!("# {}\n{}", unix_ms(), removal.definition());
    let tree = args.tree();
    fs::create_dir(tree)
        .and_then(|()| fs::write(tree.join(DEFINITION_FILE), text))
        .map_err(|error| Problem::writing(tree, &error))?;

    Ok(Draft {
        version: "removed".to_owned(),
        audience: removal.audience.clone(),
        end_service: true,
        note: removal.note.clone(),
        purpose: Purpose::Deploy { is_first: false },
        ..args
    })
}

impl Parts<'_> {
    pub(super) fn add_removal(&mut self, removal: &Removal) -> Result<(), Problem> {
        let session = self.session;
        let before = session.predecessors(&removal.component, &removal.audience);
        let mut args = self.build_args(&removal.component, String::new(), &session.new_tree(), &before);
        let installed = session.model.installed(&removal.component, &removal.audience);
        args.kind = installed.first().map(|release| release.manifest.kind);

        let warnings_before = self.warnings.len();
        self.build(&prepare(removal, args)?, &before)?;
        // The warnings only say what a removal is: that the service ends, and that no rule has data.
        self.warnings.truncate(warnings_before);
        Ok(())
    }
}
