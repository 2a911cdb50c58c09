//! Settings: makes this machine's files of a version, puts them in place, and has the services that read them take them.
//!
//! | module | job |
//! |---|---|
//! | `rendering` | makes this machine's files and secrets of a version: an [`Offer`] |
//! | `readers` | finds the services that read the settings, and hands an offer to each |
//! | `keeping` | leaves the old settings to a reader whose next version goes with the new ones |
//! | `judging` | judges the settings by their readers' health |
//!
//! A reader's side is in `crate::links` and `crate::reload`.

mod judging;
mod keeping;
mod readers;
mod rendering;

use std::sync::Arc;

use async_trait::async_trait;
use groundswell_measuring::{Demand, Subject};
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::Definition;
use groundswell_running::health::ProbeTarget;
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::span;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::judging::ReaderWatch;
use self::readers::{Reader, hand_over};
use self::rendering::{remove_rendered, render};
use super::exports::Exports;
use super::{Driver, Judgement, Observer, Request, Site};
use crate::error::WorkError;
use crate::flags::server::USUAL_ADDRESS;
use crate::installation::Installation;
use crate::links::Links;
use crate::offer::{Handover, HandoverStep, Offer};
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

    /// What an operator should see to.
    fn hint(&self, installed: &Installation) -> Option<String> {
        let offer = delivered(installed)?;
        if let Some(keepers) = keeping::describe(installed) {
            return Some(keepers);
        }
        if offer.has_overlays && installed.keyring().labels().is_some_and(|now| now != offer.labels) {
            return Some(offer.describe_old_labels());
        }
        if offer.flags.is_some() && !self.exports.serves_flags() {
            return Some(format!(
                "its flags are not served, since {USUAL_ADDRESS} is in use: set `flags` in agent.toml"
            ));
        }
        let secrets = offer.secrets.iter();
        let (due, name) =
            secrets.filter_map(|(name, secret)| Some((secret.about.due_unix_s()?, name))).min()?;
        let late_ms = unix_ms().checked_sub(due.saturating_mul(1000))?;
        Some(format!("the secret {name} has been due for {}: run `swell secret rotate`", span(late_ms)))
    }
}

#[async_trait]
impl Driver for Settings {
    fn handles(&self, definition: &Definition) -> bool {
        definition.is_settings()
    }

    /// The old files stay in place meanwhile.
    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<(), WorkError> {
        keeping::plan(site, version.tree, &release.keepers).await?;
        let installed = site.installed();
        let check = Handover { offer: render(installed, version).await?, step: HandoverStep::Check };
        let handover =
            |reader: &Reader| (!reader.is_kept_from(installed, Some(version.tree))).then(|| check.clone());
        hand_over(installed, &self.shutdown, &handover).await
    }

    async fn start(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        let installed = site.installed();
        let offer = render(installed, version).await?;
        let kept = keeping::render_kept(installed, version.tree).await;
        keeping::await_keepers(installed, &kept).await;
        Links::shared(installed.data())
            .point_at(&keeping::shared_offer(installed, &offer, &kept))
            .map_err(|error| WorkError::Blocked(format!("its link `current` cannot be made: {error}")))?;
        let mut before = delivered(installed);
        self.exports.set(installed, Some(Arc::clone(&offer)), kept.clone());
        if switch.next == SwitchStep::Done && before.as_ref().is_none_or(|old| old.id == offer.id) {
            return Ok(());
        }
        if let Some(from) = switch.from.filter(|_| before.is_none())
            && let Some(old) = installed.load(from).await.ok().filter(|old| old.definition.is_settings())
        {
            // An earlier agent began this switch.
            before = render(installed, &old).await.ok();
        }
        let kept_before = match switch.from.filter(|_| switch.next != SwitchStep::Done) {
            Some(from) => keeping::render_kept(installed, from).await,
            None => kept.clone(),
        };
        self.watch.mark_delivered();
        let handover = |reader: &Reader| {
            let before = reader.kept_offer(&kept_before).or_else(|| before.clone());
            let offer = reader.kept_offer(&kept).unwrap_or_else(|| Arc::clone(&offer));
            Some(Handover { offer, step: HandoverStep::Take { before, is_revert: switch.is_revert } })
        };
        let taken = hand_over(installed, &self.shutdown, &handover).await;
        site.tolerate(switch.is_revert, taken).await
    }

    async fn stop(&mut self, site: &mut Site<'_>) -> Result<(), WorkError> {
        remove_rendered(site.installed(), &[]);
        Ok(())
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

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        let mut requests = Vec::new();
        if site.installed().current().is_none() {
            return requests;
        }
        // Files in memory can vanish, as when logind clears `/dev/shm`.
        let is_whole =
            |offer: &Arc<Offer>| offer.secrets_folder.iter().chain([&offer.files]).all(|at| at.exists());
        if !offers_in_use(site.installed()).iter().all(is_whole) {
            requests.push(Request::Start);
        }
        if let Some(offer) = delivered(site.installed()) {
            keeping::follow(site, &offer);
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

/// What the readers were last told of.
fn delivered(installed: &Installation) -> Option<Arc<Offer>> {
    installed.outbox().status().offer.clone()
}

fn offers_in_use(installed: &Installation) -> Vec<Arc<Offer>> {
    let status = installed.outbox().status();
    status.offer.iter().chain(status.kept.iter().map(|(_, offer)| offer)).cloned().collect()
}
