//! Makes the files with which an application's variables go back.
//!
//! Plain values go back, and secrets keep their newest values. Who may read either follows from where the application runs
//! now, so the plain values are sealed anew.

use std::path::Path;

use groundswell_application::Role;
use groundswell_application::plan::rollback::UNSIGNED;
use groundswell_application::variables::present_readers;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::refill::refill_with_definition;
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets::{carry_over, hidden_names, replaced};
use groundswell_settings::variables::plain::{self, Storage};
use groundswell_settings::variables::sealing::{Sealer, carry_held};
use groundswell_settings::variables::{self, Readers, Value, Variables, are_variables, from_released};

use super::secrets::{
    Reader, check_fit, keep_newest, other_settings, refuse_unchanged, removed_since, settings_of,
    warn_of_kept, warn_of_old_secrets, write_settings,
};
use super::step::Step;
use crate::catalog::plain_values::{Opener, census_of, deployers, first_closed, keeper};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, title_of};

/// Returns the release to sign in the place of `unchanged`, which repeats the step's target as it was.
pub(super) fn revise(
    unchanged: ReleaseDirectory,
    step: &Step<'_>,
    present: &Predecessors<'_>,
    agent: Agent<'_>,
    scratch: &Path,
    warnings: &mut Vec<String>,
) -> Result<ReleaseDirectory, Problem> {
    let Step { request, fleet, .. } = *step;
    let manifest = unchanged.manifest();
    let role = Role::of(&manifest.component, manifest.kind, None);
    let (Role::VariablesOf(application), Some(definition)) = (role, settings_of(&step.target)) else {
        return keep_newest(unchanged, step, present, scratch, warnings);
    };
    let mut reader = Reader::new(step, present);
    let old = reader.read(&step.target)?;
    if !are_variables(&manifest.component, &old) {
        return keep_newest(unchanged, step, present, scratch, warnings);
    }

    let newer = other_settings(present, manifest);
    let mut folder = old.clone();
    // The secrets in `folder` are sealed for the readers of this release.
    let mut source = &step.target;
    if request.old_secrets {
        warn_of_old_secrets(step, &newer, warnings);
    } else {
        let newer_folders =
            newer.iter().map(|release| reader.read(release)).collect::<Result<Vec<_>, _>>()?;
        if present.in_force.iter().all(|release| release.manifest.tree != manifest.tree) {
            refuse_removed(&old, &newer_folders, step)?;
        }
        if let Some((&newest, newest_folder)) = newer.iter().zip(&newer_folders).next() {
            let rotated = replaced(&old, newest_folder);
            carry_over(&mut folder, newest_folder);
            carry_held(&mut folder, newest_folder);
            source = newest;
            if variables::are_alike(&folder, newest_folder) {
                refuse_unchanged(step, newest, &rotated)?;
            }
            warn_of_kept(&rotated, warnings);
        }
    }

    let boundary = Select { rings: manifest.select.rings.clone(), ..Select::default() };
    let mut readers = Readers::of_release(&source.manifest);
    if hidden_names(&folder).is_empty() {
        readers = present_readers(&fleet.model, &application, &boundary).unwrap_or(readers);
    }
    let storage = Storage::of(&newer.first().copied().unwrap_or(&step.target).manifest);
    let values = open_values(&folder, step, agent)?;
    variables::remove_plain(&mut folder);
    readers.write_to(&mut folder);
    if storage == Storage::Sealed {
        seal_values(&mut folder, &values, &old, &readers, manifest, step)?;
    } else {
        variables::write_in_clear(&mut folder, &values);
    }

    let text = readers.definition(storage);
    if folder == old && manifest.definition.as_ref() == Some(&text) {
        return Ok(unchanged);
    }
    check_fit(&folder, &definition, manifest, step)?;
    let tree = write_settings(&folder, Some(&text), scratch)?;
    refill_with_definition(&unchanged, Some(text), &tree, &scratch.join("release"))
}

/// A secret variable that was unset or purged has no newest value to keep, and its old one may have leaked.
fn refuse_removed(target: &Folder, newer: &[Folder], step: &Step<'_>) -> Result<(), Problem> {
    let removed = removed_since(target, newer);
    if removed.is_empty() {
        return Ok(());
    }
    let why = format!("{step} has secrets that were removed since: {}", removed.join(", "));
    Err(Problem::refused(UNSIGNED, why, "set them anew with `swell env set`, or add --old-secrets"))
}

/// Returns the variables in `folder`, whose plain values are those of the step's target.
fn open_values(folder: &Folder, step: &Step<'_>, agent: Agent<'_>) -> Result<Variables, Problem> {
    let Step { request, fleet, .. } = *step;
    let target = &step.target.manifest;
    let mut values = from_released(folder).map_err(|why| {
        Problem::refused(
            UNSIGNED,
            format!("{} cannot be read: {why}", title_of(target)),
            "name another version",
        )
    })?;
    let opener = Opener::new(agent, &fleet.bundle, &request.secrets_key, &fleet.context)?;
    opener.open(&mut values, folder, &step.target);
    match first_closed(&values) {
        Some(name) => Err(opener.refusal(UNSIGNED, &format!("{name} of {step}"))),
        None => Ok(values),
    }
}

/// Adds the plain ones of `values`, which come from the files `old`, to the files of `release`.
fn seal_values(
    folder: &mut Folder,
    values: &Variables,
    old: &Folder,
    readers: &Readers,
    release: &Manifest,
    step: &Step<'_>,
) -> Result<(), Problem> {
    let Step { request, fleet, .. } = *step;
    let census = census_of(&fleet.bundle, UNSIGNED)?;
    let sealer = Sealer {
        fleet: fleet.bundle.fleet(),
        census,
        component: &release.component,
        boundary: &Select { rings: release.select.rings.clone(), ..Select::default() },
        readers,
        deployers: &deployers(&fleet.bundle, &release.select, &release.component),
        awaits_deployment: false,
    };

    let keeper = keeper(folder, old, &request.secrets_key, &fleet.context)?;
    let envelopes = plain::envelopes(old);
    for (name, value) in values {
        if let Value::Plain(text) = value {
            sealer.seal_plain(folder, name, text, envelopes.get(name), keeper.as_deref())?;
        }
    }
    Ok(())
}
