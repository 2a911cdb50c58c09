//! Fetches the signed releases behind a status, for the page, the console and `swell status`.

use std::time::Duration;

use futures::StreamExt as _;
use groundswell_api::Client;
use groundswell_explain::model::releases::Releases;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::rollback::PastRelease;

const REQUESTS_AT_ONCE: usize = 4;
const FETCH_WITHIN: Duration = Duration::from_secs(5);

/// Fetches what `releases` lacks. Whatever fails or is slow is left to the next call, since a view must show the fleet all the
/// same. It then goes by what the machines report.
pub async fn update(releases: &mut Releases, status: &Status, client: &Client) {
    releases.forget_untracked(status);
    let missing = releases.missing(status);
    if !missing.is_empty() {
        let _ = tokio::time::timeout(FETCH_WITHIN, fetch(releases, missing, client)).await;
    }
}

async fn fetch(releases: &mut Releases, missing: Vec<RolloutId>, client: &Client) {
    let Ok(Ok(bundle)) = client.trust().await.map(FleetBundle::from_facts) else { return };
    let requests = futures::stream::iter(missing).map(|id| async move { (id, client.release(id).await) });
    let mut answers = requests.buffer_unordered(REQUESTS_AT_ONCE);
    while let Some((id, answer)) = answers.next().await {
        let Ok(facts) = answer else { continue };
        let release = facts.into_iter().find_map(|fact| PastRelease::of(fact, &bundle));
        releases.insert(id, release.map(|release| release.manifest));
    }
}
