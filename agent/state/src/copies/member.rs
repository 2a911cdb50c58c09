//! The copies on another member as a [`Store`], and that member's side of the calls.

use std::io;

use groundswell_api::calls::message::{decode_names, encode_names};
use groundswell_api::calls::{CallError, Caller, CopyStep, request};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_release::signed::Signed;
use tokio::sync::{mpsc, oneshot};

use super::store::{Source, Store};
use super::{CopyError, StateCopy};

/// Makes the two calls for copies, and blocks until they are answered.
pub trait Line {
    fn copies(&self, node: NodeId) -> Result<Vec<Signed>, CopyError>;

    fn step(&self, node: NodeId, request: request::MoveCopy) -> Result<Vec<u8>, CopyError>;
}

/// The copies that one member keeps.
pub struct Member<'a> {
    pub line: &'a dyn Line,
    pub node: NodeId,
}

impl Member<'_> {
    fn step(&self, copy: &StateCopy, step: CopyStep, bytes: Vec<u8>) -> Result<Vec<u8>, CopyError> {
        self.line.step(self.node, request::MoveCopy { head: copy.signed.clone(), step, bytes })
    }
}

impl Source for Member<'_> {
    fn names(&self, copy: &StateCopy) -> Result<Vec<Digest>, CopyError> {
        let list = self.step(copy, CopyStep::List, Vec::new())?;
        if Digest::of(&list) != copy.head.list {
            return Err(CopyError::DamagedList);
        }
        Ok(decode_names(&list))
    }

    fn read(&self, copy: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        self.step(copy, CopyStep::Get, encode_names(names))
    }
}

impl Store for Member<'_> {
    fn copies(&self) -> Result<Vec<StateCopy>, CopyError> {
        Ok(self.line.copies(self.node)?.into_iter().filter_map(StateCopy::open).collect())
    }

    fn begin(&self, copy: &StateCopy, names: &[Digest]) -> Result<Vec<Digest>, CopyError> {
        Ok(decode_names(&self.step(copy, CopyStep::Begin, encode_names(names))?))
    }

    fn put(&self, copy: &StateCopy, batch: &[u8]) -> Result<(), CopyError> {
        self.step(copy, CopyStep::Put, batch.to_vec()).map(drop)
    }

    fn commit(&self, copy: &StateCopy) -> Result<(), CopyError> {
        self.step(copy, CopyStep::Commit, Vec::new()).map(drop)
    }
}

/// Performs the step that a [`Member`] has asked for, and returns the bytes of the answer. It blocks.
pub fn serve(
    store: &dyn Store,
    copy: &StateCopy,
    step: CopyStep,
    bytes: &[u8],
) -> Result<Vec<u8>, CopyError> {
    match step {
        CopyStep::Begin => Ok(encode_names(&store.begin(copy, &decode_names(bytes))?)),
        CopyStep::Put => store.put(copy, bytes).map(|()| Vec::new()),
        CopyStep::Commit => store.commit(copy).map(|()| Vec::new()),
        CopyStep::List | CopyStep::Get => serve_reading(store, copy, step, bytes),
    }
}

/// Like [`serve`], for a place that can only be read.
pub fn serve_reading(
    source: &dyn Source,
    copy: &StateCopy,
    step: CopyStep,
    bytes: &[u8],
) -> Result<Vec<u8>, CopyError> {
    match step {
        CopyStep::List => Ok(encode_names(&source.names(copy)?)),
        CopyStep::Get => source.read(copy, &decode_names(bytes)),
        CopyStep::Begin | CopyStep::Put | CopyStep::Commit => {
            Err(io::Error::from(io::ErrorKind::Unsupported).into())
        }
    }
}

type Reply<T> = oneshot::Sender<Result<T, CallError>>;

enum Errand {
    Copies(NodeId, Reply<Vec<Signed>>),
    Step(NodeId, request::MoveCopy, Reply<Vec<u8>>),
    Pause(std::time::Duration, Reply<()>),
}

/// The [`Line`] of a thread whose calls a task makes. It fails once that task is gone.
pub struct TaskLine(mpsc::Sender<Errand>);

impl TaskLine {
    /// Whether the task has ended, so that the work is no longer wanted.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Waits on the task's clock, and no longer than the task lives.
    pub fn pause(&self, time: std::time::Duration) {
        // If the task is gone, the next call says so.
        let _ = self.ask(|reply| Errand::Pause(time, reply));
    }

    fn ask<T>(&self, errand: impl FnOnce(Reply<T>) -> Errand) -> Result<T, CopyError> {
        let (reply, answer) = oneshot::channel();
        // If the task is gone, the reply is dropped with the errand.
        let _ = self.0.blocking_send(errand(reply));
        Ok(answer.blocking_recv().map_err(|_| io::Error::from(io::ErrorKind::Interrupted))??)
    }
}

impl Line for TaskLine {
    fn copies(&self, node: NodeId) -> Result<Vec<Signed>, CopyError> {
        self.ask(|reply| Errand::Copies(node, reply))
    }

    fn step(&self, node: NodeId, request: request::MoveCopy) -> Result<Vec<u8>, CopyError> {
        self.ask(|reply| Errand::Step(node, request, reply))
    }
}

/// Runs `work` on a thread that may block, and makes its calls through `caller` meanwhile.
pub async fn with_line<T: Send + 'static>(
    caller: &impl Caller,
    work: impl FnOnce(&TaskLine) -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, mut errands) = mpsc::channel(1);
    let worker = tokio::task::spawn_blocking(move || work(&TaskLine(sender)));
    while let Some(errand) = errands.recv().await {
        // The thread waits for each reply, unless it has panicked.
        match errand {
            Errand::Copies(node, reply) => drop(reply.send(caller.ask(node, &request::Copies).await)),
            Errand::Step(node, request, reply) => {
                drop(reply.send(caller.ask_for_bytes(node, &request).await));
            }
            Errand::Pause(time, reply) => {
                tokio::time::sleep(time).await;
                drop(reply.send(Ok(())));
            }
        }
    }
    Ok(worker.await?)
}
