//! Carries calls between members without a link, as datagrams. Both ends still see a stream.
//!
//! The request is one datagram. The caller then fetches the answers part by part, and repeats its question until the
//! part has come. So a short call takes one datagram each way, and a long one never has more than a part under way.
//! The callee remembers a call for longer than a copy of its request can take, and so executes it at most once in a run.
//!
//! | module | job |
//! |---|---|
//! | `datagram` | the bytes |
//! | `caller`, `callee` | the two ends of one call |
//! | `patience` | how long a request is repeated |

mod callee;
mod caller;
mod datagram;
mod patience;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::{Answers, Call, message};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::identity::NodeId;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::datagram::{Datagram, Kind, PART_MAX};
use self::patience::Patience;
use crate::datagrams::{Datagrams, Inbox};

/// How many calls are open or remembered, in each direction.
const CALLS_MAX: usize = 16_384;
const PER_MEMBER_MAX: usize = 512;
/// How many datagrams wait for the task of one call.
const QUEUED_MAX: usize = 4;
/// An end that has been heard before counts as gone after this silence.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// This machine's end of all calls through tunnels. Clones share it.
#[derive(Clone)]
pub(crate) struct Tunnels {
    datagrams: Arc<dyn Datagrams>,
    made: Calls,
    taken: Calls,
    patience: Patience,
}

impl Tunnels {
    pub(crate) fn new(datagrams: Arc<dyn Datagrams>) -> Self {
        Self { datagrams, made: Calls::default(), taken: Calls::default(), patience: Patience::default() }
    }

    pub(crate) fn lead_to(&self, node: &NodeId) -> bool {
        self.datagrams.routes_to(node)
    }

    /// Whether this request takes a tunnel. Bulk gets a link, which spares the relays.
    pub(crate) fn carries(&self, node: &NodeId, request: &[u8]) -> bool {
        if request.len() > PART_MAX || !self.lead_to(node) {
            return false;
        }
        message::peek(request).is_some_and(|call: Call| !call.is_bulk())
    }

    /// Sends a request, and returns once the member has shown that it has it.
    pub(crate) async fn call(&self, node: NodeId, request: Vec<u8>) -> io::Result<Answers> {
        let id = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let Some(line) = self.add_line(&self.made, node, id) else {
            return Err(io::Error::other("too many calls are open; try again later"));
        };
        caller::open(line, &request, &self.patience).await
    }

    /// Passes each datagram to its call. The new calls of members go to `accepted`.
    pub(crate) async fn run(
        self,
        mut inbox: Inbox,
        is_member: impl Fn(&NodeId) -> bool,
        accepted: mpsc::Sender<(NodeId, PieceStream)>,
    ) {
        while let Some((from, bytes)) = inbox.recv().await {
            let Some(datagram) = datagram::decode(&bytes) else { continue };
            if !is_member(&from) {
                continue;
            }
            self.patience.renew(&from);
            let calls = if datagram.kind.is_from_caller() { &self.taken } else { &self.made };
            let known = calls.0.lock().get(&(from, datagram.call)).cloned();
            match known {
                // What finds no room is asked for again.
                Some(queue) => drop(queue.try_send(datagram)),
                None => self.handle_unknown(from, datagram, &accepted),
            }
        }
    }

    fn handle_unknown(
        &self,
        from: NodeId,
        datagram: Datagram,
        accepted: &mpsc::Sender<(NodeId, PieceStream)>,
    ) {
        if datagram.kind == Kind::Open
            && let Some(line) = self.add_line(&self.taken, from, datagram.call)
        {
            tokio::spawn(callee::serve(line, datagram.bytes, accepted.clone()));
            return;
        }
        let answer = match datagram.kind {
            Kind::Open | Kind::Next | Kind::Hold => Kind::Gone,
            Kind::Part | Kind::Wait => Kind::Close,
            Kind::Close | Kind::LastPart | Kind::Gone => return,
        };
        self.datagrams.send(from, datagram::encode(answer, datagram.call, 0, &[]));
    }

    /// Returns `None` if there is no room for another call.
    fn add_line(&self, calls: &Calls, peer: NodeId, id: u64) -> Option<Line> {
        let mut queues = calls.0.lock();
        let with_peer = queues.range((peer, 0)..=(peer, u64::MAX)).count();
        if queues.len() >= CALLS_MAX || with_peer >= PER_MEMBER_MAX {
            return None;
        }
        let (queue, incoming) = mpsc::channel(QUEUED_MAX);
        queues.insert((peer, id), queue);
        Some(Line { peer, id, incoming, datagrams: Arc::clone(&self.datagrams), calls: calls.clone() })
    }
}

type Queues = BTreeMap<(NodeId, u64), mpsc::Sender<Datagram>>;

/// The calls of one direction, by peer and id.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Queues>>);

/// The datagrams of one call. Dropping it forgets the call.
struct Line {
    peer: NodeId,
    id: u64,
    incoming: mpsc::Receiver<Datagram>,
    datagrams: Arc<dyn Datagrams>,
    calls: Calls,
}

impl Line {
    fn send(&self, kind: Kind, part: u32, bytes: &[u8]) {
        self.datagrams.send(self.peer, datagram::encode(kind, self.id, part, bytes));
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.calls.0.lock().remove(&(self.peer, self.id));
    }
}
