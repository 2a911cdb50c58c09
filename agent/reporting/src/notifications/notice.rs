//! What is worth a message. A notice is made from states, not events, so that a restart loses none.

use std::time::Duration;

use groundswell_api::output::without_output;
use groundswell_api::rollouts::{RolloutRecord, next_unapproved, reached_canary};
use groundswell_api::silence::silent_for_ms;
use groundswell_config::receivers::{EventKind, Receiver, Severity};
use groundswell_explain::describe::{describe_signers, describe_waiting_after_name, needs_operator};
use groundswell_explain::health::silences;
use groundswell_explain::{explain_without_own_stage, past, watch};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{MemberStatus, RolloutStatus, Signing, Status};
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::notes::without_values;
use groundswell_units::formatting::{count, span, truncated_list, when};
use serde::{Deserialize, Serialize};

const DAY: u64 = 86_400;
/// Begins the key of a notice about `swell rollback`. Stored notices have no other field that tells it from a stop.
const BY_RELEASE: &str = "rollback";
const MACHINES_SHOWN: usize = 12;
/// Machines that die together sent their last beacons up to two minutes apart.
const LOST_TOGETHER: Duration = Duration::from_secs(120);

/// The text of a notice ends with this and the release's note, if that has one.
const BEFORE_NOTE: &str = "\nNote: ";

/// Something that people should hear of. All notices with one key are about one *matter*.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// Names the matter, and is the same on all machines.
    pub key: String,
    /// Changes when the matter has become another, which is then told again.
    pub revision: String,
    pub event: EventKind,
    pub severity: Severity,
    pub title: String,
    pub text: String,
    pub release: Option<Release>,
    pub unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
    /// Its matter stays open, and nobody is told who was not yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_silenced: bool,
}

/// What a trouble is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub component: Option<ComponentName>,
    pub machines: Vec<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub rollout: RolloutId,
    pub component: ComponentName,
    pub version: String,
    pub order: ReleaseOrder,
}

impl Notice {
    pub(super) fn component(&self) -> Option<&ComponentName> {
        let of_release = self.release.as_ref().map(|release| &release.component);
        of_release.or_else(|| self.subject.as_ref()?.component.as_ref())
    }

    /// Returns the machines that a trouble is about.
    pub(super) fn machines(&self) -> &[NodeId] {
        self.subject.as_ref().map_or(&[], |subject| &subject.machines)
    }

    /// Returns the rollout that this is about, if the node still tracks it.
    pub(super) fn rollout<'a>(&self, status: &'a Status) -> Option<&'a RolloutStatus> {
        let release = self.release.as_ref()?;
        status.rollouts.iter().find(|rollout| rollout.rollout == release.rollout)
    }

    /// Returns whether the receiver's rules ask for this notice.
    pub fn is_for(&self, receiver: &Receiver) -> bool {
        let component = self.component();
        self.severity >= receiver.severity
            && (receiver.events.is_empty() || receiver.events.contains(&self.event))
            && (receiver.components.is_empty()
                || component.is_none_or(|name| receiver.components.contains(name)))
    }

    pub(super) fn new(event: EventKind, severity: Severity, title: String, text: String) -> Self {
        let key = event.as_str().to_owned();
        let unix_ms = groundswell_units::clock::unix_ms();
        Self {
            key,
            revision: String::new(),
            event,
            severity,
            title,
            text,
            release: None,
            unix_ms,
            subject: None,
            is_silenced: false,
        }
    }

    fn about(release: Release, event: EventKind, severity: Severity, what: &str, text: String) -> Self {
        let notice =
            Self::new(event, severity, format!("{} {} {what}", release.component, release.version), text);
        Self {
            key: format!("{}-{}", notice.key, &release.rollout.to_string()[..32]),
            release: Some(release),
            ..notice
        }
    }

    /// Takes the values of variables and settings out of a notice that an older agent has left in the outbox.
    pub(super) fn remove_values(&mut self) {
        if let Some(release) = &self.release
            && let Some((start, note)) = self.text.split_once(BEFORE_NOTE)
        {
            self.text = format!("{start}{BEFORE_NOTE}{}", without_values(&release.component, note));
        }
    }

    /// Makes the notice that a rollout began or ended. Returns `None` if that was before this agent kept records.
    pub(super) fn of_record(record: &RolloutRecord, status: &Status) -> Option<Self> {
        let RolloutRecord { rollout, component, version, order, .. } = record.clone();
        let release = Release { rollout, component, version, order };
        let machines = count(record.members, "machine");
        let unix_ms = if record.ending.is_some() { record.ended_unix_ms? } else { record.began_unix_ms? };
        let mut notice = match record.ending {
            None => {
                let note = if record.note.is_empty() {
                    String::new()
                } else {
                    format!("{BEFORE_NOTE}{}", record.note)
                };
                let text = format!(
                    "It is for {machines}, and signed by {}.{note}",
                    describe_signers(&record.signed_by)
                );
                Self::about(release, EventKind::Started, Severity::Info, "has started", text)
            }
            Some(Ending::Done) => {
                let took =
                    record.began_unix_ms.and_then(|began| unix_ms.checked_sub(began)).filter(|ms| *ms > 0);
                let took = took.map(|ms| format!(", after {}", span(ms))).unwrap_or_default();
                Self::about(
                    release,
                    EventKind::Finished,
                    Severity::Info,
                    "has finished",
                    format!("It is done for {machines}{took}."),
                )
            }
            Some(Ending::Stopped) => {
                let text = match status.rollouts.iter().find(|tracked| tracked.rollout == rollout) {
                    Some(rollout) => explanation(status, rollout),
                    None => past::explain(record, &Admitted::default().with_names_in(status)),
                };
                let what = if record.is_recalled {
                    watch::RECALLED
                } else if release.component.is_os() {
                    // An upgrade of the operating system cannot be undone.
                    "stopped"
                } else {
                    "rolled back"
                };
                Self::about(release, EventKind::RolledBack, Severity::Critical, &format!("was {what}"), text)
            }
            Some(Ending::Superseded) => return None,
        };

        notice.unix_ms = unix_ms;
        if let Some(audience) = audiences::distinction(&record.select) {
            notice.text.insert_str(0, &format!("Only for {audience}.\n"));
        }
        Some(notice)
    }

    /// Rewords the notice that a release has started, for a release that brings an earlier version back.
    pub(super) fn into_rollback(self) -> Self {
        if self.event != EventKind::Started {
            return self;
        }
        let Some(release) = &self.release else { return self };
        Self {
            key: self.key.replacen(self.event.as_str(), BY_RELEASE, 1),
            event: EventKind::RolledBack,
            severity: Severity::Critical,
            title: format!("{} is being rolled back to {}", release.component, release.version),
            ..self
        }
    }

    /// A stop is open until its machines have a later release, and `swell rollback` until it has ended.
    pub(super) fn is_unanswered_rollback(&self, status: &Status) -> bool {
        if self.key.starts_with(BY_RELEASE) {
            return self.rollout(status).is_some_and(|rollout| rollout.ending.is_none());
        }
        if self.event != EventKind::RolledBack {
            return false;
        }
        let Some(stopped) = &self.release else { return false };
        if let Some(rollout) = self.rollout(status) {
            return !is_followed(status, rollout);
        }

        // One that is not kept any more has been followed by others for all its machines.
        let kept = status.rollouts.iter().map(|rollout| (&rollout.component, rollout.order));
        let ended = status.ended.iter().map(|rollout| (&rollout.component, rollout.order));
        !kept.chain(ended).any(|(component, order)| *component == stopped.component && order > stopped.order)
    }
}

/// Explains a rollout without the line about the machine that happens to send.
fn explanation(status: &Status, rollout: &RolloutStatus) -> String {
    let lines: Vec<String> = explain_without_own_stage(status, rollout).lines().map(without_output).collect();
    lines.join("\n")
}

/// Returns what is wrong now. `known_for` says for how long this agent could have heard a member.
pub(super) fn conditions(
    status: &Status,
    known_for: &dyn Fn(&NodeId) -> Duration,
    lost_after: Duration,
    now_s: u64,
) -> Vec<Notice> {
    let rollouts = status.rollouts.iter().filter_map(|rollout| waiting_rollout(status, rollout));
    rollouts
        .chain(lost_machines(status, known_for, lost_after, now_s))
        .chain(expiring_policy(status, now_s))
        .collect()
}

fn is_followed(status: &Status, rollout: &RolloutStatus) -> bool {
    status.rollouts.iter().any(|later| audiences::follows(later, rollout))
}

/// Makes the notice for a rollout that waits for a person.
fn waiting_rollout(status: &Status, rollout: &RolloutStatus) -> Option<Notice> {
    if !needs_operator(rollout) {
        return None;
    }
    let release = Release {
        rollout: rollout.rollout,
        component: rollout.component.clone(),
        version: rollout.version.clone(),
        order: rollout.order,
    };
    let warning = |event, what: &str| {
        Notice::about(release, event, Severity::Warning, what, explanation(status, rollout))
    };

    if rollout.ending.is_some() {
        // Nobody waits for a release that a later one has followed.
        if is_followed(status, rollout) {
            return None;
        }
        return Some(warning(EventKind::Held, "is held: no more devices begin"));
    }
    if rollout.hold == Hold::Approval && reached_canary(rollout).is_some() {
        let notice = warning(EventKind::ApprovalWanted, "needs an approval after its canary");
        // No ring's name has a space.
        return Some(Notice { revision: "after canary".to_owned(), ..notice });
    }
    if rollout.hold == Hold::Approval {
        let ring = &next_unapproved(rollout)?.plan.name;
        let notice = warning(EventKind::ApprovalWanted, &format!("needs an approval for environment {ring}"));
        return Some(Notice { revision: ring.clone(), ..notice });
    }
    Some(warning(EventKind::Held, &describe_waiting_after_name(rollout)))
}

/// Makes one notice for all machines that are lost.
fn lost_machines(
    status: &Status,
    known_for: &dyn Fn(&NodeId) -> Duration,
    lost_after: Duration,
    now_s: u64,
) -> Option<Notice> {
    if status.signing == Signing::NotEnrolled {
        return None;
    }
    let overdue = unheard_members(status, known_for, lost_after);
    if overdue.is_empty() {
        return None;
    }

    let silences = silences::in_force(status, now_s);
    let has_silence =
        |member: &MemberStatus| silences::until(&silences, None, Some(member.enrolment.node)).is_some();
    let is_silenced = overdue.into_iter().all(has_silence);

    let nearly_lost_after = lost_after.saturating_sub(LOST_TOGETHER).max(lost_after / 2);
    let mut lost = unheard_members(status, known_for, nearly_lost_after);
    if !is_silenced {
        lost.retain(|member| !has_silence(member));
    }
    Some(Notice { is_silenced, ..describe_lost(status, &lost) })
}

/// Returns the members that have not been heard for `at_least`.
fn unheard_members<'a>(
    status: &'a Status,
    known_for: &dyn Fn(&NodeId) -> Duration,
    at_least: Duration,
) -> Vec<&'a MemberStatus> {
    let is_unheard = |member: &&MemberStatus| {
        let known_ms = known_for(&member.enrolment.node).as_millis().try_into().unwrap_or(u64::MAX);
        silent_for_ms(status, member, known_ms)
            .is_some_and(|ms| ms > 0 && Duration::from_millis(ms) >= at_least)
    };
    status.members.iter().filter(is_unheard).collect()
}

fn describe_lost(status: &Status, lost: &[&MemberStatus]) -> Notice {
    let known = Admitted::default().with_names_in(status);
    let name = |member: &&MemberStatus| match member.enrolment.zone.as_str() {
        "" => known.describe(&member.enrolment.node),
        zone => format!("{} (zone {zone})", known.describe(&member.enrolment.node)),
    };
    let names: Vec<String> = lost.iter().map(name).collect();
    let total = status.members.len();

    let verb = if lost.len() == 1 { "is" } else { "are" };
    let title = format!("{} of {total} machines {verb} lost", lost.len());
    let doubt =
        if lost.len() * 2 > total { " Or the machine that sends this is cut off from them." } else { "" };
    let text = format!(
        "Not heard from: {}.{doubt}\nStart their agents, or remove those that are gone with `swell fleet retire`.",
        truncated_list(&names, MACHINES_SHOWN)
    );
    let severity = if lost.len() * 3 > total { Severity::Critical } else { Severity::Warning };

    let ids: Vec<u8> = lost.iter().flat_map(|member| member.enrolment.node.0).collect();
    Notice {
        revision: Digest::of(&ids).short(),
        ..Notice::new(EventKind::MachineLost, severity, title, text)
    }
}

fn expiring_policy(status: &Status, now_s: u64) -> Option<Notice> {
    if status.policy == 0 {
        return None;
    }
    let left = status.policy_expires.saturating_sub(now_s);
    let days = [0, 7, 30].into_iter().find(|days| left <= days * DAY)?;
    let severity = if days == 30 { Severity::Warning } else { Severity::Critical };
    let verb = if left == 0 { "expired" } else { "expires" };
    let title = format!("The fleet's policy {verb} {}", when(status.policy_expires, now_s));
    let text =
        format!("Policy {} names the fleet's keys. Renew it with `swell fleet rotate`.", status.policy);
    Some(Notice {
        revision: format!("{}-{days}", status.policy),
        ..Notice::new(EventKind::PolicyExpires, severity, title, text)
    })
}
