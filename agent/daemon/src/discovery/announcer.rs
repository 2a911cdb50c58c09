//! Tells those who watch what this machine serves.

use std::io;
use std::time::Duration;

use futures::future::select_all;
use groundswell_api::calls::{Request as _, request};
use groundswell_api::discovery::{NamedPort, Served, ServedComponent};
use groundswell_components::listing::{Listing, WITHDRAWAL_TIME};
use groundswell_components::status::{ComponentStatus, Statuses};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::trust::names::ComponentName;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::addresses::direct_ips;
use crate::peers::{Peers, write_message};

/// Services that have outlived the last agent are listed once their probes have run again.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// The longest pause between two messages. Only the loss of a machine that serves something must be noticed soon.
pub(super) fn period(served: &Served) -> Duration {
    Duration::from_secs(if served.components.is_empty() { 20 } else { 2 })
}

#[derive(Clone)]
pub(super) struct Announcer {
    statuses: Statuses,
    environment: watch::Receiver<Option<String>>,
    peers: Peers,
    started_at: Instant,
    /// The agent ends, and its services with it.
    leaving: CancellationToken,
}

impl Announcer {
    pub(super) fn new(
        statuses: Statuses,
        environment: watch::Receiver<Option<String>>,
        peers: Peers,
    ) -> Self {
        Self { statuses, environment, peers, started_at: Instant::now(), leaving: CancellationToken::new() }
    }

    /// Returns once those who watch have had time to turn elsewhere.
    pub(super) async fn withdraw_all(self) {
        self.leaving.cancel();
        let is_watched =
            |status: &ComponentStatus| status.listing == Listing::Ready && status.interest.is_recent();
        if self.statuses.all().values().any(|status| is_watched(&status.borrow())) {
            sleep(WITHDRAWAL_TIME).await;
        }
    }

    fn served(&self, component: &ComponentName, status: &ComponentStatus) -> Option<ServedComponent> {
        if status.listing == Listing::Unlisted {
            return None;
        }
        let view = status.view(component);
        let ports = view.ports.into_iter().map(|port| NamedPort { name: port.name, address: port.address });
        Some(ServedComponent {
            component: component.clone(),
            version: view.version.unwrap_or_default(),
            ports: ports.collect(),
            is_leaving: status.listing == Listing::Leaving || self.leaving.is_cancelled(),
        })
    }

    /// Writes what this machine serves of `components` at each change and regularly, until the watcher hangs up.
    pub(super) async fn announce(
        &self,
        components: &[ComponentName],
        stream: &mut PieceStream,
    ) -> io::Result<()> {
        sleep_until(self.started_at + SETTLING_TIME).await;
        let mut added = self.statuses.subscribe();
        let mut environment = self.environment.clone();
        let mut announced = None;
        let mut due = Instant::now();
        loop {
            added.mark_unchanged();
            let was_leaving = self.leaving.is_cancelled();
            let (served, mut statuses) = self.watch(components);

            if announced.as_ref() != Some(&served) || Instant::now() >= due {
                let period = period(&served);
                timeout(period * 2, write_message(stream, &request::Served::answer(&served)?)).await??;
                announced = Some(served);
                due = Instant::now() + period;
            }

            tokio::select! {
                _ = stream.read_u8() => return Ok(()),
                _ = added.changed() => {}
                Ok(()) = environment.changed() => {}
                () = any_change(&mut statuses) => {}
                () = self.leaving.cancelled(), if !was_leaving => {}
                () = sleep_until(due) => {}
            }
        }
    }

    /// Marks the components as watched. Returns what is served of them, and the statuses that show the next change.
    fn watch(&self, components: &[ComponentName]) -> (Served, Vec<watch::Receiver<ComponentStatus>>) {
        let mut served = Served { environment: self.environment.borrow().clone(), ..Served::default() };
        let mut receivers = Vec::new();
        for name in components {
            let Some(mut receiver) = self.statuses.get(name) else { continue };
            let status = receiver.borrow_and_update();
            status.interest.renew();
            served.components.extend(self.served(name, &status));
            drop(status);
            receivers.push(receiver);
        }
        if self.statuses.is_out_of_service() {
            for component in &mut served.components {
                component.is_leaving = true;
            }
        }
        if !served.components.is_empty() {
            served.addresses = direct_ips(&self.peers.own_addresses());
        }
        (served, receivers)
    }
}

/// Returns when one of the statuses changes. If there is none, or a task has ended, it waits for ever.
pub(crate) async fn any_change(statuses: &mut [watch::Receiver<ComponentStatus>]) {
    let changes: Vec<_> = statuses.iter_mut().map(|status| Box::pin(status.changed())).collect();
    if changes.is_empty() || select_all(changes).await.0.is_err() {
        std::future::pending::<()>().await;
    }
}
