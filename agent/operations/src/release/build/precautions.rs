//! What a build finds out before it begins: what the release would take away, carry by mistake, or be unable to start.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use groundswell_project::django;
use groundswell_protocol::trust::plan::Plan;
use groundswell_release::build::PlatformTree;
use groundswell_release::contents::credentials::{Wishes, refuse_passwords, screen};
use groundswell_release::contents::{Survey, name_some, programs};
use groundswell_release::definition::{Definition, DefinitionSource};
use groundswell_release::losses::Loss;
use groundswell_release::problem::Problem;
use groundswell_release::users::with_default_user;

use super::inputs::Inputs;
use super::{Purpose, UNBUILT, withheld};
use crate::catalog::predecessors::{Predecessors, Successor};
use crate::catalog::released_files::Holders;
use crate::risks::Risk;

pub(super) struct Precautions {
    /// What the builder asked to give up.
    pub(super) losses: BTreeSet<Loss>,
    /// These paths stay out of the tree.
    pub(super) ignored: Vec<String>,
    /// These files stay out of it too, since they hold credentials.
    pub(super) withheld: Vec<String>,
}

/// Refuses a release that looks like a mistake, and warns of what is only doubtful.
pub(super) fn take(
    inputs: &Inputs<'_>,
    plan: &Plan,
    holders: Holders<'_>,
    warnings: &mut Vec<String>,
) -> Result<Precautions, Problem> {
    let draft = inputs.draft;
    let before = Predecessors::find(&draft.component, &inputs.select, &inputs.fleet, holders, &draft.from);
    warnings.extend(before.higher_version(&draft.version));
    let losses = check_losses(inputs, &before, warnings)?;
    if let Some(source) = &inputs.source {
        before.check_user(&with_default_user(&source.text, &draft.component, plan), UNBUILT)?;
    }
    warnings.extend(check_programs(inputs, plan, &before)?);

    let survey = Survey::of(draft.to_search(), inputs.is_settings());
    if !survey.truncated.is_empty() {
        let why =
            format!("weights are truncated, by what their header says: {}", name_some(&survey.truncated));
        if !inputs.context.accepts(Risk::TruncatedWeights) {
            let todo = format!(
                "download or copy them again; or {} if they are meant to be so",
                Risk::TruncatedWeights
            );
            return Err(Problem::bad_input(UNBUILT, why, todo));
        }
        warnings.push(why);
    }
    warnings.extend(survey.warnings());

    if let Some(DefinitionSource { text, definition, .. }) = &inputs.source {
        let application = definition.application.as_ref().unwrap_or(&draft.component);
        refuse_passwords(application.as_str(), text)?;
        django::refuse_unguarded(draft.tree(), definition)?;
    }
    let withheld = withhold_credentials(inputs, &before, warnings)?;
    Ok(Precautions { losses, ignored: survey.left_out, withheld })
}

/// Returns the files that stay out of the trees, and refuses a credential that the program may need.
fn withhold_credentials(
    inputs: &Inputs<'_>,
    before: &Predecessors<'_>,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, Problem> {
    // A deployment has seen to its trees, and settings are checked when they are sealed.
    if inputs.draft.purpose.is_deploy() || inputs.is_settings() {
        return Ok(Vec::new());
    }
    let mut paths = Vec::new();
    for tree in &inputs.draft.trees {
        let wishes = Wishes::of(&tree.path);
        let found = screen(&tree.path, &wishes)?;
        warnings.extend(withheld::review(&found, &wishes, before)?);
        paths.extend(found.into_iter().map(|file| file.path));
    }
    Ok(paths)
}

/// Returns the losses that the builder has agreed to, and refuses any other.
fn check_losses(
    inputs: &Inputs<'_>,
    before: &Predecessors<'_>,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<Loss>, Problem> {
    let draft = inputs.draft;
    if draft.end_service && inputs.definition().is_some_and(Definition::has_process) {
        let why = "--end-service is given, and the definition still runs a program";
        return Err(Problem::usage(UNBUILT, why, "take out its `run`, `unit` or `image`, or the option"));
    }

    // These hold for publishing too, which may know of releases that are unknown here.
    let mut asked = BTreeSet::new();
    if draft.end_service {
        asked.insert(Loss::Service);
    }
    if draft.end_service || draft.no_definition {
        asked.insert(Loss::Definition);
    }
    if !draft.encrypt && inputs.context.accepts(Risk::Unencrypted) {
        asked.insert(Loss::Encryption);
    }
    if draft.everywhere {
        asked.insert(Loss::Confinement);
    }
    let mut allowed = asked.clone();
    // Every other command has chosen the audience with the fleet in view.
    if !matches!(draft.purpose, Purpose::Release) {
        allowed.insert(Loss::Confinement);
    }

    let successor = Successor {
        definition: inputs.source.as_ref().map(|source| source.text.as_str()),
        is_encrypted: draft.encrypt,
        audience: &inputs.select,
        allowed_losses: &allowed,
        to_end_service: draft.purpose.how_to_end_service(),
    };
    let accepted = before.check(&successor, UNBUILT)?;
    // The report names the audience anyway.
    let notable = accepted.iter().filter(|loss| **loss != Loss::Confinement);
    warnings.extend(notable.map(|loss| loss.effect().to_owned()));
    Ok(&asked | &accepted)
}

/// Refuses a program that seems unable to start. Returns warnings.
fn check_programs(
    inputs: &Inputs<'_>,
    plan: &Plan,
    before: &Predecessors<'_>,
) -> Result<Vec<String>, Problem> {
    let mut findings = Vec::new();
    for PlatformTree { platform, path } in &inputs.draft.trees {
        // The release before is fetched only if a check asks for it.
        let files = OnceCell::new();
        let read_earlier = |path: &str, offset, bytes| {
            let files = files.get_or_init(|| before.holders.open_for(before.in_force.first()?, platform));
            files.as_ref()?.read_part(path, offset, bytes)
        };
        findings.extend(programs::check((path, platform), inputs.definition(), plan, &read_earlier));
    }

    if !inputs.draft.force
        && let Some(fatal) = findings.iter().find(|finding| finding.is_fatal)
    {
        let todo = format!("{}; or --force if the machines can start it", fatal.todo);
        return Err(Problem::refused(UNBUILT, &fatal.why, todo));
    }
    Ok(findings.iter().map(ToString::to_string).collect())
}
