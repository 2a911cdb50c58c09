//! The client's calls for past releases, settings and snapshots.

use std::time::Duration;

use groundswell_http::Body;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::ArchivedRelease;
use hyper::Method;

use super::{Client, ClientError, decode, read_body, request};
use crate::messages::ERROR_MAX;
use crate::settings::{FlagList, SettingsView};
use crate::snapshots::{SnapshotVerdict, SnapshotView};

/// A snapshot may be as large as a disk.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

impl Client {
    /// Returns the archived releases of a component, unverified.
    pub async fn releases(&self, component: &ComponentName) -> Result<Vec<ArchivedRelease>, ClientError> {
        self.get(&format!("/v1/releases/{component}")).await
    }

    /// Returns the version of the settings that is active on the agent's machine.
    pub async fn settings(&self, component: &ComponentName) -> Result<SettingsView, ClientError> {
        self.get(&format!("/v1/settings/{component}")).await
    }

    pub async fn flags(&self) -> Result<FlagList, ClientError> {
        self.get("/v1/flags").await
    }

    /// Lists a component's snapshots, the oldest first.
    pub async fn snapshots(&self, component: &ComponentName) -> Result<Vec<SnapshotView>, ClientError> {
        self.get(&format!("/v1/snapshots/{component}")).await
    }

    pub async fn verify_snapshot(
        &self,
        component: &ComponentName,
        id: u64,
    ) -> Result<SnapshotVerdict, ClientError> {
        let asked = request(Method::POST, &format!("/v1/snapshots/{component}/{id}/verify"), Body::empty());
        let answer = self.send(asked, SNAPSHOT_TIMEOUT).await?;
        decode(&read_body(answer, ERROR_MAX).await?)
    }

    /// Removes a snapshot. Without `force`, it fails with `Refused` for one that is pinned.
    pub async fn remove_snapshot(
        &self,
        component: &ComponentName,
        id: u64,
        force: bool,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/snapshots/{component}/{id}?force={force}");
        self.send(request(Method::DELETE, &path, Body::empty()), SNAPSHOT_TIMEOUT).await.map(drop)
    }
}
