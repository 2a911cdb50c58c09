//! Makes calls over any transport, by the rules on [the module's page](super).

use std::io;
use std::marker::PhantomData;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use groundswell_protocol::identity::NodeId;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{sleep, timeout};

use super::request::{BULK_TIME_LIMIT, ORDER_TIME_LIMIT, SHORT_TIME_LIMIT, USUAL_TIME_LIMIT};
use super::{Call, CallError, Request, message};

/// The bytes that a member sends back.
pub type Answers = Box<dyn AsyncRead + Send + Unpin>;

/// What comes of a request: its answer, or why there is none.
pub type Reply<R> = Result<<R as Request>::Answer, CallError>;

/// Carries the bytes of calls: an agent over its links, a tool through an agent, and a test in memory.
pub trait Transport: Send + Sync {
    /// Sends `message` on a new stream. Fails with `NotConnected` if `node` is out of reach, and with `Unsupported` if
    /// its agent has no calls.
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>>;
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
            let answers = send_request(self, node, request).await?;
            Ok(AnswerStream { answers, answer_type: PhantomData })
        })
    }

    /// Sends an untyped message. New code uses [`Self::subscribe`].
    fn send(&self, node: NodeId, message: Vec<u8>) -> impl Future<Output = io::Result<Answers>> + Send {
        self.deliver(node, message)
    }

    /// Makes an untyped call with bytes. New code uses [`Self::ask_for_bytes`].
    fn call_with<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: Call,
        bytes: &[u8],
    ) -> impl Future<Output = io::Result<(T, Vec<u8>)>> + Send {
        async move {
            let answered = async {
                let mut answers = self.deliver(node, message::encode(&call, bytes)?).await?;
                message::read_answer(&mut answers).await
            };
            timeout(untyped_time_limit(&call), answered).await.map_err(|_| CallError::timed_out(node))?
        }
    }

    /// Makes an untyped call. New code uses [`Self::ask`].
    fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: Call,
    ) -> impl Future<Output = io::Result<T>> + Send {
        async move { Ok(self.call_with(node, call, &[]).await?.0) }
    }
}

fn untyped_time_limit(call: &Call) -> Duration {
    match call {
        Call::Permitted { .. } | Call::Direct { .. } => ORDER_TIME_LIMIT,
        Call::Blobs { .. } | Call::Copy { .. } | Call::Outcome { .. } | Call::AddHistory { .. } => {
            BULK_TIME_LIMIT
        }
        Call::Offer | Call::Past { .. } => SHORT_TIME_LIMIT,
        _ => USUAL_TIME_LIMIT,
    }
}

/// The answers to one request, as they arrive. Dropping it ends the call.
pub struct AnswerStream<A> {
    answers: Answers,
    answer_type: PhantomData<fn() -> A>,
}

impl<A: DeserializeOwned> AnswerStream<A> {
    /// Waits for the next answer. If this is cancelled, a part of that answer may be lost.
    pub async fn next(&mut self) -> Result<A, CallError> {
        let (answer, _) = message::read_answer(&mut self.answers).await?;
        Ok(answer)
    }
}

/// Returns the answer and the bytes that come with it, after a second attempt if the request allows one.
async fn exchange<R: Request>(
    transport: &(impl Transport + ?Sized),
    node: NodeId,
    request: &R,
) -> Result<(R::Answer, Vec<u8>), CallError> {
    let first = attempt(transport, node, request).await;
    if first.is_err()
        && let Some(pause) = R::RETRY_AFTER
    {
        sleep(pause).await;
        return attempt(transport, node, request).await;
    }
    first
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
        Ok(answer) => Ok(answer?),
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
