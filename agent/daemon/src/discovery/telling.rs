//! Tells those who watch what this machine serves.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::select_all;
use groundswell_api::calls::message::answer;
use groundswell_api::discovery::{NamedPort, Served, ServedComponent};
use groundswell_components::listing::{Listing, WITHDRAWAL_TIME};
use groundswell_components::status::{ComponentStatus, Statuses};
use groundswell_protocol::trust::names::ComponentName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// Services that have outlived the last agent are listed once their probes have run again.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// The longest pause between two messages. Only the loss of a machine that serves something must be noticed soon.
pub(super) fn period(served: &Served) -> Duration {
    Duration::from_secs(if served.components.is_empty() { 20 } else { 2 })
}

#[derive(Clone)]
pub(crate) struct Teller {
    statuses: Statuses,
    started_at: Instant,
    /// The agent ends, and its services with it.
    leaving: CancellationToken,
}

impl Teller {
    pub(crate) fn new(statuses: Statuses) -> Self {
        Self { statuses, started_at: Instant::now(), leaving: CancellationToken::new() }
    }

    /// Returns once those who watch have had time to turn elsewhere.
    pub(crate) async fn withdraw_all(self) {
        self.leaving.cancel();
        let is_watched =
            |status: &ComponentStatus| status.listing == Listing::Ready && status.interest.is_recent();
        if self.statuses.all().values().any(|status| is_watched(&status.borrow())) {
            sleep(WITHDRAWAL_TIME).await;
        }
    }

    fn served(&self, component: &ComponentName, status: &ComponentStatus) -> Option<ServedComponent> {
        status.interest.renew();
        let view = (status.listing != Listing::Unlisted).then(|| status.view(component))?;
        let ports = view.ports.into_iter().map(|port| NamedPort { name: port.name, address: port.address });
        Some(ServedComponent {
            component: component.clone(),
            version: view.version.unwrap_or_default(),
            ports: ports.collect(),
            is_leaving: status.listing == Listing::Leaving || self.leaving.is_cancelled(),
        })
    }

    /// Until the watcher hangs up.
    pub(crate) async fn tell(
        &self,
        components: &[ComponentName],
        addresses: impl Fn() -> Vec<IpAddr>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<()> {
        sleep_until(self.started_at + SETTLING_TIME).await;
        let mut added = self.statuses.subscribe();
        let mut told = None;
        let mut due = Instant::now();
        loop {
            added.mark_unchanged();
            let was_leaving = self.leaving.is_cancelled();
            let mut own: Vec<_> =
                components.iter().filter_map(|name| Some((name, self.statuses.get(name)?))).collect();
            let components: Vec<_> = own
                .iter_mut()
                .filter_map(|(name, status)| self.served(name, &status.borrow_and_update()))
                .collect();
            let addresses = if components.is_empty() { Vec::new() } else { addresses() };
            let served = Served { addresses, components };
            if told.as_ref() != Some(&served) || Instant::now() >= due {
                let message = answer(&served, &[])?;
                let period = period(&served);
                timeout(period * 2, async { stream.write_all(&message).await.and(stream.flush().await) })
                    .await??;
                told = Some(served);
                due = Instant::now() + period;
            }
            let changes: Vec<_> = own.iter_mut().map(|(_, status)| Box::pin(status.changed())).collect();
            let changed = async {
                if changes.is_empty() || select_all(changes).await.0.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                _ = stream.read_u8() => return Ok(()),
                _ = added.changed() => {}
                () = changed => {}
                () = self.leaving.cancelled(), if !was_leaving => {}
                () = sleep_until(due) => {}
            }
        }
    }
}
