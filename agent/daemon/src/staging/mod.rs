//! Gets a release's files onto this machine, and builds its tree in a spare slot.
//!
//! The core asks in two steps. `Effect::Fetch` starts a job of the [`Fetcher`], which runs inside the event loop.
//! `Effect::Stage` then starts a [`Stager`] in the background.
//!
//! | module | job |
//! |---|---|
//! | `content` | where files are: the blob store, the slots, and peers |
//! | `fetcher`, `job`, `wanted` | all fetch jobs, the rounds of one, and the blobs that it still lacks |
//! | `packs` | lets chunks travel compressed |
//! | `stager`, `build` | the task that stages one tree, and its work on the disk |
//! | `choice` | whether a delta or chunks yield the version sooner |
//! | `error` | why a fetch or a build has failed |

mod build;
mod choice;
mod content;
mod error;
mod fetcher;
mod job;
mod packs;
mod stager;
mod wanted;

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use groundswell_api::messages::FetchChoiceView;
use groundswell_components::admission::{check_selinux, load_image};
use groundswell_components::status::Statuses;
use groundswell_components::unfit::Unfit;
use groundswell_components::upgrades;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Recipe, Work};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::slots::FileAccess;
use tokio::sync::mpsc;

pub(crate) use self::choice::was_built;
pub(crate) use self::content::Content;
pub(crate) use self::error::StagingError;
pub(crate) use self::fetcher::{FetchResult, Fetcher, Surroundings};
pub(crate) use self::job::FetchOrder;
pub(crate) use self::packs::Packs;
pub(crate) use self::stager::Stager;
use crate::mailbox::{Mailbox, Responder, respond};
use crate::peers::Peers;
use crate::uplink::UplinkLimits;

/// How many results of builds may wait for the event loop.
const RESULTS_MAX: usize = 256;

pub(crate) struct Staging {
    pub(crate) content: Content,
    pub(crate) fetcher: Fetcher,
    /// The builds and repairs that were started. Each task holds its own work until it has finished.
    builds: Vec<Weak<Work>>,
    data: PathBuf,
    results: mpsc::Sender<Staged>,
}

/// A tree to build.
pub(crate) struct StageJob {
    pub(crate) work: Work,
    pub(crate) access: FileAccess,
    pub(crate) lane: Lane,
    /// Whom to ask if the build needs more files.
    pub(crate) holders: Vec<NodeId>,
    /// The release's manifest, if its image is to be loaded, or its packages downloaded.
    pub(crate) manifest: Option<Manifest>,
    pub(crate) own: NodeId,
    pub(crate) statuses: Statuses,
}

/// The result of a [`StageJob`].
pub(crate) struct Staged {
    pub(crate) rollout: RolloutId,
    pub(crate) outcome: Result<Built, StagingError>,
}

pub(crate) enum Built {
    Ready,
    /// It is an upgrade that has nothing to do on this machine.
    Unneeded,
}

impl Staging {
    pub(crate) fn new(
        content: Content,
        data: PathBuf,
        peers: Peers,
        mailbox: Mailbox,
    ) -> (Self, mpsc::Receiver<Staged>) {
        let (results, receiver) = mpsc::channel(RESULTS_MAX);
        let fetcher = Fetcher::new(content.clone(), Packs::new(content.clone(), peers, mailbox));
        (Self { content, fetcher, builds: Vec::new(), data, results }, receiver)
    }

    /// Builds a tree in the background, and reports the result.
    pub(crate) fn stage(&mut self, job: StageJob, uplink: &UplinkLimits) {
        let StageJob { work, access, lane, holders, manifest, own, statuses } = job;
        let work = self.track(work);
        let stager = Stager::new(self.content.clone(), lane, holders).with_access(access);
        let bandwidth = self.fetcher.bandwidth.speed(uplink.caps(), &uplink.schedule);
        let choices = self.fetcher.choices.clone();
        let data = self.data.clone();
        self.spawn(work.rollout, async move {
            stager.stage(&work, bandwidth, &choices).await?;
            if let Some(manifest) = manifest
                && let Some(slot) = stager.slot_path(&work)
            {
                let refused = |unfit: Unfit| DriverError::Refused(unfit.to_string());
                check_selinux(&manifest, &data).await.map_err(refused)?;
                load_image(&manifest, &slot, &data).await.map_err(refused)?;
                if manifest.is_upgrade() {
                    let is_needed = upgrades::stage(&manifest, own, &statuses).await;
                    if !is_needed.map_err(|error| DriverError::Refused(error.to_string()))? {
                        return Ok(Built::Unneeded);
                    }
                }
            }
            Ok(Built::Ready)
        });
    }

    /// Reports a tree that may not be built, in the same way as a build that has failed.
    pub(crate) fn refuse(&self, rollout: RolloutId, why: DriverError) {
        self.spawn(rollout, async { Err(why.into()) });
    }

    fn spawn(
        &self,
        rollout: RolloutId,
        build: impl Future<Output = Result<Built, StagingError>> + Send + 'static,
    ) {
        let results = self.results.clone();
        tokio::spawn(async move {
            let outcome = build.await;
            if let Err(error) = &outcome {
                tracing::warn!(rollout = rollout.0.short(), "The tree was not built: {}.", error.words());
            }
            // The loop has ended if this fails.
            let _ = results.send(Staged { rollout, outcome }).await;
        });
    }

    /// Rebuilds a slot's altered files from other slots, the store and `holders`.
    pub(crate) fn repair(
        &mut self,
        component: ComponentName,
        tree: Digest,
        holders: Vec<NodeId>,
        done: Responder<Result<(), DriverError>>,
    ) {
        // A service is down for lack of these files.
        let stager = Stager::new(self.content.clone(), Lane::High, holders);
        // The slot has its index, so neither a rollout nor sizes are needed.
        let work = self.track(Work {
            rollout: RolloutId(tree),
            component,
            tree,
            index_bytes: 0,
            bytes: 0,
            recipe: Recipe::Present,
        });
        tokio::spawn(async move {
            let outcome = stager.restore(Work::clone(&work)).await;
            respond(done, outcome.map_err(DriverError::from));
        });
    }

    /// Counts the work as in progress for as long as the result lives.
    fn track(&mut self, work: Work) -> Arc<Work> {
        let work = Arc::new(work);
        self.builds.retain(|earlier| earlier.strong_count() > 0);
        self.builds.push(Arc::downgrade(&work));
        work
    }

    /// Returns what is being fetched, built or repaired.
    pub(crate) fn in_progress(&self) -> Vec<Work> {
        let builds = self.builds.iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone);
        builds.chain(self.fetcher.works().cloned()).collect()
    }

    /// Returns whether any blob is on its way here, for a fetch job or for a build.
    pub(crate) fn is_downloading(&self) -> bool {
        !self.fetcher.is_idle() || !self.content.transfer.progress().is_empty()
    }

    /// Returns how the latest version of each component was built.
    pub(crate) fn choices(&self) -> Vec<FetchChoiceView> {
        self.fetcher.choices.views()
    }
}
