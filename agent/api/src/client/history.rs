//! The client's calls for the audit log, timelines and receivers.

use std::io::Write;

use axum::body::{Body, Bytes};
use groundswell_protocol::facts::RolloutId;
use http_body_util::BodyExt;
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, Client, ClientError, ClientErrorKind, request};
use crate::messages::ANSWER_MAX;
use crate::timeline::Step;

impl Client {
    /// Copies the audit log as it is on the agent's disk. `NotFound` if the agent is too old to have one.
    pub async fn copy_audit_log(&self, out: &mut impl Write) -> Result<(), ClientError> {
        let mut body =
            self.send(request(Method::GET, "/v1/history", Body::empty()), ANSWER_TIMEOUT).await?.into_body();
        while let Some(frame) =
            timeout(ANSWER_TIMEOUT, body.frame()).await.map_err(|_| ClientError::timed_out(ANSWER_TIMEOUT))?
        {
            let frame = frame.map_err(|error| ClientError::interrupted(error.to_string()))?;
            out.write_all(&frame.into_data().unwrap_or_default()).map_err(|error| {
                let todo = "make room in the temporary folder, or set TMPDIR";
                ClientError::new(
                    ClientErrorKind::Disk,
                    "cannot keep a copy of the history",
                    error.to_string(),
                    todo,
                )
            })?;
        }
        Ok(())
    }

    /// The `last` lines of the audit log.
    pub async fn audit_lines(&self, last: u32) -> Result<Bytes, ClientError> {
        self.bytes(request(Method::GET, &format!("/v1/history?last={last}"), Body::empty()), ANSWER_MAX).await
    }

    /// All but the first `skipped` steps of a rollout since the agent started.
    pub async fn timeline(&self, rollout: RolloutId, skipped: usize) -> Result<Vec<Step>, ClientError> {
        self.json(request(
            Method::GET,
            &format!("/v1/rollouts/{rollout}/timeline?skip={skipped}"),
            Body::empty(),
        ))
        .await
    }

    /// Waits until a test message is delivered, or has failed.
    pub async fn test_receiver(&self, name: &str) -> Result<(), ClientError> {
        self.post_and_wait(
            &format!("/v1/receivers/{}/test", utf8_percent_encode(name, NON_ALPHANUMERIC)),
            &(),
        )
        .await
    }
}
