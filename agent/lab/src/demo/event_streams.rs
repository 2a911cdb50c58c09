//! Merges the live event streams of all agents into one channel.

use std::time::Duration;

use groundswell_api::Client;
use groundswell_api::messages::StreamLine;
use groundswell_protocol::node::Event;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

const INBOX_MAX: usize = 1_024;
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(super) struct MachineEvent {
    /// The machine's index in the fleet.
    pub(super) index: usize,
    /// When it happened. All machines share one clock.
    pub(super) unix_ms: u64,
    pub(super) event: Event,
}

/// The subscriptions to all agents, which are closed on drop.
#[derive(Debug)]
pub(super) struct EventStreams {
    inbox: mpsc::Receiver<MachineEvent>,
    _watchers: JoinSet<()>,
}

impl EventStreams {
    /// Subscribes to each agent, and reconnects when one restarts.
    pub(super) fn watch(clients: Vec<Client>) -> Self {
        let (sender, inbox) = mpsc::channel(INBOX_MAX);
        let watchers = clients.into_iter().enumerate();
        let watchers = watchers.map(|(index, client)| watch(index, client, sender.clone()));
        Self { _watchers: watchers.collect(), inbox }
    }

    /// Returns the next event, or `None` if none arrives before `deadline`.
    pub(super) async fn next(&mut self, deadline: Instant) -> Option<MachineEvent> {
        timeout_at(deadline, self.inbox.recv()).await.ok().flatten()
    }
}

/// Forwards one agent's events, and after a lost connection goes on where it left off.
async fn watch(index: usize, client: Client, sender: mpsc::Sender<MachineEvent>) {
    let mut boot = 0;
    let mut last = 0;
    loop {
        // Event numbers start again when the agent restarts.
        if let Ok(status) = client.status().await {
            if boot != status.started_unix_ms {
                boot = status.started_unix_ms;
                last = 0;
            }
            if let Ok(mut events) = client.events(last).await {
                while let Ok(Some(line)) = events.next().await {
                    let StreamLine::Event(line) = line else { continue };
                    last = line.number;
                    let observed = MachineEvent { index, unix_ms: line.unix_ms, event: line.event };
                    if sender.send(observed).await.is_err() {
                        return;
                    }
                }
            }
        }
        sleep(RECONNECT_DELAY).await;
    }
}
