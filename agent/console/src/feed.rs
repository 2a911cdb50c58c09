//! The console's connection to the agent: polls its status, streams its events and reconnects.

use std::time::Duration;

use groundswell_api::Client;
use groundswell_api::client::{ClientError, EventReader};
use groundswell_api::messages::{AgentStatus, StreamLine};
use groundswell_explain::model::releases::Releases;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_web::feed::Reconnect;
use groundswell_web::releases;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How often the status is polled while no events arrive.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How soon after an event the status is polled.
const STATUS_AFTER_EVENT: Duration = Duration::from_millis(200);
/// How long a status may take before the agent counts as gone.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// The poll interval is at least this multiple of a poll's duration, to limit the load on the agent.
const STATUS_SHARE: u32 = 10;
/// The longest that a small fleet's poll counts as having taken.
const SMALL_FLEET_TIME_MAX: Duration = Duration::from_millis(300);
/// The same in a large fleet, where a dead machine must not freeze the screen for minutes.
const LARGE_FLEET_TIME_MAX: Duration = Duration::from_secs(1);
/// How often a lost agent is tried again.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// How often the agent is chosen anew meanwhile, which may take a login on each known machine.
const RECONNECT_EVERY: Duration = Duration::from_secs(5);
/// How many event lines one update has at most.
const BURST_MAX: usize = 256;
/// How many updates may wait for the screen.
const MESSAGES_MAX: usize = 64;

#[derive(Debug)]
pub(super) enum FeedUpdate {
    Status(Box<AgentStatus>, Releases),
    Lines(Vec<StreamLine>),
    /// Requests must go through this from now on.
    Reconnected(Client),
    /// The agent is unreachable.
    Gone {
        why: String,
        todo: String,
    },
}

/// The screen has closed.
struct Closed;

/// Follows the agent until the receiver is dropped.
pub(super) fn follow(client: Client, reconnect: Reconnect) -> mpsc::Receiver<FeedUpdate> {
    let (sender, receiver) = mpsc::channel(MESSAGES_MAX);
    tokio::spawn(async move {
        let mut feed = Feed { client, sender, after: 0, started_unix_ms: 0, releases: Releases::default() };
        let mut reconnect_at = Instant::now();
        while feed.follow_once().await.is_ok() {
            if reconnect_at <= Instant::now() {
                feed.reconnect(Reconnect::clone(&reconnect)).await;
                reconnect_at = Instant::now() + RECONNECT_EVERY;
            }
            sleep(RETRY_EVERY).await;
        }
    });
    receiver
}

struct Feed {
    client: Client,
    sender: mpsc::Sender<FeedUpdate>,
    /// Number of the last event forwarded. Reset when `started_unix_ms` shows that the agent restarted.
    after: u64,
    started_unix_ms: u64,
    releases: Releases,
}

impl Feed {
    /// Follows the agent until the connection is lost, then reports why.
    async fn follow_once(&mut self) -> Result<(), Closed> {
        let lost = match self.poll().await? {
            Err(lost) => lost,
            Ok(_) => match self.client.events(self.after).await {
                Err(error) => error.into(),
                Ok(events) => self.follow_events(events).await?,
            },
        };
        self.forward(FeedUpdate::Gone { why: lost.why, todo: lost.todo }).await
    }

    async fn reconnect(&mut self, reconnect: Reconnect) {
        let (sender, found) = oneshot::channel();
        // The runtime would wait for one of its own threads, and so delay quitting until a login has failed.
        std::thread::spawn(move || drop(sender.send(reconnect())));
        if let Ok(Some(client)) = found.await {
            self.client = client.clone();
            // If the screen has closed, the next update finds that out.
            let _ = self.forward(FeedUpdate::Reconnected(client)).await;
        }
    }

    async fn follow_events(&mut self, mut events: EventReader) -> Result<Disconnect, Closed> {
        let mut status_at = Instant::now() + STATUS_EVERY;
        let mut status_took = Duration::ZERO;
        loop {
            tokio::select! {
                () = self.sender.closed() => return Err(Closed),
                line = events.next() => {
                    let (lines, end) = burst(line, &mut events);
                    self.forward_lines(lines).await?;
                    if let Some(lost) = end {
                        return Ok(lost);
                    }
                    let soon = Instant::now() + STATUS_AFTER_EVENT.max(status_took * STATUS_SHARE);
                    status_at = status_at.min(soon);
                }
                () = sleep_until(status_at) => {
                    match self.poll().await? {
                        Ok(took) => status_took = took,
                        Err(lost) => return Ok(lost),
                    }
                    status_at = Instant::now() + STATUS_EVERY.max(status_took * STATUS_SHARE);
                }
            }
        }
    }

    /// Fetches and forwards a status. Returns how long that took.
    async fn poll(&mut self) -> Result<Result<Duration, Disconnect>, Closed> {
        let began = Instant::now();
        let mut status = match timeout(STATUS_TIMEOUT, self.client.fleet_status()).await {
            Ok(Ok(status)) => status,
            Ok(Err(error)) => return Ok(Err(error.into())),
            Err(_) => return Ok(Err(Disconnect::timed_out())),
        };
        self.client.add_votes(&mut status.node, |_| true).await;
        releases::update(&mut self.releases, &status.node, &self.client).await;
        if status.started_unix_ms != self.started_unix_ms {
            self.started_unix_ms = status.started_unix_ms;
            self.after = 0;
        }
        // A small fleet is slow only while the agent waits for a machine, and must be shown soon then.
        let most =
            if status.node.members.len() <= JURY_MAX { SMALL_FLEET_TIME_MAX } else { LARGE_FLEET_TIME_MAX };
        self.forward(FeedUpdate::Status(Box::new(status), self.releases.clone())).await?;
        Ok(Ok(began.elapsed().min(most)))
    }

    async fn forward_lines(&mut self, lines: Vec<StreamLine>) -> Result<(), Closed> {
        for line in &lines {
            match line {
                StreamLine::Event(line) => self.after = line.number,
                StreamLine::Missed { missed } => self.after += missed,
            }
        }
        if lines.is_empty() { Ok(()) } else { self.forward(FeedUpdate::Lines(lines)).await }
    }

    async fn forward(&self, update: FeedUpdate) -> Result<(), Closed> {
        self.sender.send(update).await.map_err(|_| Closed)
    }
}

/// Why the agent is unreachable, and what to do about it.
struct Disconnect {
    why: String,
    todo: String,
}

impl Disconnect {
    fn timed_out() -> Self {
        let seconds = STATUS_TIMEOUT.as_secs();
        Self {
            why: format!("it accepted the connection but did not answer for {seconds} s"),
            todo: "look at its log and its disk".to_owned(),
        }
    }

    fn ended() -> Self {
        Self { why: "it has stopped".to_owned(), todo: "start it with `swell agent`".to_owned() }
    }
}

impl From<ClientError> for Disconnect {
    fn from(error: ClientError) -> Self {
        Self { why: error.why, todo: error.todo }
    }
}

/// Collects `first` and the lines already buffered, plus the reason if the stream ended.
fn burst(
    first: Result<Option<StreamLine>, ClientError>,
    events: &mut EventReader,
) -> (Vec<StreamLine>, Option<Disconnect>) {
    let mut lines = Vec::new();
    match first {
        Ok(Some(line)) => lines.push(line),
        Ok(None) => return (lines, Some(Disconnect::ended())),
        Err(error) => return (lines, Some(error.into())),
    }
    while lines.len() < BURST_MAX {
        match events.next_if_ready() {
            Some(Ok(line)) => lines.push(line),
            Some(Err(error)) => return (lines, Some(error.into())),
            None => break,
        }
    }
    (lines, None)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use groundswell_daemon::control::testing::{TEST_TIMEOUT, TestServer};
    use groundswell_protocol::node::Event;

    use super::*;

    async fn next(news: &mut mpsc::Receiver<FeedUpdate>) -> FeedUpdate {
        timeout(TEST_TIMEOUT, news.recv()).await.unwrap().unwrap()
    }

    /// Waits for the event with this number and returns all numbers up to it.
    async fn numbers_up_to(news: &mut mpsc::Receiver<FeedUpdate>, last: u64) -> Vec<u64> {
        let mut numbers = Vec::new();
        while numbers.last() != Some(&last) {
            if let FeedUpdate::Lines(lines) = next(news).await {
                numbers.extend(lines.iter().filter_map(|line| match line {
                    StreamLine::Event(line) => Some(line.number),
                    StreamLine::Missed { .. } => None,
                }));
            }
        }
        numbers
    }

    #[tokio::test]
    async fn goes_on_with_another_agent_when_its_own_has_died() {
        let first = TestServer::new().await;
        let second = TestServer::new().await;
        let stand_in = second.client.clone();
        let mut news = follow(first.client.clone(), Arc::new(move || Some(stand_in.clone())));
        assert_matches!(next(&mut news).await, FeedUpdate::Status(..));

        let _directory = first.stop().await;
        while !matches!(next(&mut news).await, FeedUpdate::Reconnected(_)) {}
        assert_matches!(next(&mut news).await, FeedUpdate::Status(..));
        second.stop().await;
    }

    #[tokio::test]
    async fn reconnects_to_a_restarted_agent_and_reads_its_events_from_the_start() {
        let agent = TestServer::new().await;
        for version in 1..=3 {
            agent.fake.log.push(Event::Policy { version });
        }
        let mut news = follow(agent.client.clone(), Arc::new(|| None));
        assert_matches!(next(&mut news).await, FeedUpdate::Status(..));
        assert_eq!(numbers_up_to(&mut news, 3).await, [1, 2, 3]);
        agent.fake.log.push(Event::PersistFailed);
        assert_eq!(numbers_up_to(&mut news, 4).await, [4]);

        let directory = agent.stop().await;
        while !matches!(next(&mut news).await, FeedUpdate::Gone { .. }) {}

        let agent = TestServer::in_directory(directory).await;
        for version in 1..=6 {
            agent.fake.log.push(Event::Policy { version });
        }
        while !matches!(next(&mut news).await, FeedUpdate::Status(..)) {}
        assert_eq!(
            numbers_up_to(&mut news, 6).await,
            [1, 2, 3, 4, 5, 6],
            "no event after the restart is skipped"
        );
        agent.stop().await;
    }
}
