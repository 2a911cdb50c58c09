//! Both ends of the call by which two fronts bring their records to the same state.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::message::refusal;
use groundswell_api::calls::{CallErrorKind, Caller as _, request};
use groundswell_protocol::certificates::{Heard, Record};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::name::{Name, State};
use super::{Wanted, keys, sealed};

/// How long a round waits for answers. The exchange with a slower front goes on without it.
const ROUND_TIME: Duration = Duration::from_secs(5);
const CALLS_PER_FRONT_MAX: usize = 4;
const QUEUE_TIME_MAX: Duration = Duration::from_secs(20);
/// How many fronts a routine round asks.
const ROUTINE_FRONTS: usize = 3;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_IN_NEED_MAX: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Asks a few fronts in turn, often at first. So a front that is new, or was off or cut off, gets what it has missed.
pub(super) async fn keep_up(name: Arc<Name>) {
    let mut changes = name.changes();
    loop {
        let wanted = name.wanted();
        tokio::select! {
            () = ask_in_turn(&name, wanted.as_ref()) => {}
            _ = changes.wait_for(|state| state.wanted != wanted) => {}
        }
    }
}

async fn ask_in_turn(name: &Arc<Name>, wanted: Option<&Wanted>) {
    let Some(wanted) = wanted else { return std::future::pending().await };
    let mut fronts = others(name, wanted);
    let mut pause = PAUSE_MIN;
    loop {
        let participants = name.read(State::participants);
        let mut chosen = fronts.clone();
        chosen.retain(|front| participants.contains(front));
        chosen.truncate(ROUTINE_FRONTS);
        // Those that are asked now go to the end of the queue.
        fronts.sort_by_key(|front| chosen.contains(front));
        round(name, &wanted.directory, &chosen).await;
        if name.read(State::participants).len() < participants.len() {
            // One has declined, so the next is asked in its place.
            continue;
        }

        sleep(pause).await;
        let held = name.read(State::held);
        let is_in_need = held.certificate.is_none() || held.failure.is_some();
        pause = (pause * 2).min(if is_in_need { PAUSE_IN_NEED_MAX } else { PAUSE_MAX });
    }
}

pub(super) async fn exchange_with_all(name: &Arc<Name>, wanted: &Wanted) -> Heard {
    round(name, &wanted.directory, &others(name, wanted)).await
}

/// Lists the other fronts, beginning after this one, so that not all ask the same.
fn others(name: &Name, wanted: &Wanted) -> Vec<NodeId> {
    let own = name.machine.peers.own_node();
    let all = wanted.fronts.range(own..).chain(wanted.fronts.range(..own));
    all.copied().filter(|front| *front != own).collect()
}

async fn round(name: &Arc<Name>, directory: &str, fronts: &[NodeId]) -> Heard {
    let mut exchanges = FuturesUnordered::new();
    for &front in fronts {
        let pair = Pair { name: Arc::clone(name), directory: directory.to_owned(), front };
        exchanges.push(tokio::spawn(pair.exchange()));
    }
    let deadline = Instant::now() + ROUND_TIME;
    let mut heard = Heard::default();
    while let Ok(Some(outcome)) = timeout_at(deadline, exchanges.next()).await {
        match outcome.unwrap_or(Err(CallErrorKind::Failed)) {
            Ok(true) => heard.answers += 1,
            Ok(false) | Err(CallErrorKind::Refused) => {
                heard.answers += 1;
                heard.has_unready = true;
            }
            Err(_) => {}
        }
    }
    heard
}

pub(super) async fn answer(
    name: Arc<Name>,
    caller: NodeId,
    request: request::Certificate,
) -> io::Result<request::CertificateAnswer> {
    let pair = Pair { name, directory: request.directory, front: caller };
    let is_listening = pair.wanted()?.http_port.is_some();
    pair.name.change(|state| state.outsiders.remove(&caller));
    if let Some(sealed) = &request.sealed {
        pair.take(sealed)?;
    }
    let sealed = if pair.own_digest() == request.known { None } else { Some(pair.give().await?) };
    Ok(request::CertificateAnswer { is_listening, sealed })
}

pub(super) fn not_fronts() -> io::Error {
    refusal("the two machines are not both ingresses of this name")
}

/// This machine and one other front, in the matter of one record.
struct Pair {
    name: Arc<Name>,
    directory: String,
    front: NodeId,
}

impl Pair {
    /// Fails unless both are fronts at this moment.
    fn wanted(&self) -> io::Result<Wanted> {
        let wanted = self.name.wanted().ok_or_else(not_fronts)?;
        let is_front = wanted.fronts.contains(&self.front) && self.name.machine.peers.is_member(&self.front);
        if !is_front || wanted.directory != self.directory {
            return Err(not_fronts());
        }
        Ok(wanted)
    }

    /// Returns whether the other front listens.
    async fn exchange(self) -> Result<bool, CallErrorKind> {
        let line = self.line();
        let _turn = timeout(QUEUE_TIME_MAX, line.acquire()).await.map_err(|_| CallErrorKind::TimedOut)?;
        let outcome = self.pull_and_push().await;
        if outcome.is_ok() {
            self.name.change(|state| state.outsiders.remove(&self.front));
        } else if outcome == Err(CallErrorKind::Refused) {
            self.name.change(|state| state.outsiders.insert(self.front));
        }
        outcome
    }

    fn line(&self) -> Arc<Semaphore> {
        let mut lines = self.name.machine.lines.lock();
        Arc::clone(lines.entry(self.front).or_insert_with(|| Arc::new(Semaphore::new(CALLS_PER_FRONT_MAX))))
    }

    /// Asks first, so that a machine that does not consent is sent no key.
    async fn pull_and_push(&self) -> Result<bool, CallErrorKind> {
        let failed = |_: io::Error| CallErrorKind::Failed;
        let answer = self.ask(None).await?;
        let Some(theirs) = answer.sealed else { return Ok(answer.is_listening) };
        if self.take(&theirs).map_err(failed)? == self.own_digest() {
            return Ok(answer.is_listening);
        }

        let ours = self.give().await.map_err(failed)?;
        let answer = self.ask(Some(ours)).await?;
        if let Some(theirs) = &answer.sealed {
            self.take(theirs).map_err(failed)?;
        }
        Ok(answer.is_listening)
    }

    async fn ask(&self, sealed: Option<String>) -> Result<request::CertificateAnswer, CallErrorKind> {
        let request = request::Certificate {
            name: self.name.host.clone(),
            directory: self.directory.clone(),
            known: self.own_digest(),
            sealed,
        };
        self.name.machine.peers.ask(self.front, &request).await.map_err(|error| error.kind())
    }

    fn own_digest(&self) -> Digest {
        digest(&self.name.with_record(&self.directory, |record| record.part_for(&self.front)))
    }

    fn subject(&self) -> String {
        format!("{} {}", self.name.host, self.directory)
    }

    async fn give(&self) -> io::Result<String> {
        self.wanted()?;
        let record = self.name.with_record(&self.directory, |record| record.hand_to(&self.front));
        // The driver reports a full disk, which must not keep the certificate from the others.
        let _ = self.name.save().await;
        let sealed = sealed::seal(&record, &self.subject(), &self.name.machine.identity, &self.front);
        sealed.ok_or_else(|| io::Error::other("the record cannot be sealed"))
    }

    /// Merges the other front's record, and returns its digest. The change wakes the driver, which saves it.
    fn take(&self, text: &str) -> io::Result<Digest> {
        self.wanted()?;
        let theirs = sealed::open::<Record>(text, &self.subject(), &self.front, &self.name.machine.identity);
        let theirs = theirs.ok_or_else(|| io::Error::other("the record cannot be opened"))?;
        if let Some(certificate) = theirs.certificate() {
            keys::certificate(&self.name.host, &certificate.chain, &certificate.key)
                .map_err(io::Error::other)?;
        }
        let known = digest(&theirs);
        self.name.with_record(&self.directory, |record| record.merge(theirs));
        Ok(known)
    }
}

fn digest(record: &Record) -> Digest {
    Digest::of(&serde_json::to_vec(record).unwrap_or_default())
}
