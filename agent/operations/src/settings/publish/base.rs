//! Keeps track of the release that a folder of settings is based on, so that publishing it undoes nobody's change.

use std::path::Path;

use groundswell_application::Fleet;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::{read_bounded, write_json};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::ReissueNote;
use groundswell_settings::formats::decode;
use serde::{Deserialize, Serialize};

use super::UNPUBLISHED;
use crate::catalog::{known_releases, rollouts_of, tracked_rollout};

const RECORD_MAX: usize = 4_096;

/// The folder's note of the release that it was last published as.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Published {
    pub component: ComponentName,
    pub version: String,
    pub(super) order: ReleaseOrder,
    pub rollout: RolloutId,
    /// This is `None` in the notes of older programs.
    #[serde(default)]
    pub(super) encrypted: Option<bool>,
    #[serde(default, skip_serializing_if = "Select::is_everybody")]
    pub select: Select,
    /// All machines of its environments were asked for, so they may all read its secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) everywhere: bool,
}

impl Published {
    pub fn of(release: &ReleaseDirectory, encrypted: bool) -> Self {
        let Manifest { component, version, order, select, .. } = Manifest::clone(release.manifest());
        Self {
            component,
            version,
            order,
            rollout: release.rollout(),
            encrypted: Some(encrypted),
            select,
            everywhere: false,
        }
    }

    pub fn read(path: &Path) -> Result<Option<Self>, Problem> {
        if !path.exists() {
            return Ok(None);
        }
        if let Ok(text) = decode(&read_bounded(path, RECORD_MAX)?)
            && let Ok(note) = serde_json::from_str::<Self>(&text)
        {
            return Ok(Some(note));
        }
        let what = format!("cannot read {}", path.display());
        let why = "it is damaged, or has merge conflict markers";
        Err(Problem::bad_input(what, why, "keep the side with the higher sequence"))
    }

    /// Whether this is the noted release, signed again for other environments.
    fn is_reissued_as(&self, manifest: &Manifest) -> bool {
        manifest.version == self.version
            && ReissueNote::of(manifest).is_some_and(|note| note.sequence == self.order.sequence)
    }

    /// Returns the noted audience, or the one that has taken its place when an environment was renamed.
    pub(super) fn audience_now(&self, node: &Status, model: &Fleet) -> Select {
        let done = rollouts_of(node, &self.component).filter(|rollout| rollout.ending == Some(Ending::Done));
        let mut manifests =
            done.rev().filter_map(|rollout| manifest_of(model, &self.component, rollout.rollout));
        let reissue = manifests.find(|manifest| self.is_reissued_as(manifest));
        reissue.map_or_else(|| self.select.clone(), |manifest| manifest.select.clone())
    }

    pub fn write(&self, path: &Path) -> Result<(), Problem> {
        write_json(path, self, 0o644)
    }
}

/// Returns the component's newest release for machines of this audience that was not stopped.
pub(super) fn newest_release(
    node: &Status,
    component: &ComponentName,
    audience: &Select,
) -> Option<(ReleaseOrder, RolloutId)> {
    let counts = |id: &RolloutId| match tracked_rollout(node, *id) {
        Some(rollout) => rollout.stopped_why.is_none() && rollout.select.overlaps(audience),
        // The agent does not say whom a retired one was for.
        None => {
            audience.is_everybody()
                && !node.ended.iter().any(|ended| ended.rollout == *id && ended.ending == Ending::Stopped)
        }
    };
    known_releases(node, component).filter(|(_, id)| counts(id)).max()
}

pub(super) fn manifest_of<'a>(
    model: &'a Fleet,
    component: &ComponentName,
    rollout: RolloutId,
) -> Option<&'a Manifest> {
    let release = model.releases(component).iter().find(|release| release.rollout == rollout)?;
    Some(&release.manifest)
}

/// Refuses a folder that is not based on the fleet's newest release, since it would silently undo somebody's change.
/// `override_option` is the option with which the running command goes on all the same.
pub(crate) fn check_base(
    base: Option<&Published>,
    node: &Status,
    model: &Fleet,
    component: &ComponentName,
    audience: &Select,
    override_option: &str,
) -> Result<(), Problem> {
    let Some((order, rollout)) = newest_release(node, component, audience) else { return Ok(()) };
    if base.is_some_and(|base| base.rollout == rollout || base.order > order) {
        return Ok(());
    }
    let manifest = manifest_of(model, component, rollout);
    if base.zip(manifest).is_some_and(|(base, manifest)| base.is_reissued_as(manifest)) {
        return Ok(());
    }

    let name = match tracked_rollout(node, rollout) {
        Some(newest) => newest.version.clone(),
        None => format!("sequence {}", order.sequence),
    };
    let state = match base {
        Some(base) => format!("was last published as {}", base.version),
        None => "was never published".to_owned(),
    };
    if manifest.is_some_and(|manifest| manifest.rolls_back) {
        let why = format!("the fleet was rolled back to {component} {name}, and this directory {state}");
        let todo =
            format!("take out what `swell config diff` shows and is not meant, and add {override_option}");
        return Err(Problem::refused(UNPUBLISHED, why, todo));
    }
    let why = format!(
        "the fleet has {component} {name}, and this directory {state}: it would undo what others changed"
    );
    let todo = format!(
        "get their change, with its `.published`; or look at `swell config diff`, and add {override_option}"
    );
    Err(Problem::refused(UNPUBLISHED, why, todo))
}
