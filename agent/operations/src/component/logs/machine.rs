//! Reads a component's output on one machine: once, as a stream, or in turns with many other machines.

use std::io;
use std::time::{Duration, Instant};

use groundswell_api::Client;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_api::calls::{AnswerStream, CallError, Caller, REACH_WITHIN, request};
use groundswell_api::logs::{LogLine, LogRequest};
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use super::LINES_SINCE;
use super::source::SourceId;
use crate::orders::LogOrder;

/// How long to wait for a batch of past lines. A machine may search for 20 s.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(40);
/// A turn reaches this far back into the one before, since its request takes a while to arrive.
const TURN_OVERLAP: Duration = Duration::from_secs(REACH_WITHIN.as_secs() + 2);

pub(super) enum Event {
    Lines(SourceId, Vec<LogLine>),
    /// The machine has sent all its past lines.
    CaughtUp(SourceId),
    /// The lines that follow may repeat earlier ones.
    Resumed(SourceId),
    Ended(SourceId, Result<(), ReadError>),
    Status(Box<Result<AgentStatus, Problem>>),
}

/// Why a machine's output was not read to its end.
pub(super) enum ReadError {
    /// The order could not be signed, which ends the whole command.
    Signing(Problem),
    Call(CallError),
}

impl From<CallError> for ReadError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// A machine's next lines, or `None` at the end.
type Batch = Option<Vec<LogLine>>;

/// Requests the output of one machine, and passes it on as events.
pub(super) struct MachineReader<'a> {
    pub(super) client: &'a Client,
    pub(super) key: &'a AnySigner,
    pub(super) id: SourceId,
    pub(super) component: &'a ComponentName,
    pub(super) request: LogRequest,
    pub(super) events: mpsc::Sender<Event>,
    /// Limits how many machines are asked at once, streams apart.
    pub(super) turns: &'a Semaphore,
    /// The pause between two turns, if there are too many machines for a stream from each.
    pub(super) pause: Option<Duration>,
}

impl MachineReader<'_> {
    pub(super) async fn run(self) {
        let result = match self.pause {
            _ if !self.request.follow => self.read_past(self.request.clone(), Instant::now()).await.map(drop),
            Some(pause) => self.follow_in_turns(pause).await,
            None => self.follow().await,
        };
        let _ = self.events.send(Event::Ended(self.id, result)).await;
    }

    async fn follow(&self) -> Result<(), ReadError> {
        let challenge = self.challenge().await?;
        self.read(&self.request, challenge).await
    }

    async fn follow_in_turns(&self, pause: Duration) -> Result<(), ReadError> {
        let mut request = LogRequest { follow: false, ..self.request.clone() };
        let mut asked_at = Instant::now();
        loop {
            asked_at = self.read_past(request.clone(), asked_at).await?;
            let _ = self.events.send(Event::CaughtUp(self.id)).await;
            sleep(pause).await;

            let _ = self.events.send(Event::Resumed(self.id)).await;
            request.lines = LINES_SINCE;
            request.since_s = Some(seconds(TURN_OVERLAP));
        }
    }

    /// Waits for a turn, and reads. The request's `since_s` counts back from `origin`. Returns when the turn began.
    async fn read_past(&self, mut request: LogRequest, origin: Instant) -> Result<Instant, ReadError> {
        let _turn = self.turns.acquire().await;
        // The challenge comes first, so that the overlap need not cover its time too.
        let challenge = self.challenge().await?;
        let began = Instant::now();
        if let Some(since_s) = &mut request.since_s {
            *since_s = since_s.saturating_add(seconds(origin.elapsed()));
        }
        self.read(&request, challenge).await?;
        Ok(began)
    }

    async fn read(&self, request: &LogRequest, challenge: Digest) -> Result<(), ReadError> {
        let search = Order::SearchLogs { component: self.component.clone(), request: request.clone() };
        let mut answers = self.send(search, challenge).await?;
        let mut batch = next_batch(&mut answers, SEARCH_TIMEOUT).await;

        let mut time_limit = SEARCH_TIMEOUT;
        while let Some(lines) = batch? {
            // An empty batch marks the end of the past.
            if lines.is_empty() && request.follow {
                time_limit = Duration::MAX;
                let _ = self.events.send(Event::CaughtUp(self.id)).await;
            }
            let _ = self.events.send(Event::Lines(self.id, lines)).await;
            batch = next_batch(&mut answers, time_limit).await;
        }
        Ok(())
    }

    async fn challenge(&self) -> Result<Digest, CallError> {
        self.client.ask(self.id.node, &request::Challenge).await
    }

    /// Signs and sends an order.
    async fn send(&self, order: Order, challenge: Digest) -> Result<AnswerStream<Batch>, ReadError> {
        let node = self.id.node;
        let permit =
            Signed::new(&Permit { node, challenge, order }, &[self.key]).map_err(ReadError::Signing)?;
        Ok(self.client.subscribe(node, &LogOrder::permitted(permit)).await?)
    }
}

async fn next_batch(answers: &mut AnswerStream<Batch>, time_limit: Duration) -> Result<Batch, CallError> {
    timeout(time_limit, answers.next()).await.map_err(|_| no_answer())?
}

fn seconds(time: Duration) -> u32 {
    time.as_secs().try_into().unwrap_or(u32::MAX)
}

pub(super) fn no_answer() -> CallError {
    io::Error::new(io::ErrorKind::TimedOut, "it does not answer").into()
}
