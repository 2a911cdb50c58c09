//! Makes calls to any member through the client's agent.

use std::io;

use futures::TryStreamExt;
use groundswell_protocol::identity::NodeId;
use http_body_util::BodyExt;
use hyper::Method;
use tokio_util::io::StreamReader;

use super::{Client, ClientErrorKind, IMPORT_TIMEOUT, request};
use crate::calls::{Answers, Caller};

impl Caller for Client {
    async fn send(&self, node: NodeId, message: Vec<u8>) -> io::Result<Answers> {
        let sent = Self::send(
            self,
            request(Method::POST, &format!("/v1/calls/{node}"), message.into()),
            IMPORT_TIMEOUT,
        )
        .await;
        let answer = sent.map_err(|error| match error.kind {
            ClientErrorKind::NotFound => {
                io::Error::new(io::ErrorKind::Unsupported, "this needs agent 0.2.0 or later")
            }
            _ => io::Error::new(io::ErrorKind::NotConnected, error.why),
        })?;
        let body = answer.into_response().into_body();
        Ok(Box::new(StreamReader::new(body.into_data_stream().map_err(io::Error::other))))
    }
}
