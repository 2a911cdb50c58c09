//! Derives a rollout's open ranks, term and stop from its registers. The result is monotonic and the same on every
//! node.

use super::roster::Roster;
use crate::facts::{BallotKind, BallotValue, Key, Registers, RolloutId, Statement, StopReason};
use crate::identity::NodeId;
use crate::trust::command::{CommandKind, Instruction, Waiver};

/// Why a rollout is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// At least f + 1 jurors voted to stop; holds the strongest of their reasons.
    Jury(StopReason),
    Operator,
    /// Another signed manifest has the same component and order.
    Conflict,
    /// The newest policy removes its signers' keys, or lists it as stopped.
    Policy,
    /// Another part of its bundle is stopped.
    Bundle,
}

impl Stop {
    pub fn message(self) -> &'static str {
        match self {
            Self::Jury(StopReason::Evidence) => "enough nodes failed",
            Self::Jury(StopReason::Comparison) => "machines with it measure worse than those without",
            Self::Jury(StopReason::Recall) => "it was done, and then did worse than the version before",
            Self::Jury(StopReason::Superseded) => "a later release took its place, and was stopped",
            Self::Jury(StopReason::Expired) => "it stood still for longer than its plan allows",
            Self::Jury(StopReason::Bundle) | Self::Bundle => "another part of its bundle was stopped",
            Self::Operator => "an operator aborted it",
            Self::Conflict => "two signed releases claim the same sequence",
            Self::Policy => "the newest policy no longer accepts enough of the keys that signed it",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Derived {
    /// How many ranks are open; `Roster::done` when it is done.
    pub open: u32,
    pub term: u32,
    /// The highest term that at least one honest juror has voted for.
    pub hinted_term: u32,
    /// Takes precedence over `open`.
    pub stop: Option<Stop>,
    pub paused: bool,
    /// The counter of the last pause or resume; `None` if there was none.
    pub flow_counter: Option<u32>,
}

/// A rollout's ballots, by seat, and its commands. Mirrors the registers, so that a new ballot needs no scan of them.
#[derive(Clone, Debug, Default)]
pub struct BallotBox {
    opens: Vec<u32>,
    terms: Vec<u32>,
    stops: Vec<Option<StopReason>>,
    /// How many ranks an operator opened.
    promoted: u32,
    /// The counter of an operator's last pause or resume, and whether it is a pause.
    flow: Option<(u32, bool)>,
    /// Whether an operator stopped it.
    stopped: bool,
    /// The last ring that an operator approved.
    approved: Option<u32>,
    waiver: Option<Waiver>,
}

impl BallotBox {
    pub fn read(rollout: RolloutId, roster: &Roster, registers: &Registers) -> Self {
        let mut all = Self::default();
        for juror in &roster.jury {
            for kind in [BallotKind::Open, BallotKind::Term, BallotKind::Stop] {
                if let Some(value) = ballot_of(registers, rollout, *juror, kind) {
                    all.record_ballot(roster, juror, value);
                }
            }
        }
        for kind in CommandKind::ALL {
            if let Some(instruction) = instruction(registers, rollout, kind) {
                all.record_command(instruction);
            }
        }
        all
    }

    /// How many ranks an operator opened.
    pub fn promoted(&self) -> u32 {
        self.promoted
    }

    pub fn approved(&self) -> Option<u32> {
        self.approved
    }

    pub fn waiver(&self) -> Option<Waiver> {
        self.waiver
    }

    pub fn record_command(&mut self, instruction: Instruction) {
        match instruction {
            Instruction::Promote(open) => self.promoted = open,
            Instruction::Flow { counter, pause } => self.flow = Some((counter, pause)),
            Instruction::Stop => self.stopped = true,
            Instruction::Approve(ring) => self.approved = Some(ring),
            Instruction::Waive(waiver) => self.waiver = Some(waiver),
        }
    }

    pub fn record_ballot(&mut self, roster: &Roster, juror: &NodeId, value: BallotValue) {
        let Some(seat) = roster.seat(juror) else { return };
        let jurors = roster.jury.len();
        if self.opens.len() < jurors {
            self.opens.resize(jurors, 0);
            self.terms.resize(jurors, 0);
            self.stops.resize(jurors, None);
        }
        match value {
            BallotValue::Open(open) => self.opens[seat] = open,
            BallotValue::Term(term) => self.terms[seat] = term,
            BallotValue::Stop(reason) => self.stops[seat] = Some(reason),
        }
    }
}

impl Derived {
    /// Reads a rollout's registers. `conflict`: another manifest of the same order is known.
    pub fn read(rollout: RolloutId, roster: &Roster, registers: &Registers, conflict: bool) -> Self {
        Self::default().after(&BallotBox::read(rollout, roster, registers), roster, conflict)
    }

    /// The incremental form of [`Derived::read`].
    pub fn after(&self, ballots: &BallotBox, roster: &Roster, conflict: bool) -> Self {
        let terms = &ballots.terms;
        let stops = || ballots.stops.iter().flatten().copied();

        let jury_stop = roster
            .quorum
            .enough_to_stop(stops().count())
            .then(|| stops().max_by_key(|reason| (*reason != StopReason::Bundle, *reason)).map(Stop::Jury))
            .flatten();
        let operator_stop = ballots.stopped.then_some(Stop::Operator);
        Self {
            open: roster.quorum.opened_by_quorum(self.open, &ballots.opens).max(ballots.promoted),
            term: roster.quorum.reached(self.term, terms),
            hinted_term: roster.quorum.hinted(self.hinted_term, terms),
            stop: operator_stop.or(jury_stop).or(conflict.then_some(Stop::Conflict)),
            paused: ballots.flow.is_some_and(|(_, pause)| pause),
            flow_counter: ballots.flow.map(|(counter, _)| counter),
        }
    }

    /// Whether this ballot could change anything. Most that arrive after a quorum cannot.
    pub fn may_rise(&self, value: BallotValue) -> bool {
        match value {
            BallotValue::Open(open) => open > self.open,
            BallotValue::Term(term) => term > self.term.min(self.hinted_term),
            BallotValue::Stop(_) => true,
        }
    }

    /// Whether every member is open and enough were good. A stop beats it.
    pub fn done(&self, roster: &Roster) -> bool {
        self.stop.is_none() && self.open >= roster.done()
    }
}

pub fn ballot_of(
    registers: &Registers,
    rollout: RolloutId,
    juror: NodeId,
    kind: BallotKind,
) -> Option<BallotValue> {
    match &registers.get(&Key::Ballot(rollout, juror, kind))?.statement {
        Statement::Ballot(ballot) => Some(ballot.say),
        _ => None,
    }
}

fn instruction(registers: &Registers, rollout: RolloutId, kind: CommandKind) -> Option<Instruction> {
    match &registers.get(&Key::Command(rollout, kind))?.statement {
        Statement::Command(command) => Some(command.instruction),
        _ => None,
    }
}
