//! Signed operator commands: pause, resume, promote, waive, stop and approve.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::manifest::RolloutId;
use crate::bounds::JURY_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Instruction {
    /// Pause or resume. The higher counter wins; on a tie, pause does.
    Flow {
        /// Rises with every pause and resume.
        counter: u32,
        pause: bool,
    },
    /// Opens this many ranks without the jury; the member count plus one means done.
    Promote(u32),
    /// Ends the rollout. No command undoes it.
    Stop,
    /// Approves the ring at this position in the plan, and those before it.
    Approve(u32),
    /// It has a register of its own, beside the promotion that goes with it.
    Waive(Waiver),
}

/// Lets open machines begin without the jurors that are gone. It opens nothing by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Waiver {
    /// It covers the ranks below this; with the member count plus one also those who join later.
    pub open: u32,
    /// A bit for each seat of the jury that is absent.
    pub absent: u64,
}

impl Waiver {
    pub fn names(self, seat: usize) -> bool {
        seat < JURY_MAX && self.absent >> seat & 1 == 1
    }
}

/// Which of a rollout's command registers a command is for.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum CommandKind {
    Flow,
    Promote,
    Stop,
    Approve,
    Waive,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Command {
    pub rollout: RolloutId,
    /// The policy whose operator role signs it. No older than the manifest's, so a removed key cannot command later
    /// releases.
    pub policy: u32,
    pub instruction: Instruction,
    pub note: String,
}

impl CommandKind {
    pub const ALL: [Self; 5] = [Self::Promote, Self::Flow, Self::Stop, Self::Approve, Self::Waive];
}

impl Instruction {
    pub fn kind(self) -> CommandKind {
        match self {
            Self::Flow { .. } => CommandKind::Flow,
            Self::Promote(_) => CommandKind::Promote,
            Self::Stop => CommandKind::Stop,
            Self::Approve(_) => CommandKind::Approve,
            Self::Waive(_) => CommandKind::Waive,
        }
    }
}

impl Command {
    pub fn kind(&self) -> CommandKind {
        self.instruction.kind()
    }

    pub fn rank(&self) -> u64 {
        match self.instruction {
            Instruction::Flow { counter, pause } => u64::from(counter) << 1 | u64::from(pause),
            Instruction::Promote(number) | Instruction::Approve(number) => u64::from(number),
            Instruction::Stop => 0,
            Instruction::Waive(Waiver { open, absent }) => {
                u64::from(open) << 8 | u64::from(absent.count_ones())
            }
        }
    }
}
