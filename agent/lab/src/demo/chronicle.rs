//! Merges the live event streams of all agents into one channel.

use std::time::Duration;

use groundswell_protocol::node::Event;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use groundswell_agent::control::Client;
use groundswell_agent::control::api::StreamLine;

const INBOX_MAX: usize = 1_024;
const AGAIN_AFTER: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(super) struct Sighting {
    /// The machine's index in the fleet.
    pub(super) place: usize,
    /// All machines share one clock.
    pub(super) unix_ms: u64,
    pub(super) event: Event,
}

/// The streams are closed on drop.
#[derive(Debug)]
pub(super) struct Chronicle {
    inbox: mpsc::Receiver<Sighting>,
    watchers: Vec<JoinHandle<()>>,
}

impl Chronicle {
    /// Subscribes to each agent, and reconnects when one restarts.
    pub(super) fn watch(clients: Vec<Client>) -> Self {
        let (found, inbox) = mpsc::channel(INBOX_MAX);
        let watchers = clients.into_iter().enumerate();
        let watchers = watchers.map(|(place, client)| tokio::spawn(watch(place, client, found.clone())));
        Self { watchers: watchers.collect(), inbox }
    }

    /// `None` if no event arrives before `deadline`.
    pub(super) async fn next(&mut self, deadline: Instant) -> Option<Sighting> {
        timeout_at(deadline, self.inbox.recv()).await.ok().flatten()
    }
}

impl Drop for Chronicle {
    fn drop(&mut self) {
        for watcher in &self.watchers {
            watcher.abort();
        }
    }
}

async fn watch(place: usize, client: Client, found: mpsc::Sender<Sighting>) {
    let (mut life, mut last) = (0, 0);
    loop {
        // Event numbers start again when the agent restarts.
        if let Ok(status) = client.status().await {
            if life != status.started_unix_ms {
                (life, last) = (status.started_unix_ms, 0);
            }
            if let Ok(mut events) = client.events(last).await {
                while let Ok(Some(line)) = events.next().await {
                    let StreamLine::Event(line) = line else { continue };
                    last = line.number;
                    let sighting = Sighting { place, unix_ms: line.unix_ms, event: line.event };
                    if found.send(sighting).await.is_err() {
                        return;
                    }
                }
            }
        }
        sleep(AGAIN_AFTER).await;
    }
}
