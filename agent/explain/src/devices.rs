//! Devices in words: how far a rollout has got among them, who was seen when, and a device's own check-ins.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use groundswell_api::promotion::{are_devices_held, waiting_devices};
use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::facts::{BehindReason, RolloutId};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::devices::CheckInStatus;
use groundswell_protocol::node::status::{MemberStatus, RolloutStatus, Status};
use groundswell_release::audiences;
use groundswell_units::formatting::{bytes, count, roughly, span, truncated_list};

use crate::gates::{Gates, Reason};
use crate::{NODES_SHOWN, Wording};

/// A device that was not seen for longer is named.
const LONG_AWAY_MS: u64 = 24 * 3600 * 1000;

pub fn is_on(member: &MemberStatus) -> bool {
    member.device.as_ref().is_some_and(|device| device.is_on)
}

/// For the column of links, where a device has none.
pub fn describe_link(member: &MemberStatus) -> Option<&'static str> {
    (member.enrolment.is_device() && !member.linked).then(|| if is_on(member) { "checks in" } else { "off" })
}

/// The machines that it is open on. All devices of a ring are opened at once, so only those count that have had their turn.
pub fn machines_reached(rollout: &RolloutStatus) -> u32 {
    let open = rollout.gates.devices.iter().filter(|one| one.is_open);
    let waiting: u32 = open.map(|one| one.devices.saturating_sub(one.begun() + one.skipped)).sum();
    rollout.open.min(rollout.members).saturating_sub(waiting)
}

/// For tables. A device knows nothing of the machines that it has no link with.
pub fn known_members(status: &Status) -> impl Iterator<Item = &MemberStatus> {
    status
        .members
        .iter()
        .filter(|one| status.check_in.is_none() || one.linked || one.enrolment.node == status.node)
}

/// Sorts devices last, the longest unseen first.
pub fn unseen_order(member: &MemberStatus) -> Option<Reverse<u64>> {
    member.enrolment.is_device().then(|| Reverse(member.silent_ms.unwrap_or(u64::MAX)))
}

/// What a device has said about why it lacks this release, or any.
pub fn why_behind(member: &MemberStatus, only: Option<RolloutId>) -> Option<String> {
    let mut reasons = member.device.as_ref()?.behind.iter();
    let why = reasons.find(|why| !why.note.is_empty() && only.is_none_or(|id| id == why.rollout))?;
    Some(format!("{}{}", if why.reason == BehindReason::Waiting { "waits for " } else { "" }, why.note))
}

fn devices(status: &Status) -> impl Iterator<Item = &MemberStatus> + Clone {
    status.members.iter().filter(|member| member.enrolment.is_device())
}

/// Whether it waits for devices, and all that it is for are off or cannot fetch it.
pub fn waits_for_absent(status: &Status, rollout: &RolloutStatus) -> bool {
    let is_blocked = |one: &MemberStatus| {
        let mut reasons = one.device.iter().flat_map(|device| &device.behind);
        reasons.any(|why| why.rollout == rollout.rollout && why.reason == BehindReason::Blocked)
    };
    rollout.hold == Hold::Devices
        && !devices(status)
            .any(|one| is_on(one) && !is_blocked(one) && rollout.select.selects(&one.enrolment))
}

/// The devices that have said why they lack this release, or any.
fn behind(status: &Status, wording: &Wording, only: Option<RolloutId>) -> Option<String> {
    let describe = |one: &MemberStatus| {
        Some(format!("{} ({})", wording.machine(&one.enrolment.node), why_behind(one, only)?))
    };
    let all: Vec<String> = devices(status).filter_map(describe).collect();
    (!all.is_empty()).then(|| truncated_list(&all, 3))
}

/// `12 good, 3 trying it, 1 not back`.
fn describe_tally(tally: &DeviceTally) -> String {
    let groups = [
        (tally.trying, "trying it"),
        (tally.left, "shut down while trying it"),
        (tally.silent, "silent since it ran"),
        (tally.missing, "not back since the switch"),
        (tally.bad, "failed"),
        (tally.doubt, "failed in doubt"),
        (tally.skipped, "skipping it"),
        (tally.blocked, "unable to fetch it"),
    ];
    let others: String = groups
        .iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, what)| format!(", {number} {what}"))
        .collect();
    format!("{} good{others}", tally.good)
}

impl Gates<'_> {
    pub(super) fn devices(&self) -> Option<Reason> {
        let open = || self.rollout.gates.devices.iter().rfind(|one| one.is_open);
        let tally = waiting_devices(self.rollout).or_else(open)?;
        let promote = self.command("promote");
        let end = match self.rollout.ending {
            None => format!("`{}`", self.command("abort")),
            Some(_) => format!(
                "`swell rollback {}{}`",
                self.rollout.component,
                audiences::options(&self.rollout.select)
            ),
        };
        let (sentence, advice) = match tally.is_held() {
            false => (
                format!(
                    "It waits for devices, which take it as they check in. Those that are off hold nothing up once one has proved it good.{}",
                    behind(self.status, self.wording, Some(self.rollout.rollout))
                        .map(|list| format!(" Cannot begin: {list}."))
                        .unwrap_or_default()
                ),
                format!("wait, switch a device on, or let more begin with `{promote}`"),
            ),
            true if tally.bad >= tally.hold_at.min(tally.stop_at) => (
                format!("No more devices begin, since it has failed on {}.", count(tally.bad, "device")),
                format!(
                    "take it back with {end}, or, if the failures are not its fault, let more begin with `{promote}`"
                ),
            ),
            true => (
                format!(
                    "No more devices begin, since {} began and did not report a good end: the release may have cut them off. It goes on when they do.{}",
                    tally.failures() + tally.left + tally.silent,
                    self.unfinished(tally)
                ),
                format!(
                    "look at one of them; take it back with {end}; or, if they are merely off, let more begin with `{promote}`"
                ),
            ),
        };
        Some(Reason { sentence, advice, ends_at: None })
    }

    fn unfinished(&self, tally: &DeviceTally) -> String {
        use groundswell_protocol::facts::VoteState::{Failed, Trying};
        let ranks = tally.first_rank..tally.first_rank + tally.devices;
        let votes = self
            .rollout
            .votes
            .iter()
            .filter(|vote| ranks.contains(&vote.rank) && matches!(vote.state, Some(Trying | Failed(_))));
        let names: Vec<String> = votes.map(|vote| self.wording.machine(&vote.node)).collect();
        if names.is_empty() {
            String::new()
        } else {
            format!(" Among them: {}.", truncated_list(&names, NODES_SHOWN))
        }
    }

    pub(super) fn device_lines(&self) -> Vec<String> {
        let line = |tally: &DeviceTally| {
            let ring = self.rollout.gates.rings.get(tally.ring as usize);
            let ring = ring.map(|ring| format!(" in ring {}", ring.plan.name)).unwrap_or_default();
            let wave = match (tally.is_open, tally.is_last_wave()) {
                (false, _) => {
                    return format!(
                        "{}{ring} come after the always-on members.",
                        count(tally.devices, "device")
                    );
                }
                (true, true) => "all may begin".to_owned(),
                (true, false) => format!("this wave ends with {} good", tally.wave.max(tally.promoted)),
            };
            let wave = if tally.is_held() || self.rollout.ending == Some(Ending::Stopped) {
                "no more begin".to_owned()
            } else {
                wave
            };
            format!("Of {}{ring}: {}; {wave}.", count(tally.devices, "device"), describe_tally(tally))
        };
        let mut lines: Vec<String> = self.rollout.gates.devices.iter().map(line).collect();
        lines.extend(
            self.devices()
                .filter(|_| self.rollout.ending.is_some() && are_devices_held(self.rollout))
                .map(|reason| reason.with_advice()),
        );
        if self.rollout.hold == Hold::TooFewJurors && self.rollout.quorum.jurors > 3 {
            lines.push("Machines that are often off should be devices, which sit on no jury: `swell fleet enrol MACHINE --device`, then release again.".to_owned());
        }
        lines
    }
}

/// One line for all devices, one for each of their releases, and one for those that are long away. Each says whether it
/// needs attention. Empty on a device, which sees no others.
pub fn summary(status: &Status, wording: &Wording) -> Vec<(String, bool)> {
    let all: Vec<&MemberStatus> = devices(status).filter(|_| status.check_in.is_none()).collect();
    if all.is_empty() {
        return Vec::new();
    }
    let on = all.iter().filter(|one| is_on(one)).count();
    let unseen = all.iter().filter(|one| one.silent_ms.is_none()).count();
    let unseen = if unseen > 0 { format!(", {unseen} never seen from here") } else { String::new() };
    let mut lines = vec![(format!("{on} of {} on{unseen}", all.len()), false)];
    let mut running: BTreeMap<RolloutId, usize> = BTreeMap::new();
    all.iter().flat_map(|one| &one.installed).for_each(|slot| *running.entry(slot.rollout).or_default() += 1);
    for rollout in status.rollouts.iter().filter(|one| matches!(one.ending, None | Some(Ending::Done))) {
        let have = running.get(&rollout.rollout).copied().unwrap_or(0);
        let meant = all.iter().filter(|one| rollout.select.selects(&one.enrolment)).count();
        let held = if are_devices_held(rollout) {
            format!("; no more begin: see `swell rollout explain {}`", rollout.rollout.0.short())
        } else {
            String::new()
        };
        let is_replaced = have == 0
            && status
                .rollouts
                .iter()
                .any(|later| later.ending == Some(Ending::Done) && audiences::follows(later, rollout));
        lines.extend((meant > 0 && !is_replaced).then(|| {
            (
                format!(
                    "{} {}{} on {have} of {meant}{held}",
                    rollout.component,
                    rollout.version,
                    audiences::suffix(&rollout.select)
                ),
                !held.is_empty(),
            )
        }));
    }
    lines.extend(behind(status, wording, None).map(|list| (format!("behind: {list}"), true)));
    let mut away: Vec<_> = all
        .iter()
        .filter_map(|one| {
            Some((one.silent_ms.filter(|ms| *ms > LONG_AWAY_MS && !is_on(one))?, one.enrolment.node))
        })
        .collect();
    away.sort_unstable_by(|one, other| other.cmp(one));
    let away: Vec<String> = away
        .iter()
        .map(|(ms, node)| format!("{} for {}", wording.machine(node), roughly(ms / 1000)))
        .collect();
    lines.extend(
        (!away.is_empty()).then(|| (format!("not seen: {}", truncated_list(&away, NODES_SHOWN)), false)),
    );
    lines
}

/// A device's own check-ins, and its line.
pub fn own_lines(own: &CheckInStatus, wording: &Wording) -> [String; 2] {
    let last = match own.answered_ms_ago.zip(own.hubs.first()) {
        Some((ms, hub)) => format!("checked in {} ago at {}", span(ms), wording.machine(hub)),
        None => "has not checked in since the agent started".to_owned(),
    };
    let next = if own.next_in_ms == 0 {
        "does so now".to_owned()
    } else {
        format!("next in {}", span(own.next_in_ms))
    };
    let line = own.line;
    let budget = line.budget_bytes.map(|budget| format!(" of {}", bytes(budget))).unwrap_or_default();
    let is_spent = line.metered && line.budget_bytes.is_some_and(|budget| line.used_bytes >= budget);
    let kind = if is_spent {
        "metered, and its budget is spent"
    } else if line.metered {
        "metered"
    } else {
        "not metered"
    };
    [
        format!("{last}; {next}"),
        format!(
            "{kind}: checks in every {}; used {}{budget} on metered lines this month",
            span(line.every().0),
            bytes(line.used_bytes)
        ),
    ]
}
