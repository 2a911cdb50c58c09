//! The driver for settings. It renders a version's files for this machine, puts them in place, and hands them to their
//! *readers*: the services that read them.
//!
//! | module | job |
//! |---|---|
//! | `rendered` | makes this machine's files and secrets of a version: an [`Offer`] |
//! | `readers` | finds the services that read the settings, and hands an offer to each |
//! | `kept` | leaves the old settings to a reader whose next version goes with the new ones |
//! | `reader_watch` | judges the settings by their readers' health |
//!
//! A reader's side is in `crate::links` and `crate::reload`.

mod database_urls;
mod kept;
mod reader_watch;
mod readers;
mod rendered;

use std::sync::Arc;

use async_trait::async_trait;
use groundswell_measuring::{Demand, Subject};
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::Definition;
use groundswell_running::health::ProbeTarget;
use groundswell_settings::certificates;
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::span;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::reader_watch::ReaderWatch;
pub(super) use self::readers::hand_files_to_models;
use self::readers::{Reader, hand_over};
use self::rendered::{needs_secrets, remove_rendered, render};
use super::exports::Exports;
use super::{Driver, Judgement, Observer, Request, Site};
use crate::error::WorkError;
use crate::flags::server::USUAL_ADDRESS;
use crate::installation::Installation;
use crate::links::Links;
use crate::offer::{Change, Handover, HandoverStep, Offer};
use crate::permission::Permitted;
use crate::record::{SwitchRecord, SwitchStep};
use crate::status::Remarks;
use crate::version::Version;

pub(super) struct Settings {
    exports: Exports,
    watch: ReaderWatch,
    shutdown: CancellationToken,
}

impl Settings {
    pub(super) fn new(
        exports: Exports,
        demand: watch::Receiver<Demand>,
        shutdown: CancellationToken,
    ) -> Self {
        Self { exports, watch: ReaderWatch::new(demand), shutdown }
    }

    /// Returns the most important thing that an operator should see to.
    fn hint(&self, installed: &Installation) -> Option<String> {
        let offer = delivered(installed)?;
        if let Some(keepers) = kept::describe(installed) {
            return Some(keepers);
        }
        if offer.has_overlays && installed.keyring().labels().is_some_and(|now| now != offer.labels) {
            return Some(offer.old_labels().to_string());
        }
        if offer.flags.is_some() && !self.exports.serves_flags() {
            return Some(format!(
                "its flags are not served, since {USUAL_ADDRESS} is in use: set `flags` in agent.toml"
            ));
        }
        describe_overdue_secret(&offer)
    }
}

#[async_trait]
impl Driver for Settings {
    fn handles(&self, definition: &Definition) -> bool {
        definition.is_settings()
    }

    /// Renders the new files, and has the readers that will get them check them. The old files stay in place meanwhile.
    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<(), WorkError> {
        self.watch.begin_trial(version.tree, release.needs_reader);
        kept::plan(site, version.tree, &release.keepers).await?;
        let installed = site.installed();
        let check = Handover { offer: render(installed, version).await?, step: HandoverStep::Check };
        let handover = |reader: &Reader| {
            let keeps_old = reader.is_kept_from(installed, Some(version.tree));
            if keeps_old { None } else { Some(check.clone()) }
        };
        hand_over(installed, &self.shutdown, &handover).await
    }

    /// Puts the version's files in place, and has the readers take them if anything has changed.
    async fn start(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        let installed = site.installed();
        let offer = render(installed, version).await?;
        let kept = kept::render_kept(installed, version.tree).await;
        kept::await_keepers(installed, &kept).await;
        Links::shared(installed.data())
            .point_at(&kept::shared_offer(installed, &offer, &kept))
            .map_err(|error| WorkError::Blocked(format!("its link `current` cannot be made: {error}")))?;

        let mut before = delivered(installed);
        self.exports.set(installed, Some(Arc::clone(&offer)), kept.clone());
        let is_switching = switch.next != SwitchStep::Done;
        let has_changed = before.as_ref().is_some_and(|old| old.id != offer.id);
        if !is_switching && !has_changed {
            return Ok(());
        }

        if before.is_none() {
            // An earlier agent began this switch.
            before = render_previous(installed, switch).await;
        }
        let kept_before = match switch.from {
            Some(from) if is_switching => kept::render_kept(installed, from).await,
            _ => kept.clone(),
        };

        self.watch.mark_delivered();
        let handover = |reader: &Reader| {
            let before = reader.kept_offer(&kept_before).or_else(|| before.clone());
            let offer = reader.kept_offer(&kept).unwrap_or_else(|| Arc::clone(&offer));
            Some(Handover { offer, step: HandoverStep::Take { before, change: Change::of(switch) } })
        };
        let taken = hand_over(installed, &self.shutdown, &handover).await;
        site.tolerate(switch.purpose(), taken).await
    }

    async fn stop(&mut self, site: &mut Site<'_>) -> Result<(), WorkError> {
        remove_rendered(site.installed(), &[]);
        Ok(())
    }

    /// Settings that were removed must not leave their opened secrets behind.
    async fn clean_up(&mut self, site: &Site<'_>) {
        let installed = site.installed();
        if installed.current().is_some_and(|tree| installed.definition_of(tree).is_removal()) {
            remove_rendered(installed, &[]);
        }
    }
}

#[async_trait]
impl Observer for Settings {
    fn begin_watching(&mut self, site: &Site<'_>) {
        self.watch.begin(site);
    }

    fn aim(&self, site: &Site<'_>, version: &Version, probes: &mut Vec<Probe>, target: &mut ProbeTarget) {
        self.watch.aim(site.installed(), version, probes, target);
    }

    fn measure(&self, site: &Site<'_>, version: &Version, own: Subject) -> Option<Subject> {
        self.watch.measure(site.installed(), version, own)
    }

    async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        self.watch.judge(site.installed(), report)
    }

    fn is_watchful(&self) -> bool {
        self.watch.is_on()
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        let mut requests = Vec::new();
        if site.installed().current().is_none() {
            return requests;
        }

        // Files in memory can vanish, as when logind clears `/dev/shm`.
        if offers_in_use(site.installed()).iter().any(|offer| has_lost_files(offer)) {
            requests.push(Request::Start);
        }
        if let Some(offer) = delivered(site.installed()) {
            if offer.withheld_for.as_ref().is_some_and(|readers| needs_secrets(site.installed(), readers)) {
                requests.push(Request::Start);
            }
            kept::follow(site, &offer);
            let holds_key =
                offer.is_closed || certificates::holds_key(&offer.component, offer.secrets.keys());
            if holds_key && offer.is_closed == site.installed().keyring().is_fronted(&offer.component).await {
                requests.push(Request::Start);
            }
        }
        if self.watch.is_over(site) {
            remove_rendered(site.installed(), &offers_in_use(site.installed()));
            requests.push(Request::RestartProbes);
        }
        requests
    }

    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        remarks.hint = self.hint(site.installed()).or(remarks.hint.take());
    }
}

/// Returns the offer that the readers were last told of.
fn delivered(installed: &Installation) -> Option<Arc<Offer>> {
    installed.outbox().status().offer.clone()
}

fn offers_in_use(installed: &Installation) -> Vec<Arc<Offer>> {
    let status = installed.outbox().status();
    let kept = status.kept.iter().map(|(_, offer)| offer);
    status.offer.iter().chain(kept).cloned().collect()
}

fn has_lost_files(offer: &Offer) -> bool {
    let has_lost_secrets = offer.secrets_folder.as_ref().is_some_and(|folder| !folder.exists());
    has_lost_secrets || !offer.files.exists()
}

/// Renders the settings that `switch` leaves, if that is possible.
async fn render_previous(installed: &Installation, switch: SwitchRecord) -> Option<Arc<Offer>> {
    let previous = installed.load(switch.from?).await.ok()?;
    if !previous.definition.is_settings() {
        return None;
    }
    render(installed, &previous).await.ok()
}

/// Names the secret that has been due for rotation the longest, if any is.
fn describe_overdue_secret(offer: &Offer) -> Option<String> {
    let deadlines =
        offer.secrets.iter().filter_map(|(name, secret)| Some((secret.about.due_unix_s()?, name)));
    let (due_unix_s, name) = deadlines.min()?;
    let late_ms = unix_ms().checked_sub(due_unix_s.saturating_mul(1000))?;
    Some(format!("the secret {name} has been due for {}: run `swell secret rotate`", span(late_ms)))
}
