//! Finds what an upgrade leaves out, which keeps the command from reporting success.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::upgrades::{UpgradeOffer, Withheld};
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_release::definition::Upgrade;
use groundswell_units::formatting::literal;
use groundswell_units::formatting::{truncated_join, truncated_list};
use serde::Serialize;

use super::PACKAGES_SHOWN;
use super::survey::{Survey, Wanted};
use super::work::Work;
use crate::risks::Risk;

const ERRORS_SHOWN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    /// Something is out of order, and has to be mended.
    Fault,
    /// The rollout has not brought what was asked for.
    Missing,
    HeldFix,
    NotAllowed,
    Off,
    /// Nothing that was asked for is missing.
    Note,
}

/// One remark, with all machines that it is true of.
#[derive(Debug, Serialize)]
pub struct Gap {
    kind: Kind,
    machines: Vec<NodeId>,
    why: String,
}

impl Gap {
    pub fn describe(&self, wording: &Wording) -> String {
        format!("on {}, {}", wording.machines(&self.machines), literal(&self.why))
    }

    /// Returns the consent with which it does not count.
    fn risk(&self) -> Option<Risk> {
        match self.kind {
            Kind::HeldFix => Some(Risk::HeldUpdates),
            Kind::NotAllowed | Kind::Off => Some(Risk::SkippedMachines),
            Kind::Fault | Kind::Missing | Kind::Note => None,
        }
    }

    /// Whether it stands between the command and success.
    pub(super) fn counts(&self, accepts: impl Fn(Risk) -> bool) -> bool {
        self.kind != Kind::Note && !self.risk().is_some_and(accepts)
    }
}

/// Says what to do about gaps that count.
pub fn remedy(gaps: &[Gap]) -> String {
    let options = BTreeSet::from_iter(gaps.iter().filter_map(Gap::risk).map(|risk| risk.to_string()));
    if options.is_empty() {
        return "fix that, and run the command again".to_owned();
    }
    let options = Vec::from_iter(options).join(" ");
    format!("fix that, and run the command again; to acknowledge what is left out on purpose, add {options}")
}

/// Returns what a release for these answers would leave out.
pub(super) fn foreseen(survey: &Survey) -> Vec<Gap> {
    group(survey, |node| remarks(node, survey, Kind::Off))
}

/// Returns what is left out once the rollout is done. A machine that is off takes the release when it is back.
pub(super) fn remaining(before: &Survey, after: &Survey, work: &Work, upgrade: &Upgrade) -> Vec<Gap> {
    group(after, |node| {
        let mut found = remarks(node, after, Kind::Note);
        let Some(offer) = after.offers.get(node).filter(|offer| offer.is_allowed) else { return found };
        let earlier = before.offers.get(node);
        let missing = missing_packages(node, earlier, offer, upgrade, after.wanted);
        if !missing.is_empty() {
            let names = truncated_list(&missing, PACKAGES_SHOWN);
            found.push((Kind::Missing, format!("updates are not installed: {names}")));
        }
        let is_same_boot = earlier.is_some_and(|earlier| earlier.boot_id == offer.boot_id);
        if offer.needs_reboot || (work.reboots.contains(node) && is_same_boot) {
            found.push((Kind::Missing, "a reboot is still due".to_owned()));
        }
        found
    })
}

/// Returns the signed packages that a machine lacks, and its pending security updates.
fn missing_packages(
    node: &NodeId,
    earlier: Option<&UpgradeOffer>,
    offer: &UpgradeOffer,
    upgrade: &Upgrade,
    wanted: Wanted,
) -> Vec<String> {
    let pending = &offer.pending;
    let mut missing = BTreeSet::from_iter(
        pending.packages.iter().filter(|package| package.is_security).map(|package| &package.name),
    );
    let known = earlier.map(|earlier| &earlier.pending).filter(|earlier| !earlier.system.is_empty());
    // The upgrade itself may have changed the sources.
    let system = &known.unwrap_or(pending).system;
    let signed = match upgrade.versions_for(node, system) {
        _ if !upgrade.is_for(node) => BTreeMap::new(),
        Some(versions) => versions,
        // It could not say what it has, and nothing was signed for its system.
        None => {
            let unsigned = pending.packages.iter().filter(|package| wanted.includes(package));
            unsigned.map(|package| (package.name.clone(), package.to.clone())).collect()
        }
    };

    // A package that is held by now, or whose source is gone, is no longer pending either.
    for package in known.iter().flat_map(|earlier| &earlier.packages) {
        let is_unchanged =
            package.from.is_some() && pending.installed.get(&package.name) == package.from.as_ref();
        let is_kept_back = pending.former_system.is_none() && pending.kept_back.contains(&package.name);
        if signed.contains_key(&package.name) && (is_unchanged || is_kept_back) {
            missing.insert(&package.name);
        }
    }
    let is_signed = |name: &String, version: &String| signed.get(name) == Some(version);
    missing.extend(
        pending
            .packages
            .iter()
            .filter(|package| is_signed(&package.name, &package.to))
            .map(|package| &package.name),
    );
    missing.into_iter().cloned().collect()
}

fn group(survey: &Survey, remarks_on: impl Fn(&NodeId) -> Vec<(Kind, String)>) -> Vec<Gap> {
    let mut groups: BTreeMap<(Kind, String), Vec<NodeId>> = BTreeMap::new();
    for node in &survey.chosen {
        for remark in remarks_on(node) {
            groups.entry(remark).or_default().push(*node);
        }
    }
    groups.into_iter().map(|((kind, why), machines)| Gap { kind, machines, why }).collect()
}

/// `if_off` says how it counts that the machine is off.
fn remarks(node: &NodeId, survey: &Survey, if_off: Kind) -> Vec<(Kind, String)> {
    const UNKNOWN: &str = "there is no answer, so what is pending there is not known";
    let Some(offer) = survey.offers.get(node) else {
        return match survey.errors.get(node) {
            Some(error) => vec![(Kind::Fault, format!("{UNKNOWN}: {error}"))],
            // A device is away most of the time.
            None if survey.devices.contains(node) => vec![(Kind::Note, UNKNOWN.to_owned())],
            None => vec![(if_off, UNKNOWN.to_owned())],
        };
    };
    if !offer.is_allowed {
        let why = "upgrades are not allowed: run `swell join --allow upgrades` there";
        return vec![(Kind::NotAllowed, why.to_owned())];
    }

    let pending = &offer.pending;
    let mut remarks = Vec::from_iter(offer.obstacle.clone().map(|why| (Kind::Fault, why)));
    if !pending.list_errors.is_empty() {
        let errors = truncated_join(&pending.list_errors, "; ", ERRORS_SHOWN);
        remarks.push((Kind::Fault, format!("`apt-get update` fails, so more may be pending: {errors}")));
    }
    for kind in [Kind::Fault, Kind::HeldFix, Kind::Note] {
        let withheld =
            Vec::from_iter(pending.withheld.iter().filter(|update| kind_of(update, survey.wanted) == kind));
        if withheld.is_empty() {
            continue;
        }
        let what =
            if withheld.iter().all(|update| update.is_security) { "security updates" } else { "updates" };
        remarks.push((
            kind,
            format!("{what} are kept back: {}", truncated_join(&withheld, "; ", PACKAGES_SHOWN)),
        ));
    }
    if pending.former_system.is_none() && !pending.kept_back.is_empty() {
        let names = truncated_list(&pending.kept_back, PACKAGES_SHOWN);
        let why =
            format!("updates are kept back: {names}; its agent is too old to tell if they are for security");
        remarks.push((Kind::HeldFix, why));
    }
    remarks
}

fn kind_of(withheld: &Withheld, wanted: Wanted) -> Kind {
    if withheld.why.is_fault() && (withheld.is_security || wanted == Wanted::AllUpdates) {
        Kind::Fault
    } else if withheld.is_security {
        Kind::HeldFix
    } else {
        Kind::Note
    }
}

#[cfg(test)]
mod tests {
    use groundswell_api::upgrades::Hindrance;
    use groundswell_release::sample::node;

    use super::super::survey::sample::{offer, survey};
    use super::*;

    fn counting(gaps: &[Gap]) -> Vec<Kind> {
        gaps.iter().filter(|gap| gap.counts(|_| false)).map(|gap| gap.kind).collect()
    }

    fn withholding(why: Hindrance, is_security: bool) -> UpgradeOffer {
        let mut offer = offer("a", &[]);
        offer.pending.withheld = vec![Withheld { name: "curl".to_owned(), why, is_security }];
        offer
    }

    /// The first machine has installed `vim`. The second was offered that too, and now answers this.
    fn after_rollout(second: Option<UpgradeOffer>) -> Vec<Kind> {
        let pending = Some(offer("a", &[("vim", "2")]));
        let before = survey(Wanted::AllUpdates, &[pending.clone(), pending]);
        let work = Work::of(&before, &Wording::sample()).unwrap();
        let after = survey(Wanted::AllUpdates, &[Some(offer("a", &[])), second]);
        counting(&remaining(&before, &after, &work, &work.to_upgrade(&before, 30)))
    }

    #[test]
    fn a_machine_that_cannot_tell_is_not_up_to_date() {
        let kinds = |second| counting(&foreseen(&survey(Wanted::Security, &[Some(offer("a", &[])), second])));
        let mut cut_off = offer("a", &[]);
        cut_off.pending.list_errors = vec!["no key".to_owned()];
        assert_eq!(kinds(Some(offer("a", &[]))), []);
        assert_eq!(kinds(Some(cut_off)), [Kind::Fault]);
        assert_eq!(
            kinds(Some(UpgradeOffer { obstacle: Some("locked".to_owned()), ..offer("a", &[]) })),
            [Kind::Fault]
        );
        assert_eq!(kinds(Some(UpgradeOffer::default())), [Kind::NotAllowed]);
        assert_eq!(kinds(None), [Kind::Off]);
    }

    #[test]
    fn only_a_chosen_hindrance_can_be_acknowledged() {
        let counts = |why, is_security, accepts: bool| {
            let gaps = foreseen(&survey(Wanted::Security, &[Some(withholding(why, is_security))]));
            gaps[0].counts(|risk| accepts && risk == Risk::HeldUpdates)
        };
        assert!(counts(Hindrance::Held, true, false));
        assert!(!counts(Hindrance::Held, true, true));
        assert!(!counts(Hindrance::Held, false, false));
        assert!(counts(Hindrance::FullBoot, true, true));
    }

    #[test]
    fn a_rollout_that_is_done_proves_nothing() {
        assert_eq!(after_rollout(Some(offer("a", &[]))), []);
        assert_eq!(after_rollout(Some(offer("a", &[("vim", "2")]))), [Kind::Missing]);
        assert_eq!(after_rollout(Some(offer("a", &[("ssl", "2")]))), [Kind::Missing]);
        assert_eq!(
            after_rollout(Some(UpgradeOffer { needs_reboot: true, ..offer("a", &[]) })),
            [Kind::Missing]
        );
        // Its repository is gone, so nothing is pending there.
        let mut unsubscribed = offer("b", &[]);
        unsubscribed.pending.installed.insert("vim".to_owned(), "0".to_owned());
        assert_eq!(after_rollout(Some(unsubscribed)), [Kind::Missing]);
        // This ordinary update has come out since.
        assert_eq!(after_rollout(Some(offer("a", &[("vim", "3")]))), []);
    }

    #[test]
    fn a_machine_that_is_off_catches_up_but_one_that_fails_to_answer_counts() {
        assert_eq!(after_rollout(None), []);
        let mut survey = survey(Wanted::Security, &[None]);
        survey.errors.insert(node(1), "it does not answer".to_owned());
        let work = Work::default();
        assert_eq!(
            counting(&remaining(&survey, &survey, &work, &work.to_upgrade(&survey, 30))),
            [Kind::Fault]
        );
    }
}
