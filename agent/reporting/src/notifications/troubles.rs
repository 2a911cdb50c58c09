//! The notices about what runs: an unhealthy service, a missing replica, a machine that stays behind, a full disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::TroubleKind;
use groundswell_config::receivers::{EventKind, Severity};
use groundswell_explain::Wording;
use groundswell_explain::health::attention::{self, Item};
use groundswell_explain::health::components::installations;
use groundswell_protocol::digest::Digest;

use super::notice::{Notice, Subject};

/// A restart or a recall often mends a service sooner.
const UNHEALTHY_FOR: Duration = Duration::from_secs(20);
/// The fleet places a replica anew within this time.
const MISSING_FOR: Duration = Duration::from_secs(60);
/// A new front has its certificate sooner.
const UNSERVED_FOR: Duration = Duration::from_secs(60);
/// A service that comes and goes is one matter.
const WELL_FOR_S: u64 = 20;
/// How many machines a notice lists.
const MACHINES_MAX: usize = 64;

/// Holds back what has only just begun, and what has only just ended.
#[derive(Default)]
pub(super) struct Troubles {
    /// By key: when it was first and last seen, on the outbox's clock.
    seen: BTreeMap<String, (u64, u64)>,
    /// The keys of all that have ended since the agent started.
    ended: BTreeSet<String>,
}

impl Troubles {
    /// Returns the troubles that have lasted long enough. A machine counts as staying behind after `lost_after`.
    pub(super) fn notices(&mut self, status: &AgentStatus, lost_after: Duration, now: u64) -> Vec<Notice> {
        let wording = Wording::of(&status.node);
        let mut notices = BTreeMap::new();
        // Those that are not silenced come first.
        for item in attention::find(status, &installations(status, &[]), &wording) {
            let (event, severity, patience) = match item.kind {
                // Where a component has both, they are one matter.
                TroubleKind::Unhealthy | TroubleKind::Worse => {
                    (EventKind::Unhealthy, Severity::Critical, UNHEALTHY_FOR)
                }
                TroubleKind::ReplicaMissing => (EventKind::ReplicaMissing, Severity::Critical, MISSING_FOR),
                TroubleKind::Behind => (EventKind::MachineBehind, Severity::Warning, lost_after),
                TroubleKind::Task => (EventKind::TaskFailed, Severity::Warning, Duration::ZERO),
                TroubleKind::Backup | TroubleKind::Uncopied => {
                    (EventKind::BackupOverdue, Severity::Warning, Duration::ZERO)
                }
                TroubleKind::Upgrade => (EventKind::Unhealthy, Severity::Critical, Duration::ZERO),
                TroubleKind::Failover => (EventKind::Failover, Severity::Warning, Duration::ZERO),
                TroubleKind::SetAside => (EventKind::DataSetAside, Severity::Warning, Duration::ZERO),
                TroubleKind::Unenforced => (EventKind::Unhealthy, Severity::Warning, UNHEALTHY_FOR),
                TroubleKind::Disk => (EventKind::DiskLow, Severity::Warning, UNHEALTHY_FOR),
                TroubleKind::Host => (EventKind::HostDown, Severity::Critical, UNSERVED_FOR),
                TroubleKind::Certificate => {
                    (EventKind::CertificateExpires, Severity::Warning, Duration::ZERO)
                }
                _ => continue,
            };
            let notice = notice(&item, event, severity, &wording);
            let (first, last) = self.seen.entry(notice.key.clone()).or_insert((now, now));
            *last = now;
            if now >= *first + patience.as_secs() {
                notices.entry(notice.key.clone()).or_insert(notice);
            }
        }

        for (key, _) in self.seen.extract_if(.., |_, (_, last)| now >= *last + WELL_FOR_S) {
            self.ended.insert(key);
        }
        notices.into_values().collect()
    }

    pub(super) fn was_just_seen(&self, key: &str) -> bool {
        self.seen.contains_key(key)
    }

    pub(super) fn has_ended(&self, key: &str) -> bool {
        self.ended.contains(key)
    }
}

/// Makes one notice for a component and an environment, however many machines the trouble spreads to.
fn notice(item: &Item, event: EventKind, severity: Severity, wording: &Wording) -> Notice {
    let environment = &item.environment;
    let title =
        if environment.is_empty() { item.title.clone() } else { format!("{} ({environment})", item.title) };
    let notice = Notice::new(event, severity, title, describe(item, wording));

    let component = item.component.as_ref().map_or("", |name| name.as_str());
    // An open warning of a policy must not stand in for an outage, which has the same event.
    let aspect = if item.kind == TroubleKind::Unenforced { " policy" } else { "" };
    let matter = Digest::of(format!("{component} {environment}{aspect}").as_bytes());
    let machines = item.machines.iter().take(MACHINES_MAX).copied().collect();
    Notice {
        key: format!("{}-{}", notice.key, matter.short()),
        unix_ms: item.since_unix_ms.unwrap_or(notice.unix_ms),
        subject: Some(Subject { component: item.component.clone(), machines }),
        is_silenced: item.silenced_until.is_some(),
        ..notice
    }
}

fn describe(item: &Item, wording: &Wording) -> String {
    let mut lines = vec![format!("Why: {}", item.why)];
    if let Some(since) = item.since(wording) {
        lines.push(format!("Since: {since}"));
    }
    if let Some(change) = item.last_change() {
        lines.push(format!("Last change: {change}"));
    }
    for remedy in &item.remedies {
        lines.push(format!("Try: `{}`", remedy.command_line()));
    }
    if let Some(advice) = &item.advice {
        lines.push(format!("Try: {advice}"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::{fail, fleet, watched};

    use super::*;

    const LOST_AFTER: Duration = Duration::from_secs(300);

    #[test]
    fn a_trouble_that_spreads_or_comes_and_goes_is_one_matter() {
        let well = fleet();
        let mut ill = fleet();
        let mut troubles = Troubles::default();
        fail(&mut ill, 1);
        assert_eq!(troubles.notices(&ill, LOST_AFTER, 0), []);
        let [first] = &troubles.notices(&ill, LOST_AFTER, 20)[..] else { panic!("it has lasted") };
        fail(&mut ill, 3);
        troubles.notices(&well, LOST_AFTER, 30);
        assert!(troubles.was_just_seen(&first.key));
        let [spread] = &troubles.notices(&ill, LOST_AFTER, 35)[..] else { panic!("it is back") };
        assert_eq!((&spread.key, spread.title.as_str()), (&first.key, "web is unhealthy on m1, m3"));
        troubles.notices(&well, LOST_AFTER, 55);
        assert!(troubles.has_ended(&first.key) && !troubles.was_just_seen(&first.key));
    }

    #[test]
    fn an_open_warning_of_an_expiry_does_not_hide_the_outage() {
        let mut status = fleet();
        let mut troubles = Troubles::default();
        fail(&mut status, 1);
        status.health.troubles[0].kind = TroubleKind::Certificate;
        let warning = troubles.notices(&status, LOST_AFTER, 0).remove(0);
        assert_eq!(warning.event, EventKind::CertificateExpires);
        assert!(!warning.text.contains("swell rollback"), "{}", warning.text);

        status.health.troubles[0].kind = TroubleKind::Host;
        assert_eq!(troubles.notices(&status, LOST_AFTER, 1), []);
        let outage = troubles.notices(&status, LOST_AFTER, 61).remove(0);
        assert_eq!(outage.severity, Severity::Critical);
        assert_ne!(outage.key, warning.key);
    }

    #[test]
    fn data_that_was_set_aside_is_told_at_once() {
        let mut status = fleet();
        fail(&mut status, 1);
        status.health.troubles[0].kind = TroubleKind::SetAside;
        let notice = Troubles::default().notices(&status, LOST_AFTER, 0).remove(0);
        assert_eq!(notice.event, EventKind::DataSetAside);
        assert_eq!(notice.title, "data of web was set aside on m1");
    }

    #[test]
    fn each_environment_is_told_of_apart() {
        let mut status = fleet();
        let mut troubles = Troubles::default();
        status.node.members[4].enrolment.ring = "staging".to_owned();
        [1, 4].into_iter().for_each(|index| fail(&mut status, index));
        troubles.notices(&status, LOST_AFTER, 0);
        let titles: BTreeSet<_> =
            troubles.notices(&status, LOST_AFTER, 20).into_iter().map(|one| one.title).collect();
        assert_eq!(
            Vec::from_iter(titles),
            ["web is unhealthy on m1 (live)", "web is unhealthy on m4 (staging)"]
        );
    }

    #[test]
    fn an_alarm_and_the_errors_behind_it_are_one_matter() {
        let mut status = fleet();
        status.node.rollouts = vec![watched()];
        fail(&mut status, 1);
        fail(&mut status, 1);
        status.health.troubles[1].kind = TroubleKind::Worse;
        let mut troubles = Troubles::default();
        troubles.notices(&status, LOST_AFTER, 0);
        let [notice] = &troubles.notices(&status, LOST_AFTER, 20)[..] else { panic!("one matter") };
        assert_eq!(notice.title, "web 1.2.0 has failed since its rollout on m1");
        assert_eq!(notice.severity, Severity::Critical);
    }
}
