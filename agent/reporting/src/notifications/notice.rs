//! What is worth a message. A notice is made from states, not events, so that a restart loses none.

use std::time::Duration;

use groundswell_api::output::without_output;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::rollouts::next_unapproved;
use groundswell_api::silence::silent_for_ms;
use groundswell_config::receivers::{EventKind, Receiver, Severity};
use groundswell_explain::describe::{describe_signers, describe_waiting_after_name, needs_operator};
use groundswell_explain::health::silences;
use groundswell_explain::{explain, past};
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
use groundswell_units::formatting::{count, span, truncated_list, when};
use serde::{Deserialize, Serialize};

const DAY: u64 = 86_400;
const BY_RELEASE: &str = "rollback";
const MACHINES_SHOWN: usize = 12;
/// Machines that die together sent their last beacons up to two minutes apart.
const LOST_TOGETHER: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The same on all machines for one matter.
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

    /// That a rollout began or ended. `None` if that was before this agent kept records.
    pub(super) fn of_record(record: &RolloutRecord, status: &Status) -> Option<Self> {
        let RolloutRecord { rollout, component, version, order, .. } = record.clone();
        let release = Release { rollout, component, version, order };
        let machines = count(record.members, "machine");
        let unix_ms = if record.ending.is_some() { record.ended_unix_ms? } else { record.began_unix_ms? };
        let notice = match record.ending {
            None => {
                let note =
                    if record.note.is_empty() { String::new() } else { format!("\nNote: {}", record.note) };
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
                let text = match status.rollouts.iter().find(|one| one.rollout == rollout) {
                    Some(rollout) => explanation(status, rollout),
                    None => past::explain(record, &Admitted::default().with_names_in(status)),
                };
                Self::about(release, EventKind::RolledBack, Severity::Critical, "was rolled back", text)
            }
            Some(Ending::Superseded) => return None,
        };
        let audience = Some(&record.select).filter(|select| !select.is_everybody());
        let audience = audience.map(|select| format!("Only for {}.\n", audiences::describe(select)));
        Some(Self { unix_ms, text: audience.unwrap_or_default() + &notice.text, ..notice })
    }

    /// What `started` is for a release that brings an earlier version back.
    pub(super) fn into_rollback(self) -> Self {
        let Some(release) = self.release.as_ref().filter(|_| self.event == EventKind::Started) else {
            return self;
        };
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
            let id = self.release.as_ref().map(|release| release.rollout);
            return status.rollouts.iter().any(|one| Some(one.rollout) == id && one.ending.is_none());
        }
        let kept = status.rollouts.iter().map(|one| (&one.component, one.order));
        let mut known = kept.chain(status.ended.iter().map(|one| (&one.component, one.order)));
        let stopped = self.release.as_ref().filter(|_| self.event == EventKind::RolledBack);
        stopped.is_some_and(|stopped| {
            // One that is not kept any more has been followed by others for all its machines.
            if let Some(kept) = status.rollouts.iter().find(|one| one.rollout == stopped.rollout) {
                return !status.rollouts.iter().any(|later| audiences::follows(later, kept));
            }
            !known.any(|(name, order)| *name == stopped.component && order > stopped.order)
        })
    }
}

/// Without its second line, which is about the machine that happens to send.
fn explanation(status: &Status, rollout: &RolloutStatus) -> String {
    let text = explain(status, rollout);
    text.lines().take(1).chain(text.lines().skip(2)).map(without_output).collect::<Vec<_>>().join("\n")
}

/// What is wrong now. `known_for` is for how long this agent could have heard a member.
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

fn waiting_rollout(status: &Status, one: &RolloutStatus) -> Option<Notice> {
    let about = |event, what: &str| {
        let component = one.component.clone();
        let version = one.version.clone();
        let release = Release { rollout: one.rollout, component, version, order: one.order };
        Notice::about(release, event, Severity::Warning, what, explanation(status, one))
    };
    match one.hold {
        _ if !needs_operator(one) => None,
        // Nobody waits for a release that a later one has followed.
        _ if one.ending.is_some() => (!status.rollouts.iter().any(|later| audiences::follows(later, one)))
            .then(|| about(EventKind::Held, "is held: no more devices begin")),
        Hold::Approval => {
            let ring = &next_unapproved(one)?.plan.name;
            Some(Notice {
                revision: ring.clone(),
                ..about(EventKind::ApprovalWanted, &format!("needs an approval for ring {ring}"))
            })
        }
        _ => Some(about(EventKind::Held, &describe_waiting_after_name(one))),
    }
}

/// One notice for all of them. With a drawn jury no machine hears all others.
fn lost_machines(
    status: &Status,
    known_for: &dyn Fn(&NodeId) -> Duration,
    lost_after: Duration,
    now_s: u64,
) -> Option<Notice> {
    if status.signing == Signing::NotEnrolled {
        return None;
    }
    let silent = |least: Duration| {
        let is_silent = move |member: &&MemberStatus| {
            let known_ms = known_for(&member.enrolment.node).as_millis().try_into().unwrap_or(u64::MAX);
            silent_for_ms(status, member, known_ms)
                .is_some_and(|ms| ms > 0 && Duration::from_millis(ms) >= least)
        };
        status.members.iter().filter(is_silent)
    };
    silent(lost_after).next()?;
    let silences = silences::in_force(status, now_s);
    let is_told = |one: &&MemberStatus| silences::until(&silences, None, Some(one.enrolment.node)).is_none();
    let is_silenced = !silent(lost_after).any(|one| is_told(&one));
    let lost = silent(lost_after.saturating_sub(LOST_TOGETHER).max(lost_after / 2));
    let lost: Vec<&MemberStatus> = lost.filter(|one| is_silenced || is_told(one)).collect();
    let known = Admitted::default().with_names_in(status);
    let name = |one: &&MemberStatus| match one.enrolment.zone.as_str() {
        "" => known.describe(&one.enrolment.node),
        zone => format!("{} (zone {zone})", known.describe(&one.enrolment.node)),
    };
    let names: Vec<String> = lost.iter().map(name).collect();
    let all = status.members.len();
    let or = if lost.len() * 2 > all { " Or the machine that sends this is cut off from them." } else { "" };
    let text = format!(
        "Not heard from: {}.{or}\nStart their agents, or remove those that are gone with `swell fleet retire`.",
        truncated_list(&names, MACHINES_SHOWN)
    );
    let severity = if lost.len() * 3 > all { Severity::Critical } else { Severity::Warning };
    let title =
        format!("{} of {all} machines {} lost", lost.len(), if lost.len() == 1 { "is" } else { "are" });
    let ids: Vec<u8> = lost.iter().flat_map(|one| one.enrolment.node.0).collect();
    Some(Notice {
        revision: Digest::of(&ids).short(),
        is_silenced,
        ..Notice::new(EventKind::MachineLost, severity, title, text)
    })
}

fn expiring_policy(status: &Status, now_s: u64) -> Option<Notice> {
    let left = status.policy_expires.saturating_sub(now_s);
    let days = [0, 7, 30].into_iter().find(|days| left <= days * DAY).filter(|_| status.policy > 0)?;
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
