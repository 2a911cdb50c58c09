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

use crate::describe::{nonzero_counts, release_name};
use crate::gates::{Gates, Reason};
use crate::{NODES_SHOWN, Wording};

/// A device that was not seen for longer is named.
const LONG_AWAY_MS: u64 = 24 * 3600 * 1000;

pub fn is_on(member: &MemberStatus) -> bool {
    member.device.as_ref().is_some_and(|device| device.is_on)
}

/// Returns what a table's column of links says of a device that has no link.
pub fn describe_link(member: &MemberStatus) -> Option<&'static str> {
    if !member.enrolment.is_device() || member.linked {
        return None;
    }
    Some(if is_on(member) { "checks in" } else { "off" })
}

/// Counts the machines that a rollout is open on. All devices of a ring are opened at once, so only those count that
/// have had their turn.
pub fn machines_reached(rollout: &RolloutStatus) -> u32 {
    let open = rollout.gates.devices.iter().filter(|tally| tally.is_open);
    let waiting: u32 = open.map(|tally| tally.devices.saturating_sub(tally.begun() + tally.skipped)).sum();
    rollout.open.min(rollout.members).saturating_sub(waiting)
}

/// Returns the members that a table can show. A device knows nothing of the machines that it has no link with.
pub fn known_members(status: &Status) -> impl Iterator<Item = &MemberStatus> {
    status
        .members
        .iter()
        .filter(|member| status.check_in.is_none() || member.linked || member.enrolment.node == status.node)
}

/// Sorts devices last, the longest unseen first.
pub fn unseen_order(member: &MemberStatus) -> Option<Reverse<u64>> {
    member.enrolment.is_device().then(|| Reverse(member.silent_ms.unwrap_or(u64::MAX)))
}

/// What a device has said about why it lacks this release, or any.
pub fn why_behind(member: &MemberStatus, only: Option<RolloutId>) -> Option<String> {
    let mut reasons = member.device.as_ref()?.behind.iter();
    let why = reasons.find(|why| !why.note.is_empty() && only.is_none_or(|id| id == why.rollout))?;
    if why.reason == BehindReason::Waiting {
        return Some(format!("waits for {}", why.note));
    }
    Some(why.note.clone())
}

fn devices(status: &Status) -> impl Iterator<Item = &MemberStatus> + Clone {
    status.members.iter().filter(|member| member.enrolment.is_device())
}

/// Whether it waits for devices, and all that it is for are off or cannot fetch it.
pub fn waits_for_absent(status: &Status, rollout: &RolloutStatus) -> bool {
    let is_blocked = |member: &MemberStatus| {
        let mut reasons = member.device.iter().flat_map(|device| &device.behind);
        reasons.any(|why| why.rollout == rollout.rollout && why.reason == BehindReason::Blocked)
    };
    rollout.hold == Hold::Devices
        && !devices(status)
            .any(|member| is_on(member) && !is_blocked(member) && rollout.select.selects(&member.enrolment))
}

/// Lists the devices that have said why they lack the release `only`, or any.
fn behind(status: &Status, wording: &Wording, only: Option<RolloutId>) -> Option<String> {
    let describe = |member: &MemberStatus| {
        Some(format!("{} ({})", wording.machine(&member.enrolment.node), why_behind(member, only)?))
    };
    let reasons: Vec<String> = devices(status).filter_map(describe).collect();
    (!reasons.is_empty()).then(|| truncated_list(&reasons, 3))
}

/// Counts devices by their state, as in `12 good, 3 trying it`.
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
    format!("{} good{}", tally.good, nonzero_counts(&groups))
}

impl Gates<'_> {
    pub(super) fn devices(&self) -> Option<Reason> {
        let open = || self.rollout.gates.devices.iter().rfind(|tally| tally.is_open);
        let tally = waiting_devices(self.rollout).or_else(open)?;
        let promote = self.command("promote");
        let end = match self.rollout.ending {
            None => format!("`{}`", self.command("abort")),
            Some(_) => format!(
                "`swell rollback {}{}`",
                self.rollout.component,
                audiences::options(&audiences::as_named(self.status, &self.rollout.select))
            ),
        };

        if !tally.is_held() {
            let mut sentence = "It waits for devices, which take it as they check in. Those that are off hold nothing up once one has proved it good.".to_owned();
            if let Some(list) = behind(self.status, self.wording, Some(self.rollout.rollout)) {
                sentence += &format!(" Cannot begin: {list}.");
            }
            let advice = format!("wait, switch a device on, or let more begin with `{promote}`");
            return Some(Reason { sentence, advice, ends_at: None });
        }

        if tally.bad >= tally.hold_at.min(tally.stop_at) {
            let sentence =
                format!("No more devices begin, since it has failed on {}.", count(tally.bad, "device"));
            let advice = format!(
                "roll it back with {end}, or, if the failures are not its fault, let more begin with `{promote}`"
            );
            return Some(Reason { sentence, advice, ends_at: None });
        }

        let sentence = format!(
            "No more devices begin, since {} began and did not report success: the release may have cut them off. \
             It continues when they do.{}",
            tally.failures() + tally.left + tally.silent,
            self.unfinished(tally)
        );
        let advice = format!(
            "look at one of them; roll it back with {end}; or, if they are merely off, let more begin with `{promote}`"
        );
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

    fn device_progress(&self, tally: &DeviceTally) -> String {
        let mut devices = count(tally.devices, "device");
        if let Some(ring) = self.rollout.gates.rings.get(tally.ring as usize) {
            devices += &format!(" in environment {}", ring.plan.name);
        }
        if !tally.is_open {
            return format!("{devices} come after the always-on members.");
        }

        let wave = if tally.is_held() || self.rollout.ending == Some(Ending::Stopped) {
            "no more begin".to_owned()
        } else if tally.is_last_wave() {
            "all may begin".to_owned()
        } else {
            format!("this wave ends with {} good", tally.wave.max(tally.promoted))
        };
        format!("Of {devices}: {}; {wave}.", describe_tally(tally))
    }

    pub(super) fn device_lines(&self) -> Vec<String> {
        let mut lines: Vec<String> =
            self.rollout.gates.devices.iter().map(|tally| self.device_progress(tally)).collect();
        if self.rollout.ending.is_some()
            && are_devices_held(self.rollout)
            && let Some(reason) = self.devices()
        {
            lines.push(reason.with_advice());
        }
        if self.rollout.hold == Hold::TooFewJurors && self.rollout.quorum.jurors > 3 {
            lines.push("Machines that are often off should be devices, which have no vote: `swell fleet enrol MACHINE --device`, then release again.".to_owned());
        }
        lines
    }
}

pub struct SummaryLine {
    pub text: String,
    pub is_warning: bool,
}

/// Returns one line for all devices, one for each of their releases, and one each for those that are behind or long
/// away. It is empty on a device, which sees no others.
pub fn summary(status: &Status, wording: &Wording) -> Vec<SummaryLine> {
    let devices: Vec<&MemberStatus> = devices(status).collect();
    if status.check_in.is_some() || devices.is_empty() {
        return Vec::new();
    }

    let on = devices.iter().filter(|device| is_on(device)).count();
    let unseen = devices.iter().filter(|device| device.silent_ms.is_none()).count();
    let mut text = format!("{on} of {} on", devices.len());
    if unseen > 0 {
        text += &format!(", {unseen} never seen from here");
    }

    let mut lines = vec![SummaryLine { text, is_warning: false }];
    lines.extend(release_lines(status, &devices));
    if let Some(list) = behind(status, wording, None) {
        lines.push(SummaryLine { text: format!("behind: {list}"), is_warning: true });
    }
    let away = long_away(&devices, wording);
    if !away.is_empty() {
        let text = format!("not seen: {}", truncated_list(&away, NODES_SHOWN));
        lines.push(SummaryLine { text, is_warning: false });
    }
    lines
}

/// Says for each release that is live or done how many of its devices run it.
fn release_lines(status: &Status, devices: &[&MemberStatus]) -> Vec<SummaryLine> {
    let mut running: BTreeMap<RolloutId, usize> = BTreeMap::new();
    for installed in devices.iter().flat_map(|device| &device.installed) {
        *running.entry(installed.rollout).or_default() += 1;
    }

    let mut lines = Vec::new();
    for rollout in
        status.rollouts.iter().filter(|rollout| matches!(rollout.ending, None | Some(Ending::Done)))
    {
        let have = running.get(&rollout.rollout).copied().unwrap_or(0);
        let selected = devices.iter().filter(|device| rollout.select.selects(&device.enrolment)).count();
        let mut done = status.rollouts.iter().filter(|other| other.ending == Some(Ending::Done));
        let is_replaced = have == 0 && done.any(|later| audiences::follows(later, rollout));
        if selected == 0 || is_replaced {
            continue;
        }

        let audience = audiences::suffix(&rollout.select);
        let mut text = format!("{}{audience} on {have} of {selected}", release_name(rollout));
        let is_held = are_devices_held(rollout);
        if is_held {
            text += &format!("; no more begin: see `swell rollout explain {}`", rollout.rollout.0.short());
        }
        lines.push(SummaryLine { text, is_warning: is_held });
    }
    lines
}

/// Names the devices that were not seen for long, the longest first.
fn long_away(devices: &[&MemberStatus], wording: &Wording) -> Vec<String> {
    let mut away = Vec::new();
    for device in devices {
        if let Some(silent_ms) = device.silent_ms
            && silent_ms > LONG_AWAY_MS
            && !is_on(device)
        {
            away.push((silent_ms, device.enrolment.node));
        }
    }
    away.sort_unstable();
    away.iter()
        .rev()
        .map(|(ms, node)| format!("{} for {}", wording.machine(node), roughly(ms / 1000)))
        .collect()
}

/// What a device says of itself.
pub struct OwnCheckIns {
    /// When it checked in last, and when it will next.
    pub schedule: String,
    /// Whether its line is metered, and how much it has used.
    pub line: String,
}

pub fn describe_check_ins(own: &CheckInStatus, wording: &Wording) -> OwnCheckIns {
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
    OwnCheckIns {
        schedule: format!("{last}; {next}"),
        line: format!(
            "{kind}: checks in every {}; used {}{budget} on metered connections this month",
            span(line.every().0),
            bytes(line.used_bytes)
        ),
    }
}
