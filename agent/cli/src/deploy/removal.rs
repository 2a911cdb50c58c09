//! `swell component remove`: releases a version that installs and runs nothing.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, needs_of};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_ms;

use super::parts::{Parts, definition_of};
use super::session::Session;
use super::{FleetArgs, shipping};
use crate::context::Context;
use crate::release::build_args::{BuildArgs, DefaultPlan};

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
    let session = &Session::open(&args.fleet, Path::new("."), false, context)?;
    let name = &args.component;
    if !session.node.rollouts.iter().any(|one| one.component == *name) {
        let what = format!("cannot remove {name}");
        let why = "the fleet has no release of it";
        return Err(CliError::new(Code::NotFound, what, why, "see `swell status`"));
    }
    let mut parts = Parts::new(session, &args.fleet, session.audience(&args.fleet, name)?);
    let before = session.predecessors(name, &parts.audience);
    args.check(session, &before.in_force, &parts.audience)?;
    let tree = session.new_tree();
    let how = if args.purge { "purge" } else { "keep_state" };
    // Machines tell versions apart by their files, and each removal must purge.
    let text = format!("# {}\nremoved = \"{how}\"\n", unix_ms());
    std::fs::create_dir(&tree)
        .and_then(|()| std::fs::write(tree.join(DEFINITION_FILE), text))
        .map_err(|error| Problem::writing(&tree, &error))?;
    let note = if args.purge {
        "removes it, and DELETES its state and snapshots"
    } else {
        "removes it, and keeps its state"
    };
    let build = BuildArgs {
        end_service: true,
        kind: before.in_force.first().map(|one| one.manifest.kind),
        note: args.fleet.note.as_ref().map_or_else(
            || note.to_owned(),
            |own| groundswell_protocol::trust::names::to_note(&format!("{note}: {own}")),
        ),
        default_plan: DefaultPlan::OfDeploy { is_first: false },
        ..parts.build_args(name, "removed".to_owned(), &tree, &before)
    };
    parts.build(&build, &before)?;
    // They say what a removal is: that the service ends, and that no rule has data.
    parts.warnings.clear();
    shipping::ship(&parts, name.as_str())
}

impl RemoveArgs {
    fn check(&self, session: &Session, in_force: &[PastRelease], audience: &Select) -> Result<(), CliError> {
        let name = &self.component;
        let refuse = |code, why: String, todo: &str| {
            Err(CliError::new(code, format!("cannot remove {name}"), why, todo))
        };
        let definitions: Vec<_> =
            in_force.iter().map(|one| definition_of(&one.manifest).unwrap_or_default()).collect();
        if in_force.is_empty() {
            return refuse(
                Code::NotFound,
                "these machines have no release of it".to_owned(),
                "see `swell status`",
            );
        }
        if definitions.iter().all(Definition::is_removal) && !self.purge {
            return refuse(
                Code::Refused,
                "it is removed already".to_owned(),
                "--purge deletes its state, and `swell rollback` brings it back",
            );
        }
        if name.as_str() == "swell"
            || definitions.iter().any(|one| one.installs.needs_reboot() || one.installs.is_machine_wide())
        {
            return refuse(
                Code::Refused,
                "it is installed outside its own folders".to_owned(),
                "remove it with each machine's own tools",
            );
        }
        let others: std::collections::BTreeSet<_> =
            session.node.rollouts.iter().map(|one| &one.component).collect();
        for other in others {
            let needs = session
                .predecessors(other, audience)
                .in_force
                .into_iter()
                .flat_map(|one| needs_of(&one.manifest));
            if needs.into_iter().any(|need| need.component == *name && !need.optional) {
                return refuse(
                    Code::Refused,
                    format!("{other} needs it"),
                    &format!("remove {other} first, or deploy it without that need"),
                );
            }
        }
        Ok(())
    }
}
