//! Makes calls to any member through the client's agent.

use std::io;

use futures::TryStreamExt;
use futures::future::BoxFuture;
use groundswell_protocol::identity::NodeId;
use http_body_util::BodyExt;
use hyper::Method;
use tokio_util::io::StreamReader;

use super::{Client, ClientError, ClientErrorKind, IMPORT_TIMEOUT, request};
use crate::calls::{Answers, Transport};

impl Transport for Client {
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>> {
        Box::pin(async move {
            let request = request(Method::POST, &format!("/v1/calls/{node}"), message.into());
            let sent = self.send(request, IMPORT_TIMEOUT).await;
            let answer = sent.map_err(to_io_error)?;
            let body = answer.into_response().into_body().into_data_stream();
            Ok(Box::new(StreamReader::new(body.map_err(io::Error::other))) as Answers)
        })
    }

    fn is_for_commands(&self) -> bool {
        true
    }
}

fn to_io_error(error: ClientError) -> io::Error {
    // An agent that has failed may have passed the call on before.
    let kind = if error.kind == ClientErrorKind::AgentFailure {
        io::ErrorKind::ConnectionAborted
    } else {
        io::ErrorKind::NotConnected
    };
    io::Error::new(kind, error.why)
}
