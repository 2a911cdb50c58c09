//! A network in memory, for tests of code that makes calls. Messages are encoded and decoded as on a real link.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use groundswell_http::budget::Budget;
use groundswell_protocol::identity::NodeId;

use super::{Answers, Call, Transport, message};

/// A call, as the member that is called gets it.
pub struct Incoming {
    pub caller: NodeId,
    pub call: Call,
    pub bytes: Vec<u8>,
}

type Handler = Arc<dyn Fn(Incoming) -> BoxFuture<'static, io::Result<Vec<u8>>> + Send + Sync>;

/// The members that can be reached. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryNetwork(Arc<Mutex<BTreeMap<NodeId, Handler>>>);

impl MemoryNetwork {
    /// Lets `handler` answer the calls to `node` from now on. It returns one encoded answer, or several in a row.
    pub fn serve<F>(&self, node: NodeId, handler: impl Fn(Incoming) -> F + Send + Sync + 'static)
    where
        F: Future<Output = io::Result<Vec<u8>>> + Send + 'static,
    {
        self.handlers().insert(node, Arc::new(move |incoming| Box::pin(handler(incoming))));
    }

    /// Makes `node` unreachable.
    pub fn disconnect(&self, node: NodeId) {
        self.handlers().remove(&node);
    }

    /// Returns the transport over which `caller` makes its calls.
    pub fn transport(&self, caller: NodeId) -> MemoryTransport {
        MemoryTransport { network: self.clone(), caller }
    }

    fn handlers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Handler>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One member's end of a [`MemoryNetwork`].
#[derive(Clone)]
pub struct MemoryTransport {
    network: MemoryNetwork,
    caller: NodeId,
}

impl Transport for MemoryTransport {
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>> {
        Box::pin(async move {
            let handler = self.network.handlers().get(&node).cloned().ok_or(io::ErrorKind::NotConnected)?;
            let mut memory = Budget::new(message::MEMORY_MAX, message::SMALL).share();
            let (call, bytes) = message::read(&mut &message[..], &mut memory).await?;

            let answered = handler(Incoming { caller: self.caller, call, bytes }).await;
            let answer = answered.unwrap_or_else(|error| message::failure(&error));
            Ok(Box::new(io::Cursor::new(answer)) as Answers)
        })
    }
}
