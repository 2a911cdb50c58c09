//! What this machine remembers of a component, in `services/NAME/component.json`. Only its task writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use groundswell_api::components::HistoryEntry;
use groundswell_api::upgrades::PackageUpdate;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_proxy::distribution::Distribution;
use groundswell_proxy::model::validating::Score;
use groundswell_release::definition::{Definition, Keep, keep_closed};
use groundswell_release::disk::write_atomic;
use groundswell_release::problem::Problem;
use groundswell_storage::failures::optional;
use serde::{Deserialize, Serialize};

use crate::unfit::Unfit;
use crate::warning::Warning;

const HISTORY_MAX: usize = 200;
/// How many of the latest entries of a full history stay, even if they are routine.
const RECENT_HISTORY: usize = 20;
/// How many versions are remembered after their slots are gone.
const GONE_VERSIONS_MAX: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComponentRecord {
    /// Versions that were switched to here, the latest last. Their slots may be gone.
    pub versions: Vec<VersionRecord>,
    /// The rule in effect for which old versions stay on disk.
    pub keep: Keep,
    /// What has happened to the component, the latest last.
    pub history: Vec<HistoryEntry>,
    /// The latest switch, finished or not. The state belongs to its target.
    pub switch: Option<SwitchRecord>,
    /// The snapshot whose restore has begun. That is repeated after a crash, before anything starts.
    /// During a replay it is the snapshot of what is replaced, so that a crash undoes the replay.
    pub restoring: Option<u64>,
    pub stopped: Option<StoppedBy>,
    /// The number of instances that `swell component scale` has set.
    pub instances: Option<u16>,
    /// The number of instances that `[scaling]` has chosen. An operator's number goes first.
    pub scaled_to: Option<u16>,
    pub healed: Option<Replacement>,
    /// What went wrong in the latest switch. It is shown until the next release, restart or restore.
    pub(crate) warning: Option<Warning>,
    /// What the latest start lacked to run beside the processes that it replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shortage: Option<String>,
    /// The environment that its files and output belong to. Agents before 0.5.0 have not recorded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) environment: Option<String>,
    /// When the files of a former environment were last put away. Earlier output is that environment's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) moved_unix_ms: Option<u64>,
    #[serde(flatten)]
    pub drivers: DriverRecords,
}

/// The part of the record that drivers write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriverRecords {
    /// An existing unit that ran before the first release. It runs again if that fails.
    pub unit_taken_over: Option<String>,
    /// A version that is on its way into the boot loader, or out of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot: Option<BootRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained: Option<Drained>,
    /// In a component of settings, the readers that are not to have the current version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<KeptSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) upgrade: Option<UpgradeRecord>,
}

impl DriverRecords {
    pub(crate) fn upgrade_phase(&self) -> UpgradePhase {
        match self.upgrade.as_ref().map(|upgrade| upgrade.step) {
            None | Some(UpgradeStep::Passed) => UpgradePhase::None,
            Some(UpgradeStep::OnTrial) => UpgradePhase::OnTrial,
            Some(_) => UpgradePhase::OutOfService,
        }
    }
}

/// An upgrade of the operating system, until its rollout has ended and the machine is healthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UpgradeRecord {
    pub(crate) tree: Digest,
    pub(crate) step: UpgradeStep,
    /// The kernel's boot id when the step began.
    pub(crate) boot_id: String,
    pub(crate) changes: Vec<PackageUpdate>,
    pub(crate) must_reboot: bool,
    pub(crate) drain_s: u32,
    /// How long the reboot may take, and then the start of the services.
    pub(crate) patience_s: u32,
    pub(crate) baseline: Baseline,
    pub(crate) failure: Option<String>,
    /// The processes that had broken a health rule by then. Without clients, they would soon pass for healthy.
    pub(crate) faulty: BTreeMap<ComponentName, BTreeSet<u32>>,
    /// How often it has had clients again since, to see whether those have recovered.
    #[serde(default)]
    pub(crate) retrials: usize,
}

/// What was well before an upgrade, and must be again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    pub(crate) services: BTreeSet<ComponentName>,
    /// Those of the services that an earlier upgrade has broken.
    pub(crate) broken: BTreeSet<ComponentName>,
    /// Those of the services that have no readiness probe, and have answered `GET /`.
    pub(crate) front_pages: BTreeSet<ComponentName>,
    pub(crate) units: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum UpgradeStep {
    Draining,
    Installing,
    Restarting,
    Rebooting,
    Starting,
    OnTrial,
    Passed,
    /// It has failed or was called off, and the machine returns to service once it is healthy.
    Recovering,
}

impl UpgradeStep {
    pub(crate) fn is_out_of_service(self) -> bool {
        !matches!(self, Self::OnTrial | Self::Passed)
    }
}

/// While the settings' version is `under`, this version of a reader has `settings` instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptSettings {
    pub reader: ComponentName,
    pub version: Digest,
    /// The reader's [`VersionRecord::trials`]. A version that is released again gets the settings of that day.
    pub trials: u32,
    pub settings: Digest,
    pub under: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootRecord {
    pub tree: Digest,
    pub step: BootStep,
    /// The kernel's boot id when the step began.
    pub boot_id: String,
    /// The services that were healthy before.
    pub services: Vec<ComponentName>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BootStep {
    Installing,
    /// This lasts from the reboot until the version is confirmed.
    Trying,
    /// The version is taken back. The reason is kept, since a machine without a network can tell it only afterwards.
    Leaving {
        why: Option<String>,
    },
}

/// The `drain` hook of `tree` has begun. Its `undrain` is due when the services are healthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drained {
    pub tree: Digest,
    pub services: Vec<ComponentName>,
}

/// A switch and how far it has come, so that the next agent can finish it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchRecord {
    pub from: Option<Digest>,
    pub to: Digest,
    /// Selects the hooks. Without a direction, none runs.
    pub direction: Option<Direction>,
    /// The snapshot to bring back.
    pub restore: Option<u64>,
    /// It undoes another switch, so a step that fails does not stop it.
    pub is_revert: bool,
    pub next: SwitchStep,
}

impl SwitchRecord {
    pub(crate) fn purpose(&self) -> Purpose {
        if self.is_revert { Purpose::Revert } else { Purpose::Attempt }
    }
}

/// Why a switch is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It tries a version, and ends at the first step that fails.
    Attempt,
    /// It undoes another switch, so a step that fails does not stop it.
    Revert,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    Forward,
    Back,
}

/// The steps of a switch, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchStep {
    BeforeRollback,
    Restore,
    Install,
    BeforeSwitch,
    Start,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoppedBy {
    Operator,
    Healing { why: String },
}

/// Healing runs another version than the one that the core has installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub failed: Digest,
    pub instead: Digest,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_drifted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    pub tree: Digest,
    pub version: String,
    pub bytes: u64,
    /// From the signed manifest. The copy in the slot is never read, since a program may have changed it.
    pub definition: Option<String>,
    /// Its rollout completed on the fleet.
    pub confirmed: bool,
    /// When it was last switched to or from.
    pub ran_unix_ms: u64,
    /// The snapshot of the state as this version left it.
    pub snapshot: Option<u64>,
    /// The machine's labels when its trial began. They choose overlays, so that no census changes settings without
    /// waves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Labels>,
    /// What a model's drift is measured against; empty while it learns its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Distribution>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validated: Option<Validated>,
    /// Name and definition of the release that had these files before, if its definition was another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub displaced: Option<(String, Option<String>)>,
    /// How many switches to it began as a trial; 0 if an agent before 0.3.0 installed it.
    #[serde(default)]
    pub trials: u32,
    /// Only limited keys are known to have released these files for this environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
    /// An open-ended release has had these files, so a key that has all environments has signed them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open_ended: bool,
    /// An agent after 0.5.0 has installed it. Closing the state directory of any other would restart its service.
    #[serde(default)]
    pub may_close_state_directory: bool,
}

/// How a model did in its latest validation, for a successor that cannot run beside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validated {
    /// The digest of the validation file.
    pub set: Digest,
    pub score: Score,
}

/// Parses a release's `component.toml`, if it has one.
pub(crate) fn parse_definition(text: Option<&str>) -> Result<Option<Definition>, Unfit> {
    text.map(Definition::parse).transpose().map_err(|mistakes| {
        let first_mistake = mistakes.first().map(ToString::to_string).unwrap_or_default();
        Unfit::Unreadable { first_mistake }
    })
}

impl VersionRecord {
    /// Returns a record that has yet to [`adopt`](Self::adopt) a release.
    fn new(tree: Digest, now_unix_ms: u64) -> Self {
        Self {
            tree,
            version: String::new(),
            bytes: 0,
            definition: None,
            confirmed: false,
            ran_unix_ms: now_unix_ms,
            snapshot: None,
            labels: None,
            baseline: None,
            validated: None,
            displaced: None,
            trials: 0,
            is_limited: false,
            is_open_ended: false,
            may_close_state_directory: false,
        }
    }

    /// Makes this the record of the release `name`. Several releases may have the same files, and so one record.
    pub(crate) fn adopt(&mut self, name: &str, manifest: Option<&Manifest>) {
        let old_name = std::mem::replace(&mut self.version, name.to_owned());
        if let Some(manifest) = manifest {
            self.bytes = manifest.bytes;
            self.replace_definition(old_name, manifest.definition.clone());
        } else if old_name != name {
            // Going back may come without the manifest, but the definition was kept when it was displaced.
            let displaced = self.displaced.take_if(|(displaced_name, _)| displaced_name == name);
            if let Some((_, definition)) = displaced {
                self.replace_definition(old_name, definition);
            }
        }
    }

    fn replace_definition(&mut self, old_name: String, definition: Option<String>) {
        if definition == self.definition {
            return;
        }
        let old_definition = std::mem::replace(&mut self.definition, definition);
        let is_new_record = old_name.is_empty();
        self.displaced = if is_new_record { None } else { Some((old_name, old_definition)) };
    }
}

impl ComponentRecord {
    fn path(data: &Path, component: &str) -> PathBuf {
        data.join("services").join(component).join("component.json")
    }

    pub(crate) fn write(&self, data: &Path, component: &str) -> Result<(), Problem> {
        let path = Self::path(data, component);
        let bytes = serde_json::to_vec(self).map_err(|error| Problem::writing(&path, &error.into()))?;
        write_atomic(&path, &bytes, 0o600)
    }

    pub fn version(&self, tree: Digest) -> Option<&VersionRecord> {
        self.versions.iter().find(|version| version.tree == tree)
    }

    /// Returns the environment that its files and output belong to, or `None` if it has never had a version.
    pub(crate) fn environment(&self) -> Option<&str> {
        let of_latest_trial = || Some(self.versions.last()?.labels.as_ref()?.ring.as_str());
        self.environment.as_deref().or_else(of_latest_trial)
    }

    pub(crate) fn version_mut(&mut self, tree: Digest) -> Option<&mut VersionRecord> {
        self.versions.iter_mut().find(|version| version.tree == tree)
    }

    /// Moves the version to the end, or adds it there. Forgets the oldest of those that are not `on_disk`.
    pub(crate) fn make_latest(
        &mut self,
        tree: Digest,
        now_unix_ms: u64,
        on_disk: impl Fn(&Digest) -> bool,
    ) -> &mut VersionRecord {
        let latest = match self.versions.iter().position(|version| version.tree == tree) {
            Some(index) => self.versions.remove(index),
            None => VersionRecord::new(tree, now_unix_ms),
        };
        self.forget_oldest_gone_versions(on_disk);

        let last = self.versions.len();
        self.versions.push(latest);
        &mut self.versions[last]
    }

    fn forget_oldest_gone_versions(&mut self, on_disk: impl Fn(&Digest) -> bool) {
        let gone = self.versions.iter().filter(|version| !on_disk(&version.tree)).count();
        let surplus = gone.saturating_sub(GONE_VERSIONS_MAX);
        for _ in 0..surplus {
            if let Some(oldest) = self.versions.iter().position(|version| !on_disk(&version.tree)) {
                self.versions.remove(oldest);
            }
        }
    }

    pub(crate) fn add_to_history(&mut self, unix_ms: u64, step: ServiceStep, what: String) {
        self.history.push(HistoryEntry { unix_ms, step, what });
        if self.history.len() > HISTORY_MAX {
            // A crash loop or a changing load must not push everything else out.
            let routine = self.history[..HISTORY_MAX - RECENT_HISTORY].iter().position(|entry| {
                matches!(entry.step, ServiceStep::HealRestart | ServiceStep::Scale | ServiceStep::Maintenance)
            });
            self.history.remove(routine.unwrap_or(0));
        }
    }

    /// Returns the definition that came with a version.
    pub fn released(&self, tree: Digest) -> Option<Definition> {
        parse_definition(self.version(tree)?.definition.as_deref()).ok()?
    }

    /// Returns the text of a version's definition. One that stands in for a failed version opens none of that one's ports.
    pub(crate) fn definition_to_run(&self, tree: Digest) -> Option<String> {
        let text = self.version(tree)?.definition.as_deref()?;
        let failed = match self.healed {
            Some(healed) if healed.instead == tree => self.released(healed.failed),
            _ => None,
        };
        Some(keep_closed(text, failed.as_slice()))
    }

    pub(crate) fn trials_of(&self, tree: Digest) -> u32 {
        self.version(tree).map_or(0, |version| version.trials)
    }

    /// Returns the version that runs when the core asks for `tree`.
    pub(crate) fn replacement_for(&self, tree: Digest) -> Digest {
        match self.healed {
            Some(healed) if healed.failed == tree => healed.instead,
            _ => tree,
        }
    }

    /// Returns the snapshots that an unfinished restore or the next rollback needs.
    pub(crate) fn needed_snapshots(&self) -> Vec<u64> {
        let mut needed = Vec::from_iter(self.restoring);
        needed.extend(
            self.switch.filter(|switch| switch.next <= SwitchStep::Restore).and_then(|switch| switch.restore),
        );
        let from = self.switch.and_then(|switch| switch.from);
        needed.extend(from.and_then(|tree| self.version(tree)?.snapshot));
        needed
    }

    /// Returns the versions whose boot hooks are still due, and the settings that a reader keeps.
    pub fn still_needed(&self) -> impl Iterator<Item = Digest> {
        let booting = self.drivers.boot.iter().map(|boot| boot.tree);
        let drained = self.drivers.drained.iter().map(|drained| drained.tree);
        let kept = self.drivers.kept.iter().map(|kept| kept.settings);
        booting.chain(drained).chain(kept)
    }

    pub(crate) fn bytes_of(&self, tree: Digest) -> u64 {
        self.version(tree).map_or(0, |found| found.bytes)
    }

    pub fn version_name(&self, tree: Digest) -> String {
        self.version(tree).map_or_else(|| tree.short(), |found| found.version.clone())
    }

    /// Reads a component's record, which is empty if there is no file.
    pub fn read(data: &Path, component: &str) -> io::Result<Self> {
        let Some(bytes) = optional(std::fs::read(Self::path(data, component)))? else {
            return Ok(Self::default());
        };
        Ok(serde_json::from_slice(&bytes)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drivers_records_are_stored_beside_the_other_fields() {
        let tree = Digest([7; 32]);
        let stored = serde_json::json!({
            "unit_taken_over": "nginx.service",
            "boot": { "tree": tree, "step": { "leaving": { "why": null } }, "boot_id": "a", "services": ["web"] },
            "drained": { "tree": tree, "services": [] },
            "kept": [{ "reader": "web", "version": tree, "trials": 1, "settings": tree, "under": tree }],
        });
        let record: ComponentRecord = serde_json::from_str(&stored.to_string()).unwrap();
        let written = serde_json::to_value(&record).unwrap();
        assert!(stored.as_object().unwrap().iter().all(|(key, value)| written[key] == *value), "{written}");
        assert_eq!(serde_json::from_str::<ComponentRecord>("{}").unwrap(), ComponentRecord::default());
    }
}
