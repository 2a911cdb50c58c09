//! The client's calls for the audit log, timelines and receivers.

use std::io::Write;

use groundswell_http::Body;
use groundswell_protocol::facts::RolloutId;
use hyper::Method;
use hyper::body::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, Client, ClientError, ClientErrorKind, request};
use crate::messages::ANSWER_MAX;
use crate::timeline::Step;

impl Client {
    /// Copies the audit log as it is on the agent's disk.
    pub async fn copy_audit_log(&self, out: &mut impl Write) -> Result<(), ClientError> {
        let mut answer =
            self.send(request(Method::GET, "/v1/history", Body::empty()), ANSWER_TIMEOUT).await?;
        while let Some(bytes) = timeout(ANSWER_TIMEOUT, answer.next())
            .await
            .map_err(|_| ClientError::timed_out(ANSWER_TIMEOUT))?
            .map_err(|error| ClientError::interrupted(&error))?
        {
            out.write_all(&bytes).map_err(|error| {
                let todo = "make room in the temporary directory, or set TMPDIR";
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

    /// Returns the `last` lines of the audit log.
    pub async fn audit_lines(&self, last: u32) -> Result<Bytes, ClientError> {
        self.bytes(request(Method::GET, &format!("/v1/history?last={last}"), Body::empty()), ANSWER_MAX).await
    }

    /// Returns all but the first `skipped` steps of a rollout since the agent started.
    pub async fn timeline(&self, rollout: RolloutId, skipped: usize) -> Result<Vec<Step>, ClientError> {
        self.get(&format!("/v1/rollouts/{rollout}/timeline?skip={skipped}")).await
    }

    /// Sends a test message, and waits until it is delivered, or has failed.
    pub async fn test_receiver(&self, name: &str) -> Result<(), ClientError> {
        self.post_and_wait(
            &format!("/v1/receivers/{}/test", utf8_percent_encode(name, NON_ALPHANUMERIC)),
            &(),
        )
        .await
    }
}
