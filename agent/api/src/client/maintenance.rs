//! The client's call that runs a maintenance job.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Client, ClientError};
use crate::maintenance::{RunAnswer, RunRequest};

impl Client {
    /// Runs a job, and waits until it has ended, however long that takes.
    pub async fn run_job(&self, job: &str, request: RunRequest) -> Result<RunAnswer, ClientError> {
        let job = utf8_percent_encode(job, NON_ALPHANUMERIC);
        self.post_and_wait(&format!("/v1/maintenance/{job}/run"), &request).await
    }
}
