//! Waits until a version that was just started is ready, as its definition's `[ready]` says.

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::Ready;
use groundswell_running::service::ServiceError;

use crate::drivers::{Site, until_serving};
use crate::probes::ProbeRun;
use crate::version::Version;

/// How often a starting container is probed. An image's own period is meant for later, and each try there takes three
/// processes.
const CONTAINER_READY_PERIOD_MS: u32 = 500;

/// Returns once the version is ready. Fails if a process ends first, or the time in `within` is up.
pub(super) async fn wait_until_ready(site: &Site<'_>, version: &Version) -> Result<(), ServiceError> {
    let supervisor = site.supervisor();
    supervisor.wait_until_running().await?;

    let within = site.time_to_start(version);
    let mut why = "its probe gave no answer".to_owned();
    tokio::select! {
        biased;
        () = probe_until_ready(site, version, &mut why) => return Ok(()),
        outcome = supervisor.watch_current(within) => outcome?,
    }

    why += "; if it needs longer, raise `within` in [ready]";
    let name = format!("{} {}", site.installed().name(), version.name);
    Err(ServiceError::NotReady { name, within, why })
}

/// Probes without a time limit. It keeps `last_failure` up to date, for the caller that gives up on it.
async fn probe_until_ready(site: &Site<'_>, version: &Version, last_failure: &mut String) {
    let definition = &version.definition;
    until_serving(site, definition, last_failure).await;
    let Ready::Probe { probe, .. } = &definition.ready else { return };

    let period_ms =
        if definition.container().is_some() { CONTAINER_READY_PERIOD_MS } else { probe.period_ms };
    let probe = Probe { failure_threshold: 1, period_ms, ..probe.clone() };
    let mut run = ProbeRun::unmeasured(site, version, probe);
    loop {
        let report = run.next().await;
        match report.health {
            Health::Healthy => return,
            Health::Unhealthy => *last_failure = report.note,
            Health::Unknown => {}
        }
    }
}
