//! The client's calls for steering components.

use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, ClientError, ClientErrorKind, Lines, decode, json_request, read_body};
use crate::components::{Action, ActionOutcome};
use crate::diff::{DiffRequest, VersionDiff};
use crate::logs::{LogItem, LogLine, LogRequest};
use crate::messages::{ANSWER_MAX, ComponentList, LINE_MAX};
use crate::versions::{CleanReport, CleanRequest, History};

impl Client {
    pub async fn components(&self) -> Result<ComponentList, ClientError> {
        self.get("/v1/components").await
    }

    /// Has a component carry out an action, and waits until it is done, however long that takes.
    pub async fn act(
        &self,
        component: &ComponentName,
        action: &Action,
    ) -> Result<ActionOutcome, ClientError> {
        self.post_and_wait(&format!("/v1/components/{component}/actions"), action).await
    }

    pub async fn history(&self, component: &ComponentName) -> Result<History, ClientError> {
        self.get(&format!("/v1/components/{component}/history")).await
    }

    /// Compares two versions that are on the agent's machine.
    pub async fn diff(
        &self,
        component: &ComponentName,
        request: &DiffRequest,
    ) -> Result<VersionDiff, ClientError> {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("from", &request.from), ("to", &request.to), ("path", &request.path)])
            .finish();
        if query.len() > LINE_MAX / 2 {
            let kind = ClientErrorKind::BadInput;
            let todo = "see `swell component history`";
            return Err(ClientError::new(kind, "cannot compare the versions", "a name is too long", todo));
        }
        let path = format!("/v1/components/{component}/diff?{query}&stat={}", request.stat);
        self.get(&path).await
    }

    /// Removes old versions from the agent's machine.
    pub async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, ClientError> {
        self.post_and_wait("/v1/clean", request).await
    }

    pub async fn logs(
        &self,
        component: &ComponentName,
        request: &LogRequest,
    ) -> Result<LogReader, ClientError> {
        let LogRequest { lines, follow, since_s, grep } = request;
        let since = since_s.map(|seconds| format!("&since_s={seconds}")).unwrap_or_default();
        let grep = utf8_percent_encode(grep, NON_ALPHANUMERIC);
        let path =
            format!("/v1/components/{component}/logs?lines={lines}&follow={follow}&grep={grep}{since}");
        self.lines(&path).await.map(LogReader)
    }

    /// Posts JSON, and waits for the answer without a time limit.
    pub(super) async fn post_and_wait<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let answer = self.send(json_request(Method::POST, path, body)?, Duration::MAX).await?;
        decode(&read_body(answer, ANSWER_MAX).await?)
    }
}

/// A component's output.
pub struct LogReader(Lines);

impl LogReader {
    /// Waits for the next line, and is cancel-safe. Returns `None` after the last, or once the agent stops.
    pub async fn next(&mut self) -> Result<Option<LogLine>, ClientError> {
        let Some(json) = self.0.next("output").await? else { return Ok(None) };
        match decode(json)? {
            LogItem::Line(line) => Ok(Some(line)),
            LogItem::Error { error } => {
                let todo = "check that the agent's user may read it";
                Err(ClientError::new(ClientErrorKind::Disk, "cannot read the output", error, todo))
            }
        }
    }
}
