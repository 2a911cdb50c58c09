//! Makes calls over any transport, by the rules on [the module's page](super).

use std::io;
use std::marker::PhantomData;

use futures::future::{BoxFuture, join_all};
use groundswell_protocol::identity::NodeId;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{sleep, timeout};

use super::permit::{REPEAT_AFTER, REPETITIONS_MAX};
use super::{Call, CallError, CallErrorKind, Request, message};

/// The bytes that a member sends back.
pub type Answers = Box<dyn AsyncRead + Send + Unpin>;

/// What comes of a request: its answer, or why there is none.
pub type Reply<R> = Result<<R as Request>::Answer, CallError>;

/// Carries the bytes of calls: an agent over its links, a tool through an agent, and a test in memory.
pub trait Transport: Send + Sync {
    /// Sends `message` on a new stream. Fails with `NotConnected` if `node` is out of reach.
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>>;

    /// Whether the calls are those of a command, which fails with them. Agents repeat their own calls in their own time.
    fn is_for_commands(&self) -> bool {
        false
    }
}

impl<T: Transport + ?Sized> Caller for T {}

/// The ways to make a call.
pub trait Caller: Transport {
    /// Asks one member.
    fn ask<'a, R: Request>(&'a self, node: NodeId, request: &'a R) -> BoxFuture<'a, Reply<R>> {
        Box::pin(async move {
            let (answer, _) = exchange(self, node, request).await?;
            Ok(answer)
        })
    }

    /// Asks one member for an answer that consists of plain bytes.
    fn ask_for_bytes<'a, R: Request<Answer = ()>>(
        &'a self,
        node: NodeId,
        request: &'a R,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            let ((), bytes) = exchange(self, node, request).await?;
            Ok(bytes)
        })
    }

    /// Asks all `nodes` at once, and returns their replies in the same order.
    fn ask_each<'a, R: Request>(
        &'a self,
        nodes: &'a [NodeId],
        request: &'a R,
    ) -> BoxFuture<'a, Vec<(NodeId, Reply<R>)>> {
        let calls = nodes.iter().map(|&node| async move { (node, self.ask(node, request).await) });
        Box::pin(join_all(calls))
    }

    /// Asks all `nodes` at once, and returns the answers in the same order. Members that give none are left out.
    fn gather<'a, R: Request>(
        &'a self,
        nodes: &'a [NodeId],
        request: &'a R,
    ) -> BoxFuture<'a, Vec<R::Answer>> {
        Box::pin(async move {
            let replies = self.ask_each(nodes, request).await;
            replies.into_iter().filter_map(|(_, reply)| reply.ok()).collect()
        })
    }

    /// Sends a request that has many answers. No time limit applies, since only the reader knows when the next is due.
    fn subscribe<'a, R: Request>(
        &'a self,
        node: NodeId,
        request: &'a R,
    ) -> BoxFuture<'a, Result<AnswerStream<R::Answer>, CallError>> {
        Box::pin(async move {
            let sent = send_request(self, node, request).await;
            let answers = sent.map_err(|cause| CallError::new(node, cause))?;
            Ok(AnswerStream { node, answers, answer_type: PhantomData })
        })
    }
}

/// The answers to one request, as they arrive. Dropping it ends the call.
pub struct AnswerStream<A> {
    node: NodeId,
    answers: Answers,
    answer_type: PhantomData<fn() -> A>,
}

impl<A: DeserializeOwned> AnswerStream<A> {
    /// Waits for the next answer. If this is cancelled, a part of that answer may be lost.
    pub async fn next(&mut self) -> Result<A, CallError> {
        match message::read_answer(&mut self.answers).await {
            Ok((answer, _)) => Ok(answer),
            Err(cause) => Err(CallError::new(self.node, cause)),
        }
    }
}

/// Returns the answer and the bytes that come with it, after further attempts if the request allows them.
async fn exchange<R: Request>(
    transport: &(impl Transport + ?Sized),
    node: NodeId,
    request: &R,
) -> Result<(R::Answer, Vec<u8>), CallError> {
    let mut reply = attempt(transport, node, request).await;
    if reply.is_err()
        && let Some(pause) = R::RETRY_AFTER
    {
        sleep(pause).await;
        reply = attempt(transport, node, request).await;
    }
    for _ in 0..REPETITIONS_MAX {
        let is_lost = reply.as_ref().is_err_and(|error| error.kind() == CallErrorKind::ConnectionLost);
        if !is_lost || !transport.is_for_commands() || !is_repeatable(&request.to_call()) {
            break;
        }
        sleep(REPEAT_AFTER).await;
        reply = attempt(transport, node, request).await;
    }
    reply
}

/// An order needs a new permit, which only its signer can make, and a history would get its entry twice.
fn is_repeatable(call: &Call) -> bool {
    !matches!(
        call,
        Call::Permitted { .. } | Call::Direct { .. } | Call::AddHistory { .. } | Call::RecordAccess { .. }
    )
}

async fn attempt<R: Request>(
    transport: &(impl Transport + ?Sized),
    node: NodeId,
    request: &R,
) -> Result<(R::Answer, Vec<u8>), CallError> {
    let answered = async {
        let answers = send_request(transport, node, request).await?;
        message::read_answer(&mut answers.take(R::ANSWER_BYTES_MAX)).await
    };
    match timeout(R::TIME_LIMIT, answered).await {
        Ok(answer) => answer.map_err(|cause| CallError::new(node, cause)),
        Err(_) => Err(CallError::timed_out(node)),
    }
}

async fn send_request(
    transport: &(impl Transport + ?Sized),
    node: NodeId,
    request: &impl Request,
) -> io::Result<Answers> {
    let message = message::encode(&request.to_call(), request.bytes())?;
    transport.deliver(node, message).await
}
