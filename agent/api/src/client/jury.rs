//! Completes a status with what only [jurors](crate::jury) know.

use groundswell_protocol::node::status::{RolloutStatus, Status};

use super::Client;

impl Client {
    /// Fetches the votes of the wanted rollouts from their jurors, where the agent does not count them itself.
    pub async fn add_votes(&self, status: &mut Status, is_wanted: impl Fn(&RolloutStatus) -> bool) {
        self.juror_views.complete(self, status, is_wanted).await;
    }
}
