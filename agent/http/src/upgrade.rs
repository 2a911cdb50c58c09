//! Takes a connection over after the answer `101 Switching Protocols`.

use std::io;

use futures::future::BoxFuture;
use hyper::Request;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::client::{Answer, with_cause};
use crate::{Body, Stream};

/// Returns the server's end, once its answer is sent.
pub fn of_request(request: Request<Body>) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
    Box::pin(take_over(hyper::upgrade::on(request)))
}

/// Returns the client's end.
pub fn of_answer(answer: Answer) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
    Box::pin(take_over(hyper::upgrade::on(answer.into_response())))
}

async fn take_over(upgrade: OnUpgrade) -> io::Result<Box<dyn Stream>> {
    let connection = upgrade.await.map_err(with_cause)?;
    Ok(Box::new(TokioIo::new(connection)))
}
