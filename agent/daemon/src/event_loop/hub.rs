//! What an always-on member does for devices: it answers their check-ins, remembers when it saw them, and keeps the
//! files that they will come for, whether or not it runs those itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_network::link::CheckIn;
use groundswell_protocol::device::message::{Message, Sighting};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::{Input, Via};
use groundswell_protocol::recording::Effect;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_protocol::wire::frame::Frame;
use groundswell_release::disk::{read_bounded, read_json, write_atomic, write_json};
use groundswell_units::clock::unix_seconds;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::Agent;
use super::retention::RetentionPlan;

const SIGHTINGS_FILE: &str = "sightings";
const SIGHTINGS_BYTES_MAX: usize = 256 << 20;
/// A rollback has no files of its own, and a device may never have had that version.
const EARLIER_KEPT: usize = 2;
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The files that this hub keeps for devices.
pub(super) struct Stock {
    path: PathBuf,
    /// The trees of each component's done releases, the newest last.
    done: BTreeMap<ComponentName, Vec<Vec<Digest>>>,
    wanted: BTreeMap<RolloutId, Wanted>,
}

struct Wanted {
    trees: Vec<Digest>,
    _fetch: AbortOnDropHandle<()>,
}

impl Stock {
    pub(super) fn open(data: &Path) -> Self {
        let path = data.join("stock.json");
        Self { done: read_json(&path).ok().flatten().unwrap_or_default(), path, wanted: BTreeMap::new() }
    }

    /// Adds its trees to what a clean-up keeps.
    pub(super) fn protect(
        &self,
        plan: &mut RetentionPlan,
        named: &mut BTreeSet<Digest>,
        scarce: &mut BTreeSet<Digest>,
    ) {
        for tree in self.done.values().flatten().chain(self.wanted.values().map(|one| &one.trees)).flatten() {
            plan.obsolete_trees.remove(tree);
            plan.obsolete_blobs.remove(tree);
            named.insert(*tree);
            scarce.insert(*tree);
        }
    }
}

impl Agent {
    pub(super) fn answer_check_in(&mut self, CheckIn { device, frame, answer }: CheckIn) {
        let mut effects = self.handle(Input::Received { from: device, via: Via::Direct, frame: &frame });
        let is_answer = |effect: &Effect| matches!(effect, Effect::Send { to, frame } if *to == device && matches!(Frame::decode(frame), Ok(Frame::Device(Message::Answer(_)))));
        if let Some(Effect::Send { frame, .. }) =
            effects.list.iter().position(is_answer).map(|at| effects.list.remove(at))
        {
            // The device may have gone.
            let _ = answer.send(frame);
        }
        let ended = self.perform(effects);
        self.report_fetches(ended);
    }

    pub(super) fn restore_sightings(&mut self) {
        let saved = read_bounded(&self.config.data.join(SIGHTINGS_FILE), SIGHTINGS_BYTES_MAX).ok();
        if let Some((at, mut all)) =
            saved.and_then(|bytes| codec::decode::<(u64, Vec<Sighting>)>(&bytes).ok())
        {
            let since = u32::try_from(unix_seconds().saturating_sub(at)).unwrap_or(u32::MAX);
            all.iter_mut().for_each(|one| one.ago_s = one.ago_s.saturating_add(since));
            self.feed(Input::Sightings(all));
        }
    }

    /// Only at the end, to spare the flash. After a crash the other hubs know.
    pub(super) fn save_sightings(&self) {
        let all = self.node.sightings(self.clock.now());
        if !all.is_empty()
            && let Err(problem) = write_atomic(
                &self.config.data.join(SIGHTINGS_FILE),
                &codec::encode(&(unix_seconds(), all)),
                0o600,
            )
        {
            tracing::warn!("When the devices were last seen was not saved: {}.", problem.why);
        }
    }

    /// Fetches the files of new releases for devices, and lets go of those that no device can want any more.
    pub(super) fn update_stock(&mut self) {
        let is_hub = self.node.hubs().contains(&self.link.own_node()) && !self.is_drill;
        let releases = if is_hub { self.node.releases_for_devices() } else { Vec::new() };
        let before = self.stock.done.clone();
        self.stock.wanted.retain(|id, _| releases.iter().any(|(wanted, _)| wanted == id));
        self.stock.done.retain(|name, _| releases.iter().any(|(_, manifest)| manifest.component == *name));
        for (id, manifest) in &releases {
            let trees: Vec<Digest> = manifest.trees().collect();
            if self.node.is_done(*id) {
                let audiences =
                    releases.iter().filter(|(_, other)| other.component == manifest.component).count();
                let done = self.stock.done.entry(manifest.component.clone()).or_default();
                done.extend((!done.contains(&trees)).then(|| trees.clone()));
                done.drain(..done.len().saturating_sub(audiences + EARLIER_KEPT));
            }
            if !self.stock.wanted.contains_key(id) {
                let stager = self.stager(manifest.plan.lane);
                let link = self.link.clone();
                let manifest = (*manifest).clone();
                let fetch = tokio::spawn(async move {
                    while let Err(error) = stager.with_holders(link.connected()).fetch_all(&manifest).await {
                        tracing::warn!(component = %manifest.component, version = manifest.version, "Its files are not all here for devices: {}.", error.words());
                        sleep(RETRY_AFTER).await;
                    }
                });
                self.stock.wanted.insert(*id, Wanted { trees, _fetch: AbortOnDropHandle::new(fetch) });
            }
        }
        if self.stock.done != before
            && let Err(problem) = write_json(&self.stock.path, &self.stock.done, 0o600)
        {
            tracing::warn!(
                "The list of the versions that are kept for devices was not saved: {}.",
                problem.why
            );
        }
    }
}
