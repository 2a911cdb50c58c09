//! Decides when a service's hashed files are collected, renewed and dropped: see [`groundswell_proxy::kept`].
//!
//! The work is done beside the component's own, and no failure of it fails a release.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::audience::Select;
use groundswell_proxy::kept::{RENEW_EVERY, Root, Source, Store, collect};
use groundswell_release::definition::{Definition, OpenedBy, Protocol, Runs};
use groundswell_running::service::image::container_pid;
use groundswell_running::service::runner::Program;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::drivers::Site;
use crate::version::Version;

const RETRY_AFTER: Duration = Duration::from_secs(60);
/// How long a switch waits for a program that is slow to give its files.
const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct HashedFiles {
    round: Option<Round>,
    /// The version without a proxy for which the files were last dropped.
    dropped_for: Option<Digest>,
}

struct Round {
    version: Digest,
    /// Cancelled once the work is done.
    done: CancellationToken,
    /// It ends when the next round is due.
    task: AbortOnDropHandle<()>,
}

impl HashedFiles {
    /// Begins a round for the current version if one is due. `address` reaches one of its proxies.
    pub(super) fn keep(&mut self, site: &Site<'_>, version: &Version, address: SocketAddr) {
        if self.round.as_ref().is_some_and(|round| round.version == version.tree && !round.task.is_finished())
        {
            return;
        }
        let Some(work) = Work::of(site, version, address) else { return };
        let name = site.installed().name().to_owned();
        let done = CancellationToken::new();
        let working = done.clone().drop_guard();
        let task = tokio::spawn(async move {
            let mut pause = RENEW_EVERY;
            if let Err(error) = work.run().await {
                tracing::info!("Not all hashed files of {name} are kept for its next version: {error}.");
                pause = RETRY_AFTER;
            }
            drop(working);
            sleep(pause).await;
        });
        self.round = Some(Round { version: version.tree, done, task: AbortOnDropHandle::new(task) });
        self.dropped_for = None;
    }

    /// Waits a while for the round that is under way.
    pub(super) async fn wait(&self) {
        if let Some(round) = &self.round {
            let _ = timeout(WAIT_MAX, round.done.cancelled()).await;
        }
    }

    /// Gives the files of the version that is about to be replaced their day, also if the agent was off for long.
    pub(super) async fn before_switch(&self, old: &Version) {
        self.wait().await;
        let tree = old.tree;
        with_store(old, move |store| {
            store.renew(tree);
            Ok(())
        })
        .await;
    }

    pub(super) async fn drop_all(&mut self, version: &Version) {
        self.round = None;
        with_store(version, Store::clear).await;
    }

    /// Frees the space once a version without a proxy, such as a removal, has replaced those with one.
    pub(super) async fn drop_once(&mut self, version: &Version) {
        if self.dropped_for.replace(version.tree) != Some(version.tree) {
            self.drop_all(version).await;
        }
    }
}

/// Makes the folder, which a proxy opens when it starts.
pub(super) async fn create_folder(version: &Version) {
    if can_be_asked(&version.definition) {
        with_store(version, Store::create).await;
    }
}

async fn with_store(version: &Version, work: impl FnOnce(&Store) -> io::Result<()> + Send + 'static) {
    // A version without a folder has no store either.
    let Ok(store) = Store::beside(&version.base.slot) else { return };
    if let Ok(Err(error)) = spawn_blocking(move || work(&store)).await {
        tracing::warn!("The hashed files beside {} cannot be changed: {error}.", version.base.slot.display());
    }
}

/// With the PROXY protocol, the program would see that the agent is no stranger.
fn can_be_asked(definition: &Definition) -> bool {
    let first = definition.ports.iter().find(|port| port.opened_by == OpenedBy::Agent);
    let passing = first.and_then(|port| definition.proxied.get(&port.name));
    passing.is_some_and(|passing| passing.protocol != Protocol::Tcp && !passing.proxy_protocol)
}

/// Returns the names under which clients reach the service. Without `host`, they may send any, so also its probe's.
fn host_names(definition: &Definition) -> Vec<String> {
    if definition.has_host() {
        return definition.sites(&Select::default()).into_iter().map(|site| site.host.name).collect();
    }
    let headers = definition.own_probe().into_iter().flat_map(|probe| &probe.headers);
    headers.filter(|(name, _)| name.eq_ignore_ascii_case("host")).map(|(_, value)| value.clone()).collect()
}

/// What one round needs to know.
struct Work {
    store: Store,
    source: Source,
    /// The version that still runs beside this one.
    previous: Option<Digest>,
    /// What runs the container, if there is one, and its pid.
    container: Option<(Program, u32)>,
}

impl Work {
    fn of(site: &Site<'_>, version: &Version, address: SocketAddr) -> Option<Self> {
        let definition = &version.definition;
        let supervisor = site.supervisor();
        let program = &supervisor.current()?.program;
        // The supervisor may have fallen back to the version before.
        if program.slot != version.base.slot || !can_be_asked(definition) {
            return None;
        }
        let folder = match &definition.runs {
            Runs::Folder(served) => program.slot.join(served),
            _ => program.slot.clone(),
        };
        let [pids, _] = supervisor.pids();
        let pid = *pids.first()?;
        Some(Self {
            store: Store::beside(&program.slot).ok()?,
            source: Source {
                version: version.tree,
                root: Root::Folder(folder),
                address,
                hosts: host_names(definition),
            },
            previous: supervisor.previous().and_then(|_| site.installed().version_before(version.tree)),
            container: definition.container().map(|_| (program.clone(), pid)),
        })
    }

    async fn run(mut self) -> io::Result<()> {
        let store = self.store.clone();
        let version = self.source.version;
        let previous = self.previous;
        let tidy = move || {
            store.create()?;
            if let Some(previous) = previous {
                store.renew(previous);
            }
            let is_collected = store.renew(version);
            store.prune().map(|()| is_collected)
        };
        let is_collected = spawn_blocking(tidy).await??;
        if is_collected {
            return Ok(());
        }

        if let Some((program, pid)) = &self.container {
            self.source.root = Root::Container(container_pid(program, *pid).await.map_err(io::Error::other)?);
        }
        collect(&self.store, self.source).await
    }
}
