//! Writes a rollback's unsigned releases, and checks them against the fleet.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::keys::AnySigner;
use groundswell_release::losses::Loss;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::{ReleaseSet, combine};
use groundswell_release::review::{Review, review};
use groundswell_release::rollback::PastRelease;

use super::choice::{Basis, Choice};
use super::processes::draft_ending;
use super::variables;
use crate::catalog::Agent;
use crate::catalog::predecessors::Predecessors;
use crate::publishing::{Origin, Publication, Terms};
use crate::release::scratch::Scratch;
use crate::secrets_key::SecretsKey;

pub(super) struct Draft {
    pub(super) publication: Publication,
    /// Each release has one, in their order.
    pub(super) reviews: Vec<Review>,
    /// These came up while it was written.
    pub(super) warnings: Vec<String>,
    pub(super) basis: Basis,
    pub(super) keys: Vec<AnySigner>,
    /// If it is new, it is saved once the releases are signed.
    pub(super) secrets_key: SecretsKey,
    _scratch: Scratch,
}

impl Draft {
    pub(super) fn write(choice: &Choice<'_>, keys: Vec<AnySigner>) -> Result<Self, Problem> {
        let fleet = choice.fleet;
        let scratch = Scratch::temporary()?;
        let mut warnings = Vec::new();
        let secrets_key = choice.request.secrets_key.deferred();
        let set = write_set(choice, &secrets_key, scratch.path(), &mut warnings)?;
        let reviews = set.releases().iter().map(|release| review(release, &fleet.bundle, fleet.now));
        let reviews = reviews.collect::<Result<_, _>>()?;

        let what = format!("the rollback to {} was not published", set.name());
        let terms = Terms { origin: Origin::Repeated, force: choice.request.force, what };
        let publication = Publication::check(set, terms, &fleet.bundle, &fleet.status, &fleet.context)?;
        Ok(Self {
            publication,
            reviews,
            warnings,
            basis: choice.basis(),
            keys,
            secrets_key,
            _scratch: scratch,
        })
    }
}

/// Writes the releases into `scratch`, as a bundle if there are several.
fn write_set(
    choice: &Choice<'_>,
    secrets_key: &SecretsKey,
    scratch: &Path,
    warnings: &mut Vec<String>,
) -> Result<ReleaseSet, Problem> {
    let Choice { fleet, named, steps, processes, .. } = choice;
    let daemon = fleet.context.daemon()?;
    let agent = Agent { daemon: &daemon, node: &fleet.status.node };
    let mut releases = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let folder = scratch.join(index.to_string());
        // It may come to hold decrypted settings.
        DirBuilder::new().mode(0o700).create(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        let plain = step.draft(steps.len() + processes.ending.len(), &folder, warnings)?;

        let manifest = plain.manifest();
        let present = Predecessors::at(agent, &manifest.component, &manifest.select, &fleet.bundle);
        if let Some(loss) = worst_loss(&present.in_force, manifest) {
            warnings.push(loss.effect().to_owned());
        }
        releases.push(variables::revise(plain, step, &present, agent, &folder, warnings)?);
    }

    for process in &processes.ending {
        releases.push(draft_ending(process, named, secrets_key, &daemon, scratch)?);
    }
    // A process that was renamed ends before it returns under its old name.
    releases.sort_by_key(|release| processes.returning.contains(&release.manifest().component));

    if releases.len() == 1 {
        return Ok(releases.remove(0).into());
    }
    Ok(combine(&releases, &[], &scratch.join("bundle"))?.bundle)
}

fn worst_loss(present: &[PastRelease], target: &Manifest) -> Option<Loss> {
    let after = target.definition.as_deref();
    present.iter().filter_map(|release| Loss::between(release.manifest.definition.as_deref(), after)).min()
}
