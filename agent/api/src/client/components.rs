//! The client's calls for steering components.

use std::time::Duration;

use axum::body::Body;
use groundswell_protocol::trust::names::ComponentName;
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ANSWER_TIMEOUT, Client, ClientError, ClientErrorKind, json_request, read_body, request};
use crate::components::{Action, ActionOutcome};
use crate::diff::{DiffRequest, VersionDiff};
use crate::logs::{LogItem, LogLine, LogRequest};
use crate::messages::{ANSWER_MAX, ComponentList, LINE_MAX};
use crate::versions::{CleanReport, CleanRequest, History};

impl Client {
    pub async fn components(&self) -> Result<ComponentList, ClientError> {
        self.json(request(Method::GET, "/v1/components", Body::empty())).await
    }

    /// Waits until it is done, however long that takes.
    pub async fn act(
        &self,
        component: &ComponentName,
        action: &Action,
    ) -> Result<ActionOutcome, ClientError> {
        self.post_and_wait(&format!("/v1/components/{component}/actions"), action).await
    }

    pub async fn history(&self, component: &ComponentName) -> Result<History, ClientError> {
        self.json(request(Method::GET, &format!("/v1/components/{component}/history"), Body::empty())).await
    }

    pub async fn diff(
        &self,
        component: &ComponentName,
        which: &DiffRequest,
    ) -> Result<VersionDiff, ClientError> {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("from", &which.from), ("to", &which.to), ("path", &which.path)])
            .finish();
        if query.len() > LINE_MAX / 2 {
            let (kind, todo) = (ClientErrorKind::BadInput, "see `swell component history`");
            return Err(ClientError::new(kind, "cannot compare the versions", "a name is too long", todo));
        }
        let path = format!("/v1/components/{component}/diff?{query}&stat={}", which.stat);
        self.json(request(Method::GET, &path, Body::empty())).await
    }

    pub async fn clean(&self, what: &CleanRequest) -> Result<CleanReport, ClientError> {
        self.post_and_wait("/v1/clean", what).await
    }

    pub async fn logs(&self, component: &ComponentName, which: LogRequest) -> Result<LogReader, ClientError> {
        let path = format!("/v1/components/{component}/logs?lines={}&follow={}", which.lines, which.follow);
        let response = self.send(request(Method::GET, &path, Body::empty()), ANSWER_TIMEOUT).await?;
        Ok(LogReader { body: response.into_body(), buffer: Vec::new(), taken: 0 })
    }

    pub(super) async fn post_and_wait<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let response = self.send(json_request(Method::POST, path, body)?, Duration::MAX).await?;
        decode(&read_body(response.into_body(), ANSWER_MAX).await?)
    }
}

/// A component's output.
pub struct LogReader {
    body: Incoming,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were returned.
    taken: usize,
}

impl LogReader {
    /// `None` after the last line, or once the agent stops. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<LogLine>, ClientError> {
        loop {
            let rest = &self.buffer[self.taken..];
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                self.taken += end + 1;
                return match decode(&rest[..end])? {
                    LogItem::Line(line) => Ok(Some(line)),
                    LogItem::Error { error } => {
                        let todo = "check that the agent's user may read it";
                        Err(ClientError::new(ClientErrorKind::Disk, "cannot read the output", error, todo))
                    }
                };
            }
            if rest.len() > LINE_MAX {
                return Err(ClientError::invalid_response("a line of output is too long"));
            }
            self.buffer.drain(..std::mem::take(&mut self.taken));
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            let frame = frame.map_err(|error| ClientError::interrupted(error.to_string()))?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(bytes).map_err(|error| ClientError::invalid_response(error.to_string()))
}
