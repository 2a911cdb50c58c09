//! Explains waits for windows, rings, pins, bundles, budgets and lanes: what ends each, when, and what helps.

use groundswell_api::rollouts::{canary_ahead, canary_lacks_approval, next_unapproved, reached_canary};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::gates::{
    CanaryStatus, FullBudget, PartStatus, PinStatus, Wait, WindowStatus,
};
use groundswell_protocol::node::status::{RolloutStatus, Status, VoteStatus};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::pin::Machines;
use groundswell_release::audiences::name_for_commands;
use groundswell_units::formatting::{count, span, truncated_list};

use crate::canary::AFTER_CANARY;
use crate::describe::gates::{
    PIN_ENDS_SOON_S, clock_direction, current_ring, pin_ends_soon, pins_of, urgency, waits_for_budget,
};
use crate::describe::{describe_signers, describe_waiting, is_planned_wait, release_name};
use crate::{NODES_SHOWN, Wording, canary, rings, unpin_command};

/// How many pins, budgets or local times get a sentence each.
const SHOWN: usize = 4;

/// Why the fleet waits.
pub struct Reason {
    pub(super) sentence: String,
    /// Completes "An operator can".
    pub(super) advice: String,
    /// When the wait ends, in Unix seconds, or `None` if no time ends it.
    pub ends_at: Option<u64>,
}

impl Reason {
    pub fn with_advice(&self) -> String {
        format!("{} An operator can {}.", self.sentence, self.advice.trim_end_matches('.'))
    }
}

/// One rollout, with all that is needed to explain its waits.
pub struct Gates<'a> {
    pub status: &'a Status,
    pub rollout: &'a RolloutStatus,
    pub wording: &'a Wording,
}

impl Gates<'_> {
    /// Explains the gate at which the rollout waits, or returns `None` if something else holds it.
    pub fn reason(&self) -> Option<Reason> {
        if let Some(canary) = reached_canary(self.rollout)
            && matches!(self.rollout.hold, Hold::Approval | Hold::Check | Hold::CheckFailed)
        {
            return Some(self.at_canary(canary));
        }
        match self.rollout.hold {
            Hold::Window => Some(self.window()),
            Hold::Approval => self.approval(),
            Hold::Soak => self.soak(),
            Hold::Check | Hold::CheckFailed => self.check(),
            Hold::NoGoodMachine => Some(self.unproven_ring()),
            Hold::Pinned => self.pinned(),
            Hold::Bundle => Some(self.bundle()),
            Hold::Devices | Hold::DevicesMissing | Hold::DevicesFailed => self.devices(),
            Hold::WaitingForHealth if waits_for_budget(self.rollout) => Some(self.budget()),
            _ => None,
        }
    }

    pub(super) fn command(&self, verb: &str) -> String {
        let Self { status, rollout, .. } = self;
        format!("swell rollout {verb} {}", name_for_commands(status, rollout))
    }

    fn window(&self) -> Reason {
        let gates = &self.rollout.gates;
        let closed: Vec<&WindowStatus> = gates.windows.iter().filter(|window| !window.open).collect();
        let ends_at = closed.iter().filter_map(|window| window.changes_at).min().or(gates.start);
        let sentence = match gates.start {
            Some(start) if ends_at == Some(start) => {
                format!("It waits for its start on {}.", self.wording.time(start))
            }
            Some(start) => format!(
                "It waits for its start on {}, and then for its window: {}.",
                self.wording.date(start),
                self.windows(&closed)
            ),
            None if closed.is_empty() => {
                "It waits for machines whose window has only just opened.".to_owned()
            }
            None => {
                format!(
                    "It waits for its window: {}. Trials that have begun continue.",
                    self.windows(&closed)
                )
            }
        };
        let advice = format!(
            "wait, or `{}` and release it with another plan; `promote` does not open a window",
            self.command("abort")
        );
        Reason { sentence, advice, ends_at }
    }

    fn windows(&self, windows: &[&WindowStatus]) -> String {
        let describe = |window: &&WindowStatus| {
            let place = match &window.zones[..] {
                [] if self.rollout.gates.windows.len() == 1 => String::new(),
                [] => "in the other zones ".to_owned(),
                [zone] => format!("in zone {zone} "),
                zones => format!("in zones {} ", truncated_list(zones, NODES_SHOWN)),
            };
            let change = if window.open { "closes" } else { "opens" };
            match window.changes_at {
                None if window.open => format!("{place}it stays open"),
                None => format!("{place}it does not open within 400 days"),
                Some(at) => {
                    let there = self.wording.time_elsewhere(at, window.offset_s);
                    let there = there.map(|time| format!(", which is {time} in {}", window.time_zone));
                    format!("{place}it {change} on {}{}", self.wording.time(at), there.unwrap_or_default())
                }
            }
        };
        let mut parts: Vec<String> = windows.iter().take(SHOWN).map(describe).collect();
        if windows.len() > SHOWN {
            parts.push(format!("and {} more", windows.len() - SHOWN));
        }
        parts.join("; ")
    }

    fn approval(&self) -> Option<Reason> {
        let ring = next_unapproved(self.rollout)?;
        let before = current_ring(self.rollout).filter(|before| before.first < ring.first);
        let evidence = before.map(|before| {
            format!(" Environment {} has {}.", before.plan.name, rings::votes(self.rollout, before))
        });
        Some(Reason {
            sentence: format!(
                "It waits until an operator approves environment {} ({}).{}",
                ring.plan.name,
                count(ring.end - ring.first, "machine"),
                evidence.unwrap_or_default()
            ),
            advice: format!("approve it with `{}`, or abort it", self.command("approve")),
            ends_at: None,
        })
    }

    fn soak(&self) -> Option<Reason> {
        let ring = current_ring(self.rollout)?;
        Some(Reason {
            sentence: format!(
                "It waits while environment {} stays healthy: its {}.",
                ring.plan.name,
                rings::soak(ring, self.wording)?
            ),
            advice: format!("wait, abort it, or cut the soak short with `{}`", self.promote()),
            ends_at: rings::soak_left_ms(ring).map(|left| self.wording.after(left)),
        })
    }

    /// Returns the commands that open the next ring.
    fn promote(&self) -> String {
        let next = self
            .rollout
            .gates
            .rings
            .iter()
            .find(|ring| ring.first < ring.end && ring.first >= self.rollout.open);
        self.promote_after(next_unapproved(self.rollout).is_some_and(|ring| Some(ring) == next))
    }

    /// Explains a hold for the check or the approval after the canary.
    fn at_canary(&self, canary: &CanaryStatus) -> Reason {
        let check = canary::check(canary, self.wording);
        let promote = self.promote_after(canary_lacks_approval(canary));
        let (sentence, advice) = match (self.rollout.hold, check) {
            (Hold::CheckFailed, Some(check)) => (
                format!(
                    "It is held after its canary, whose {check}. A check is not repeated{}.",
                    self.stall()
                ),
                format!("`{}` and release a fix, or continue anyway with `{promote}`", self.command("abort")),
            ),
            (Hold::Check, Some(check)) => (
                format!("It waits after its canary, whose {check}. It continues when that has passed."),
                format!("wait, abort it, or continue without the check with `{promote}`"),
            ),
            (_, check) => {
                let machines = canary::machines(self.rollout, self.wording);
                let check = check.map(|check| format!(", and its {check}")).unwrap_or_default();
                (
                    format!(
                        "It waits until an operator approves {AFTER_CANARY}. It has passed on {machines}{check}."
                    ),
                    format!(
                        "look at {machines}, and then approve it with `{}`, or abort it",
                        self.command("approve")
                    ),
                )
            }
        };
        Reason { sentence, advice, ends_at: None }
    }

    /// By itself `promote` does not go past an approval.
    fn promote_after(&self, lacks_approval: bool) -> String {
        if lacks_approval {
            return format!("{}` and then `{}", self.command("approve"), self.command("promote"));
        }
        self.command("promote")
    }

    fn check(&self) -> Option<Reason> {
        let ring = current_ring(self.rollout)?;
        let name = &ring.plan.name;
        let check = rings::check(ring, self.wording)?;
        let (sentence, advice) = match self.rollout.hold {
            Hold::CheckFailed => (
                format!(
                    "It is held in environment {name}, whose {check}. A check is not repeated{}.",
                    self.stall()
                ),
                format!(
                    "`{}` and release a fix, or continue anyway with `{}`",
                    self.command("abort"),
                    self.promote()
                ),
            ),
            _ => (
                format!("It waits in environment {name}, whose {check}. It continues when that has passed."),
                format!("wait, abort it, or continue without the check with `{}`", self.promote()),
            ),
        };
        Some(Reason { sentence, advice, ends_at: None })
    }

    /// Returns a clause on when the rollout stops for lack of progress.
    fn stall(&self) -> String {
        let stop =
            |left| format!(", and the rollout stops on {}", self.wording.time(self.wording.after(left)));
        self.rollout.hold_left_ms.map(stop).unwrap_or_default()
    }

    fn unproven_ring(&self) -> Reason {
        let Some(ring) = current_ring(self.rollout) else {
            return Reason {
                sentence: "It is held because no machine has taken it. It continues when one does."
                    .to_owned(),
                advice: "remove what keeps the machines from taking it, or release another version"
                    .to_owned(),
                ends_at: None,
            };
        };
        Reason {
            sentence: format!(
                "It is held because no machine of environment {} is healthy on it and heard from ({}), so the \
                 environment proves nothing. It continues when one is; otherwise nothing more opens{}.",
                ring.plan.name,
                rings::votes(self.rollout, ring),
                self.stall()
            ),
            advice: format!(
                "bring a machine of environment {} back, abort it, or continue without that evidence with `{}`",
                ring.plan.name,
                self.promote()
            ),
            ends_at: None,
        }
    }

    fn pinned(&self) -> Option<Reason> {
        let mut pins = pins_of(self.status, self.rollout);
        // A rollout goes on without single machines, unless it has no others.
        let is_of_group = |signed: &&PinStatus| !matches!(signed.pin.machines, Machines::One(_));
        if pins.iter().any(is_of_group) {
            pins.retain(is_of_group);
        }
        let (sentence, ends_at) = match &pins[..] {
            [] => return None,
            [signed] => (
                format!(
                    "It waits for pinned machines, whose pin expires on {}.",
                    self.wording.time(signed.pin.until)
                ),
                Some(signed.pin.until),
            ),
            _ => {
                ("It waits for pinned machines, and continues when their pins have expired.".to_owned(), None)
            }
        };
        let commands: Vec<String> =
            pins.iter().map(|signed| unpin_command(&signed.pin, self.wording)).collect();
        let advice = format!("wait, abort it, or lift a pin with {}", truncated_list(&commands, SHOWN));
        Some(Reason { sentence, advice, ends_at })
    }

    fn part(&self, part: &PartStatus) -> Option<&RolloutStatus> {
        self.status.rollouts.iter().find(|other| Some(other.rollout) == part.rollout)
    }

    fn bundle(&self) -> Reason {
        let parts = &self.rollout.gates.bundle;
        let missing = parts.iter().filter(|part| part.rollout.is_none());
        let missing: Vec<String> =
            missing.map(|part| format!("{} (sequence {})", part.component, part.order.sequence)).collect();
        if !missing.is_empty() {
            let missing = truncated_list(&missing, NODES_SHOWN);
            return Reason {
                sentence: format!(
                    "It does not begin until all of its bundle is here, which lacks {missing}{}.",
                    self.stall()
                ),
                advice: "publish the whole bundle again with `swell release publish`, or abort it".to_owned(),
                ends_at: None,
            };
        }
        let Some(other) = parts.iter().filter(|part| part.awaited).find_map(|part| self.part(part)) else {
            let sentence = "It waits for the other parts of its bundle.".to_owned();
            return Reason {
                sentence,
                advice: "wait, or abort it, which stops all parts".to_owned(),
                ends_at: None,
            };
        };
        let theirs = Gates { rollout: other, ..*self };
        Reason {
            sentence: format!(
                "It waits until {} {} of its bundle gets further, which has {} of {} open ({}).",
                other.component,
                other.version,
                other.open.min(other.members),
                other.members,
                describe_waiting(other)
            ),
            advice: format!(
                "see why with `{}`, or abort it, which stops all parts",
                theirs.command("explain")
            ),
            ends_at: None,
        }
    }

    fn budget(&self) -> Reason {
        let is_any_silent = self.rollout.gates.full.iter().any(|budget| !budget.silent.is_empty());
        let advice = if is_any_silent {
            "bring the silent machines back, or remove those that are gone with `swell fleet retire`"
        } else {
            "wait, or pause other rollouts so that this one gets the next place"
        };
        Reason {
            sentence: format!(
                "It waits for its budget of unavailable machines: {} ready, and a place is free when a trial ends or a silent machine is back.",
                match self.rollout.tally.waiting {
                    0 | 1 => "1 machine is".to_owned(),
                    several => format!("{several} machines are"),
                }
            ),
            advice: format!("{advice}; `promote` does not lift a budget"),
            ends_at: None,
        }
    }

    fn full_budget(&self, budget: &FullBudget) -> String {
        let scope =
            budget.zone.as_ref().map_or_else(|| "the fleet".to_owned(), |zone| format!("zone {zone}"));
        let silent = budget.silent.iter().map(|node| format!("{} is silent", self.wording.machine(node)));
        let on_trial = budget.on_trial.iter().map(|node| self.trials_on(node));
        let users: Vec<String> = silent.chain(on_trial).collect();
        let users = if users.is_empty() {
            "leases are still held".to_owned()
        } else {
            truncated_list(&users, NODES_SHOWN)
        };
        format!(
            "The budget of {scope} ({} at a time) is used up: {users}.",
            count(budget.machines, "machine")
        )
    }

    fn trials_on(&self, node: &NodeId) -> String {
        let is_trying = |vote: &VoteStatus| vote.node == *node && vote.state == Some(VoteState::Trying);
        let live = self.status.rollouts.iter().filter(|other| other.ending.is_none());
        let releases: Vec<String> =
            live.filter(|other| other.votes.iter().any(is_trying)).map(release_name).collect();

        let mut text = format!("{} is on trial", self.wording.machine(node));
        if !releases.is_empty() {
            text += &format!(" with {}", truncated_list(&releases, 2));
        }
        text
    }

    /// Why this machine does not begin although its rank is open.
    pub(super) fn own_wait(&self) -> Option<String> {
        if self.rollout.gates.lacks_news {
            return Some("This machine waits for fresh news from its voters, and too few answer.".to_owned());
        }
        let why = match self.rollout.gates.my_wait.as_ref()? {
            Wait::Window { opens_at: Some(at) } => format!("its window, which opens on {}", self.wording.time(*at)),
            Wait::Window { opens_at: None } => {
                "its window, which does not open within 400 days by this machine's clock".to_owned()
            }
            Wait::Pin { register } => match self.status.pins.iter().find(|signed| signed.pin.register == *register) {
                Some(signed) => format!(
                    "a pin to expire on {}, or for {}",
                    self.wording.time(signed.pin.until),
                    unpin_command(&signed.pin, self.wording)
                ),
                None => "a pin to expire".to_owned(),
            },
            Wait::Turn => "its turn, which it learns of at a check-in".to_owned(),
            Wait::Busy { by, left_ms } => format!("the end of its work ({by}), but at most {} more", span(*left_ms)),
            Wait::Part { component } => {
                format!("{component}, an earlier part of its bundle, to run here: see `swell rollout explain {component}`")
            }
            Wait::Lane { rollout } => match self.status.rollouts.iter().find(|other| other.rollout == *rollout) {
                Some(other) => format!(
                    "the trial of {} {}, which is in the {} lane and goes first",
                    other.component,
                    other.version,
                    other.gates.lane.as_str()
                ),
                None => "the trial of a release in a higher lane".to_owned(),
            },
            Wait::Lease { refused: true, .. } => {
                "a place in the budget, which is free when another machine's trial ends or a silent one is back".to_owned()
            }
            Wait::Lease { refused: false, needed } => format!(
                "a lease, which {} must grant, and too few have answered: `swell status` shows who is heard",
                count(*needed, "voter")
            ),
        };
        Some(format!("This machine waits for {why}."))
    }

    fn full_budgets(&self) -> Vec<String> {
        let full = if waits_for_budget(self.rollout) { &self.rollout.gates.full[..] } else { &[] };
        let mut lines: Vec<String> = full.iter().take(SHOWN).map(|budget| self.full_budget(budget)).collect();
        if full.len() > SHOWN {
            lines.push(format!("So are those of {} more zones.", full.len() - SHOWN));
        }
        lines
    }

    fn passed_over(&self) -> Option<String> {
        let tally = &self.rollout.tally;
        let groups = [
            (tally.deferred, "for a window or a pin on an environment, which it comes back to"),
            (
                tally.pinned,
                "with a pin of their own, which it can do without if another of their environment runs it",
            ),
        ];
        let groups = groups.iter().filter(|(number, _)| *number > 0);
        let groups: Vec<String> = groups.map(|(number, why)| format!("{number} {why}")).collect();
        (!groups.is_empty())
            .then(|| format!("Open machines that wait and count as no failure: {}.", groups.join("; ")))
    }

    /// What else applies to the rollout.
    pub(super) fn background(&self, reason: Option<&Reason>) -> Vec<String> {
        let gates = &self.rollout.gates;
        let mut lines = self.full_budgets();
        if let Some((note, signers)) = &gates.pause {
            let separator = if note.is_empty() { "" } else { ": " };
            lines.push(format!("Paused by {}{separator}{note}.", describe_signers(signers)));
        }
        lines.extend(self.pins("Pinned: "));
        if self.rollout.ending.is_some() {
            lines.extend(self.parts().map(|text| format!("Bundle: {text}.")));
            return lines;
        }

        if let Some(waiver) = gates.waiver {
            lines.push(format!(
                "An operator has let the first {} go on without {}.",
                count(waiver.open.min(self.rollout.members), "machine"),
                count(waiver.absent.count_ones(), "voter")
            ));
        }
        lines.extend(self.passed_over());
        lines.extend(rings::overview(self.rollout));
        if let Some(ring) = next_unapproved(self.rollout)
            && self.rollout.hold != Hold::Approval
        {
            lines.push(format!(
                "Environment {} will need an approval, which `{}` can give in advance.",
                ring.plan.name,
                self.command("approve")
            ));
        }
        if canary_ahead(self.rollout).is_some_and(|canary| !canary.is_reached) {
            let gate = canary::describe(self.rollout, self.wording);
            lines.extend(gate.map(|gate| format!("After the canary: {gate}.")));
        }
        if self.rollout.hold != Hold::Window
            && let Some(schedule) = self.schedule()
        {
            lines.push(format!("Window: {schedule}."));
        }
        lines.extend(self.lane().map(|text| format!("Lane: {text}.")));
        lines.extend(self.parts().map(|text| format!("Bundle: {text}.")));
        if !gates.windows.is_empty() {
            lines
                .extend(wrong_clocks(self.status, self.wording).map(|text| format!("Wrong clocks: {text}.")));
        }
        lines.extend(self.expiry(reason));
        lines
    }

    pub fn schedule(&self) -> Option<String> {
        let windows: Vec<&WindowStatus> = self.rollout.gates.windows.iter().collect();
        (!windows.is_empty()).then(|| self.windows(&windows))
    }

    pub fn lane(&self) -> Option<String> {
        let gates = &self.rollout.gates;
        let effect = match gates.lane {
            Lane::Normal => return None,
            Lane::Critical if gates.ignores_windows => {
                "it overtakes other releases, and the policy lets it ignore its windows"
            }
            Lane::Critical => "it overtakes other releases",
            Lane::High => "on each machine it goes before normal and low releases",
            Lane::Low => "on each machine other releases go first",
        };
        Some(format!("{}; {effect}", gates.lane.as_str()))
    }

    pub fn parts(&self) -> Option<String> {
        let part = |part: &PartStatus| match self.part(part) {
            Some(other) => format!(
                "{} {} ({}/{} open)",
                other.component,
                other.version,
                other.open.min(other.members),
                other.members
            ),
            None => format!("{} sequence {} (not here)", part.component, part.order.sequence),
        };
        let parts: Vec<String> = self.rollout.gates.bundle.iter().map(part).collect();
        (!parts.is_empty()).then(|| {
            format!("{}; they go live in this order, and a stop rolls all of them back", parts.join(", "))
        })
    }

    /// Describes the pins on the release: all if it is urgent, otherwise the first to end.
    /// Each begins with `label`, or else says which urgent release it blocks.
    pub fn pins(&self, label: &str) -> Vec<String> {
        let pins = pins_of(self.status, self.rollout);
        let urgency = urgency(self.rollout);
        let lead = urgency.map_or_else(|| label.to_owned(), |what| format!("A pin blocks this {what}: "));
        let line = |signed: &&PinStatus| {
            let is_soon = pin_ends_soon(&signed.pin, self.wording.now);
            let then = match urgency {
                Some(_) => format!(" {} lifts it.", unpin_command(&signed.pin, self.wording)),
                None if is_soon => " That is within a day.".to_owned(),
                None => String::new(),
            };
            format!("{lead}{}.{then}", self.wording.pin(&signed.pin))
        };
        let most = if urgency.is_some() { usize::MAX } else { SHOWN };
        let mut lines: Vec<String> = pins.iter().take(most).map(line).collect();
        if pins.len() > most {
            lines.push(format!("`swell pins` shows {} more.", pins.len() - most));
        }
        lines
    }

    /// Warns of the release's expiry if that could come before the wait ends.
    fn expiry(&self, reason: Option<&Reason>) -> Option<String> {
        let expires = self.rollout.gates.expires;
        let reason = reason?;
        if expires <= self.wording.now {
            return None;
        }
        let time = self.wording.time(expires);
        let is_stall = !is_planned_wait(self.rollout) && !waits_for_budget(self.rollout);
        let stops_first =
            is_stall && self.rollout.hold_left_ms.is_some_and(|left| self.wording.after(left) < expires);
        match reason.ends_at {
            Some(end) if end >= expires => Some(format!(
                "The release expires before that, on {time}: build it again with a larger --expires."
            )),
            Some(end) if expires - end > PIN_ENDS_SOON_S => None,
            None if stops_first => None,
            _ => Some(format!("The release expires on {time}; nothing opens after that.")),
        }
    }
}

/// Lists the wrong clocks, or returns `None` if all agree or none are compared.
pub fn wrong_clocks(status: &Status, wording: &Wording) -> Option<String> {
    let clock = |(node, ahead_s): &(_, i64)| {
        let name = if *node == status.node { "this machine".to_owned() } else { wording.machine(node) };
        format!(
            "{name} is {} {}",
            span(ahead_s.unsigned_abs().saturating_mul(1000)),
            clock_direction(*ahead_s)
        )
    };
    let clocks: Vec<String> = status.clock.wrong.iter().map(clock).collect();
    if clocks.is_empty() {
        return None;
    }
    let clocks = truncated_list(&clocks, NODES_SHOWN);
    Some(format!("{clocks}; windows use the fleet's median time, but correct those clocks"))
}

/// Returns a sentence about wrong clocks, if there are any.
pub fn clock_warning(status: &Status) -> Option<String> {
    wrong_clocks(status, &Wording::of(status)).map(|clocks| format!("Wrong clocks: {clocks}."))
}
