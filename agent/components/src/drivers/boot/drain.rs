//! Takes the machine out of service before a reboot, and puts it back.

use std::time::{Duration, Instant};

use groundswell_release::definition::BootHook;

use super::loader::Loader;
use crate::drivers::Site;
use crate::drivers::services::{first_down, stop_services};
use crate::error::WorkError;
use crate::record::Drained;
use crate::version::Version;
use crate::warning::{Condition, Warning};

const UNDRAIN_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs the `drain` hook, and stops the machine's services.
pub(super) async fn drain(site: &mut Site<'_>, version: &Version) -> Result<(), WorkError> {
    let services = site.records().boot.as_ref().map(|boot| boot.services.clone()).unwrap_or_default();
    site.records_mut().drained = Some(Drained { tree: version.tree, services });
    site.save_or_warn().await;

    let loader = Loader::of(site, version);
    loader.run_hook(BootHook::Drain).await?;

    stop_services(site.installed().statuses(), loader.hook_timeout()).await
}

/// Retries the `undrain` hook until it succeeds.
#[derive(Default)]
pub(super) struct Undrain {
    failed_at: Option<Instant>,
}

impl Undrain {
    /// Runs the hook if the machine is drained and its services are back, whichever version has booted.
    pub(super) async fn run_if_due(&mut self, site: &mut Site<'_>) {
        let Some(drained) = &site.records().drained else { return };
        if self.failed_at.is_some_and(|at| at.elapsed() < UNDRAIN_RETRY_PAUSE) {
            return;
        }
        if first_down(site.installed().statuses(), &drained.services).is_some() {
            return;
        }

        let outcome = run_undrain_hook(site, drained).await;
        let has_warned = site.is_warning_of(Condition::StillDrained);
        match outcome {
            Ok(()) => {
                self.failed_at = None;
                site.records_mut().drained = None;
                if has_warned {
                    site.set_warning(None);
                }
            }
            Err(error) => {
                self.failed_at = Some(Instant::now());
                if !has_warned {
                    site.warn(Warning::about(Condition::StillDrained, &format!(": {error}"))).await;
                }
            }
        }
    }
}

async fn run_undrain_hook(site: &Site<'_>, drained: &Drained) -> Result<(), WorkError> {
    let version = site.installed().load(drained.tree).await?;
    Loader::of(site, &version).run_hook(BootHook::Undrain).await
}
