//! Decides whether an operator's command applies to a rollout, what it signs, and what it will do.
//!
//! The command line, the console and the page all go by [`decide`], both to offer a command and to carry it out.

use groundswell_api::approval::{self, Gate};
use groundswell_api::command;
use groundswell_api::promotion::{self, absent_jurors, ready};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::{Instruction, Waiver};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use crate::Wording;
use crate::canary::AFTER_CANARY;
use crate::describe::describe_instruction;
use crate::rings::gates_before;

const PAUSE: &str = "nothing more is opened; running trials finish normally; resume continues the rollout";
const RESUME: &str = "voters open the next machines as soon as the evidence allows";

const APPROVE: &str = "it opens once those before it are complete; an approval cannot be withdrawn";
const APPROVE_AFTER_CANARY: &str = "they follow wave by wave; an approval cannot be withdrawn";

/// What an operator wants of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    Pause,
    Resume,
    /// Without a name, the next gate that needs an approval is meant.
    Approve(Option<String>),
    /// Without a target, the next wave is meant.
    Promote(Option<PromoteTarget>),
    Abort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromoteTarget {
    Nodes(u32),
    All,
    Done,
}

/// An order that applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// This is the one that was asked for.
    pub instruction: Instruction,
    /// A promotion needs this before it while too few jurors are heard.
    pub waiver: Option<Waiver>,
    /// The instruction in words, such as "promote to done".
    pub title: String,
    pub effect: String,
    /// The gate that is approved.
    pub gate: Option<Gate>,
}

impl Decision {
    fn new(instruction: Instruction, effect: String) -> Self {
        Self { instruction, waiver: None, title: describe_instruction(instruction), effect, gate: None }
    }

    /// Returns what is signed, in the order in which to submit it.
    pub fn instructions(&self) -> impl Iterator<Item = Instruction> {
        self.waiver.map(Instruction::Waive).into_iter().chain([self.instruction])
    }
}

/// Fails if the order does not apply to the rollout as it stands.
pub fn decide(status: &Status, rollout: &RolloutStatus, order: &Order) -> Result<Decision, Problem> {
    // Devices may need a promotion after the rollout is done.
    let frees_devices = matches!(order, Order::Promote(_)) && promotion::are_devices_held(rollout);
    if rollout.ending.is_some() && !frees_devices {
        return Err(ended_error(&rollout.component, &rollout.version));
    }
    match order {
        Order::Pause => Ok(Decision::new(command::pause(rollout), PAUSE.to_owned())),
        Order::Resume => Ok(Decision::new(command::resume(rollout), RESUME.to_owned())),
        Order::Approve(ring) => decide_approval(status, rollout, ring.as_deref()),
        Order::Promote(to) => decide_promotion(status, rollout, *to),
        Order::Abort => Ok(Decision::new(Instruction::Stop, abort(rollout))),
    }
}

pub fn ended_error(component: &ComponentName, version: &str) -> Problem {
    Problem::refused(
        format!("cannot change {component} {version}"),
        "the rollout has finished",
        "see how with `swell rollout explain`; further changes need a new release",
    )
}

fn decide_approval(
    status: &Status,
    rollout: &RolloutStatus,
    named: Option<&str>,
) -> Result<Decision, Problem> {
    let gate = approval::choose_gate(rollout, &approval::parts(status, rollout)?, named)?;
    let effect = match gate {
        Gate::Ring(_) => APPROVE,
        Gate::Canary(_) => APPROVE_AFTER_CANARY,
    };
    Ok(Decision {
        title: format!("approve {}", describe_gate(rollout, gate)),
        gate: Some(gate),
        ..Decision::new(gate.instruction(), effect.to_owned())
    })
}

/// Names what an approval opens, as in `environment production (9 machines)`.
pub fn describe_gate(rollout: &RolloutStatus, gate: Gate) -> String {
    let Gate::Ring(index) = gate else { return AFTER_CANARY.to_owned() };
    let ring = &rollout.gates.rings[index];
    format!("environment {} ({})", ring.plan.name, count(ring.end - ring.first, "machine"))
}

fn decide_promotion(
    status: &Status,
    rollout: &RolloutStatus,
    to: Option<PromoteTarget>,
) -> Result<Decision, Problem> {
    let open = ranks_to_open(status, rollout, to)?;
    let mut decision = Decision::new(Instruction::Promote(open), promote(status, rollout, open));
    decision.waiver = promotion::waiver(rollout, open);
    if open > rollout.members {
        decision.title = "promote to done".to_owned();
    }
    Ok(decision)
}

/// Returns how many machines are open after the promotion. One more than all stands for "done".
fn ranks_to_open(
    status: &Status,
    rollout: &RolloutStatus,
    to: Option<PromoteTarget>,
) -> Result<u32, Problem> {
    let refuse = |why: String| {
        Problem::usage("cannot promote the rollout", why, "see its waves with `swell rollout show`")
    };

    let done = rollout.members.saturating_add(1);
    let open = match to {
        None => promotion::next_step(status, rollout)?,
        Some(PromoteTarget::All) => rollout.members,
        Some(PromoteTarget::Done) => done,
        Some(PromoteTarget::Nodes(number)) if number > rollout.members => {
            return Err(refuse(format!("{number} machines are asked for, and it has {}", rollout.members)));
        }
        Some(PromoteTarget::Nodes(number)) => number,
    };

    let is_open = open < rollout.open || (open == rollout.open && promotion::waiver(rollout, open).is_none());
    if is_open && promotion::promoted_devices(rollout, open).is_none() {
        return Err(refuse(format!(
            "{} are open already",
            count(rollout.open.min(rollout.members), "machine")
        )));
    }
    Ok(open)
}

/// Says what happens if the rollout is promoted to `open` ranks.
fn promote(status: &Status, rollout: &RolloutStatus, open: u32) -> String {
    if let Some(devices) = promotion::promoted_devices(rollout, open) {
        return format!(
            "{} in all may begin as they check in, whatever the others have reported",
            count(devices, "device")
        );
    }
    let mut text = if open > rollout.members {
        "the rollout is done whatever its votes say, and can no longer be stopped".to_owned()
    } else if open == rollout.open {
        format!("the open {} may run it at once; the rollout can still be stopped", count(open, "machine"))
    } else {
        format!(
            "{} may run it at once instead of {}, whatever their votes say; the rollout can still be stopped",
            count(open, "machine"),
            rollout.open
        )
    };
    let skipped = gates_before(rollout, open);
    if !skipped.is_empty() {
        text.push_str(&format!("; this goes past {}", skipped.join(", ")));
    }
    let waits = waits_after_promotion(rollout, open);
    if !waits.is_empty() {
        text.push_str(&format!("; machines still wait for {}", waits.join(", ")));
    }
    if !absent_jurors(rollout).is_empty() {
        text.push_str(&without_quorum(status, rollout, open));
    }
    text
}

/// Lists the waits that a promotion does not end.
fn waits_after_promotion(rollout: &RolloutStatus, open: u32) -> Vec<&'static str> {
    let gates = &rollout.gates;
    let mut waits = Vec::new();
    if rollout.paused && open <= rollout.members {
        waits.push("`resume`");
    }
    if rollout.requires.iter().any(|required| !required.done) {
        waits.push("the releases that it requires");
    }
    if gates.start.is_some() || gates.windows.iter().any(|window| !window.open) {
        waits.push("their window");
    }
    if !gates.pins.is_empty() {
        waits.push("pins");
    }
    if !gates.unavailable.is_empty() && absent_jurors(rollout).is_empty() {
        waits.push("the budget");
    }
    if gates.bundle.first().is_some_and(|part| part.component != rollout.component) {
        waits.push("earlier parts of the bundle");
    }
    waits
}

/// Says what a promotion does while too few jurors are heard.
fn without_quorum(status: &Status, rollout: &RolloutStatus, open: u32) -> String {
    let wording = Wording::of(status);
    let absent = absent_jurors(rollout);
    let silent = format!(
        "; {} of {} voters are silent ({})",
        absent.len(),
        rollout.quorum.jurors,
        wording.machines(&absent)
    );
    let budget = if rollout.gates.unavailable.is_empty() { "" } else { " and past the budget" };
    let mut text = format!(
        "{silent}, so machines begin without their news{budget}; a failing one still rolls back, but the rest may \
         need `abort`"
    );
    if open <= rollout.members && ready(rollout).all(|vote| vote.rank >= open) {
        text.push_str("; no machine that is heard is left to begin among them");
    }
    text
}

fn abort(rollout: &RolloutStatus) -> String {
    if rollout.component.is_os() {
        return "no further machine begins; those that have keep what they have installed".to_owned();
    }
    let mut text =
        "every machine on it rolls back, the failing ones at once; a fix needs a higher sequence".to_owned();
    let others = rollout.gates.bundle.iter().filter(|part| part.component != rollout.component);
    let others: Vec<&str> = others.map(|part| part.component.as_str()).collect();
    if !others.is_empty() {
        text.push_str(&format!("; the rest of its bundle rolls back too: {}", others.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::problem::ProblemKind;
    use groundswell_release::sample::{rollout, status};

    use super::*;

    fn promotion(rollout: &RolloutStatus, to: Option<PromoteTarget>) -> Result<u32, Problem> {
        ranks_to_open(&status(Vec::new()), rollout, to)
    }

    #[test]
    fn a_promotion_goes_to_the_next_wave_or_further() {
        let mut rollout = rollout("web", 1);
        rollout.open = 1;
        assert_eq!(promotion(&rollout, None), Ok(3));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::All)), Ok(12));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::Done)), Ok(13));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::Nodes(5))), Ok(5));
        assert_eq!(
            promotion(&rollout, Some(PromoteTarget::Nodes(1))).expect_err("open already").kind,
            ProblemKind::Usage
        );
        assert_eq!(
            promotion(&rollout, Some(PromoteTarget::Nodes(13))).expect_err("too many").kind,
            ProblemKind::Usage
        );
        rollout.open = 12;
        assert_eq!(promotion(&rollout, None), Ok(13));
        assert!(promotion(&rollout, Some(PromoteTarget::All)).is_err());
        rollout.ballots[..6].iter_mut().for_each(|ballot| ballot.fresh = false);
        assert_eq!(promotion(&rollout, Some(PromoteTarget::All)), Ok(12), "they lack the waiver");
    }

    #[test]
    fn the_next_step_ends_with_its_ring_and_needs_the_approval() {
        let mut rollout = groundswell_release::sample::ringed();
        rollout.open = 1;
        rollout.targets = vec![1, 4, 12];
        assert_eq!(promotion(&rollout, None), Ok(3));
        assert!(gates_before(&rollout, 3).is_empty());
        rollout.open = 3;
        assert!(promotion(&rollout, None).expect_err("not approved").todo.ends_with("--to 4"));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::All)), Ok(12));
        assert_eq!(
            gates_before(&rollout, 12),
            [
                "the soak of environment staging",
                "the check of environment staging",
                "the approval of environment production"
            ]
        );
        rollout.gates.rings[1].approved = true;
        assert_eq!(promotion(&rollout, None), Ok(4));
    }

    #[test]
    fn ended_rollout_rejects_commands() {
        let mut rollout = rollout("web", 1);
        assert!(decide(&status(Vec::new()), &rollout, &Order::Pause).is_ok());
        rollout.ending = Some(Ending::Stopped);
        assert_eq!(
            decide(&status(Vec::new()), &rollout, &Order::Pause).expect_err("ended").kind,
            ProblemKind::Refused
        );
    }
}
