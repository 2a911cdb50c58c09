//! What an always-on member does for devices: it remembers when it saw them, and keeps the files that they will come
//! for, whether or not it runs those itself.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::device::message::{Message, Sighting};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Work;
use groundswell_protocol::recording::{Effect, Effects};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_protocol::wire::frame::Frame;
use groundswell_release::disk::{read_bounded, read_json, write_atomic, write_json};
use groundswell_units::clock::unix_seconds;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::peers::Peers;
use crate::staging::{Content, Stager};

const DONE_FILE: &str = "stock.json";
const SIGHTINGS_FILE: &str = "sightings";
const SIGHTINGS_BYTES_MAX: usize = 256 << 20;
/// How many earlier versions stay. A rollback has no files of its own, and a device may never have had that version.
const EARLIER_KEPT: usize = 2;
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The trees of one release: one for each platform that it is built for.
type ReleaseTrees = Vec<Digest>;

pub(crate) struct Hub {
    data: PathBuf,
    /// Each component's done releases, the newest last.
    done: BTreeMap<ComponentName, Vec<ReleaseTrees>>,
    /// The releases that devices may want now.
    current: BTreeMap<RolloutId, Prefetch>,
}

struct Prefetch {
    trees: ReleaseTrees,
    _task: AbortOnDropHandle<()>,
}

impl Hub {
    pub(crate) fn open(data: &Path) -> Self {
        let done = read_json(&data.join(DONE_FILE)).unwrap_or(None).unwrap_or_default();
        Self { data: data.to_owned(), done, current: BTreeMap::new() }
    }

    /// Returns the trees whose files a clean-up must keep.
    pub(crate) fn trees(&self) -> Vec<Digest> {
        let done = self.done.values().flatten();
        let current = self.current.values().map(|prefetch| &prefetch.trees);
        done.chain(current).flatten().copied().collect()
    }

    /// Fetches the files of those `releases` that are new, and lets go of releases that are no longer among them.
    /// It asks its links, and a release's further `sources`.
    ///
    /// A release waits while this machine is `staging` it. That brings the same bytes as a delta, packs or whole files.
    pub(crate) fn prefetch(
        &mut self,
        releases: &[(RolloutId, &Manifest)],
        staging: &[Work],
        sources: impl Fn(RolloutId) -> Vec<NodeId>,
        content: &Content,
        peers: &Peers,
    ) {
        self.current.retain(|rollout, _| releases.iter().any(|(wanted, _)| wanted == rollout));
        for &(rollout, manifest) in releases {
            if staging.iter().any(|work| work.rollout == rollout) {
                continue;
            }
            self.current.entry(rollout).or_insert_with(|| {
                let task = tokio::spawn(fetch_until_complete(
                    manifest.clone(),
                    sources(rollout),
                    content.clone(),
                    peers.clone(),
                ));
                Prefetch { trees: manifest.trees().collect(), _task: AbortOnDropHandle::new(task) }
            });
        }
    }

    /// Remembers those `releases` that are done, so that their files stay for a while after the core has forgotten
    /// them.
    pub(crate) fn remember_done(
        &mut self,
        releases: &[(RolloutId, &Manifest)],
        is_done: impl Fn(RolloutId) -> bool,
    ) {
        let before = self.done.clone();
        let audiences = |component: &ComponentName| {
            releases.iter().filter(|(_, manifest)| manifest.component == *component).count()
        };
        self.done.retain(|component, _| audiences(component) > 0);

        for (_, manifest) in releases.iter().filter(|(rollout, _)| is_done(*rollout)) {
            let trees: ReleaseTrees = manifest.trees().collect();
            let done = self.done.entry(manifest.component.clone()).or_default();
            if !done.contains(&trees) {
                done.push(trees);
            }
            let kept = audiences(&manifest.component) + EARLIER_KEPT;
            done.drain(..done.len().saturating_sub(kept));
        }

        if self.done != before
            && let Err(problem) = write_json(&self.data.join(DONE_FILE), &self.done, 0o600)
        {
            tracing::warn!(
                "The list of the versions that are kept for devices was not saved: {}.",
                problem.why
            );
        }
    }

    /// Reads when devices were last seen, and adds the time in which no agent ran.
    pub(crate) fn saved_sightings(&self) -> Option<Vec<Sighting>> {
        let bytes = read_bounded(&self.data.join(SIGHTINGS_FILE), SIGHTINGS_BYTES_MAX).ok()?;
        let (saved_at, mut sightings) = codec::decode::<(u64, Vec<Sighting>)>(&bytes).ok()?;
        let downtime_s = u32::try_from(unix_seconds().saturating_sub(saved_at)).unwrap_or(u32::MAX);
        for sighting in &mut sightings {
            sighting.ago_s = sighting.ago_s.saturating_add(downtime_s);
        }
        Some(sightings)
    }

    /// Saves when devices were last seen. This is done only at the end, to spare the flash: after a crash the other
    /// hubs know.
    pub(crate) fn save_sightings(&self, sightings: Vec<Sighting>) {
        if sightings.is_empty() {
            return;
        }
        let bytes = codec::encode(&(unix_seconds(), sightings));
        if let Err(problem) = write_atomic(&self.data.join(SIGHTINGS_FILE), &bytes, 0o600) {
            tracing::warn!("When the devices were last seen was not saved: {}.", problem.why);
        }
    }
}

async fn fetch_until_complete(manifest: Manifest, sources: Vec<NodeId>, content: Content, peers: Peers) {
    loop {
        let mut holders = peers.linked();
        holders.retain(|node| !sources.contains(node));
        holders.extend(sources.iter().filter(|node| peers.is_member(node)));
        let stager = Stager::new(content.clone(), manifest.plan.lane, holders);
        let Err(error) = stager.fetch_all(&manifest).await else {
            // Nobody may have them any more, and devices can do without.
            let _ = stager.fetch_earlier_deltas(&manifest).await;
            return;
        };
        tracing::warn!(
            component = %manifest.component,
            version = manifest.version,
            "Its files are not all here for other machines: {}.",
            error.words()
        );
        sleep(RETRY_AFTER).await;
    }
}

/// Takes the core's answer to a check-in out of its effects. It goes back on the check-in's connection, and not over
/// a link.
pub(crate) fn take_check_in_answer(effects: &mut Effects, device: NodeId) -> Option<Vec<u8>> {
    let is_answer = |effect: &Effect| match effect {
        Effect::Send { to, frame } if *to == device => {
            matches!(Frame::decode(frame), Ok(Frame::Device(Message::Answer(_))))
        }
        _ => false,
    };
    let index = effects.list.iter().position(is_answer)?;
    let Effect::Send { frame, .. } = effects.list.remove(index) else { return None };
    Some(frame)
}

#[cfg(test)]
mod tests {

    use groundswell_protocol::facts::{Fact, Statement};
    use groundswell_release::testing::{released, small_fleet};

    use super::*;

    #[test]
    fn the_last_three_done_versions_are_kept_across_restarts_while_devices_have_the_component() {
        let (keys, bundle) = small_fleet();
        let (_, signed) = released(&bundle, "web", &keys.release);
        let Ok((_, Statement::Manifest(first))) = Fact::read_body(&signed.body, None) else {
            panic!("no manifest")
        };
        let data = tempfile::tempdir().unwrap();
        let tree = |version| Digest([version; 32]);

        for version in 1..=5 {
            let manifest = Manifest { tree: tree(version), ..Manifest::clone(&first) };
            Hub::open(data.path()).remember_done(&[(RolloutId(tree(version)), &manifest)], |_| version < 5);
        }
        let mut hub = Hub::open(data.path());
        assert_eq!(hub.trees(), [2, 3, 4].map(tree));
        hub.remember_done(&[], |_| true);
        assert_eq!(hub.trees(), []);
    }
}
