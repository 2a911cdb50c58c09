//! Scenarios: a fleet, its releases and its faults, as plain data.
//!
//! [`mod@file`] reads and writes TOML, [`catalogue`] holds the shipped scenarios, and [`random`] generates them from
//! seeds. The world runs them and the checkers verify the run.
//!
//! Scenarios scale with the fleet: machines are selected by index, share or role ([`Selector`]), and a number of
//! machines may be a share ([`Count`]).

pub mod audiences;
pub mod calendar;
pub mod catalogue;
mod check;
#[cfg(test)]
mod environments_tests;
pub mod families;
pub mod fault;
pub mod file;
pub mod gates;
#[cfg(test)]
mod gates_tests;
mod groups;
pub mod links;
pub mod load;
pub mod migrations;
pub mod notation;
pub(crate) mod pace;
pub mod random;
pub mod releases;
pub mod replicas;
pub mod rules;
#[cfg(test)]
mod tests;
pub mod watch;
#[cfg(test)]
mod watch_tests;

use groundswell_protocol::trust::plan::Plan;
use serde::{Deserialize, Serialize};

pub use check::{InvalidScenario, NODES_MAX, STEPS_MAX};
pub use fault::{ClockFault, CrashPoint, DiskFault, Fault, Whom};
pub use groups::Group;
pub use notation::{Count, Selector};
pub use pace::plan;

use crate::scenario::links::{ClassSpec, LinkSpec};
use crate::scenario::releases::ReleaseSpec;
use calendar::{Calendar, EmergencyRole};
use load::LoadSpec;
use notation::{Maybe, Milliseconds, Permille, Seconds, Written, is_zero};

/// Releases are referred to by index in memory and by version in files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Scenario {
    /// Its name on the command line.
    pub name: String,
    /// A one-sentence description.
    pub about: String,
    pub nodes: u32,
    /// The smallest fleet for which the scenario makes sense.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub nodes_min: u32,
    /// The default seed, if the scenario depends on one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Virtual seconds by which it must have ended.
    #[serde(rename = "limit", with = "Written::<Seconds>")]
    pub limit_seconds: u64,
    pub goal: Goal,
    /// The release that machines revert to if the goal release is stopped.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub back_to: usize,
    /// Whether the first release is already running everywhere at the start.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub installed: bool,
    /// If false, facts spread only by sync.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub gossip: bool,
    /// Whether each ring has its own voters from the start. Otherwise all share the fleet's, until a step says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_voters: bool,
    /// How many components a machine may have on trial at once.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub trials_at_once: u32,
    #[serde(default, skip_serializing_if = "Calendar::is_usual")]
    pub calendar: Calendar,
    /// Without it, the policy allows no critical releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emergency: Option<EmergencyRole>,
    #[serde(default)]
    pub links: LinkSpec,
    #[serde(default, skip_serializing_if = "LoadSpec::is_usual")]
    pub load: LoadSpec,
    /// Settings per machine class; `groups` assigns the classes.
    #[serde(rename = "class", default, skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<ClassSpec>,
    /// The plan of every release that has none of its own.
    #[serde(default = "plan", with = "pace")]
    pub plan: Plan,
    /// If empty, the fleet has one class and four zones.
    #[serde(rename = "group", default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Group>,
    #[serde(rename = "release")]
    pub releases: Vec<ReleaseSpec>,
    #[serde(rename = "liar", default, skip_serializing_if = "Vec::is_empty")]
    pub liars: Vec<Liar>,
    #[serde(rename = "step", default)]
    pub steps: Vec<Step>,
}

fn one() -> u32 {
    1
}

fn yes() -> bool {
    true
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_one(number: &u32) -> bool {
    *number == 1
}

/// A trigger and an action. In files they share one table: `at = "5s"`, `crash = { .. }`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    pub when: When,
    pub act: Act,
}

/// The trigger of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum When {
    /// Milliseconds after the start.
    At(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Milliseconds after the previous step in the list.
    After(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Some machine has seen at least this many ranks of the release open.
    Opened { release: usize, ranks: Count },
    /// At least this many machines have switched to the release.
    Running { release: usize, nodes: Count },
}

/// The action of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case", deny_unknown_fields)]
pub enum Act {
    /// Publishes a release's data and manifest on a machine, or on another if that one is off.
    Publish { release: usize, on: Selector },
    /// Cuts power, and restores it after `back_after` milliseconds if given.
    Crash {
        who: Selector,
        #[serde(default, with = "Maybe::<Milliseconds>", skip_serializing_if = "Option::is_none")]
        back_after: Option<u64>,
    },
    /// Partitions the fleet, with a randomly chosen share on the smaller side.
    Split {
        #[serde(rename = "share", with = "Written::<Permille>")]
        permille: u32,
    },
    /// Ends the partition.
    Heal,
    /// Makes disk writes fail, or succeed again.
    Disk { who: Selector, broken: bool },
    /// Saves an image of the machines' disks and slots.
    Snapshot { who: Selector },
    /// Cuts power and restarts the machines from their saved image.
    Restore { who: Selector },
    /// Enrols machines left out of the first census. Until then they run but are not members.
    Enrol {
        /// Resolved at the start of the scenario.
        who: Selector,
    },
    /// An operator moves machines to another ring.
    Move { who: Selector, ring: String },
    /// An operator revokes the release keys, as after a theft. Finished rollouts keep their result; anything else
    /// signed with those keys becomes invalid.
    Rotate,
    /// An operator signs the census that gives each ring its own voters.
    OwnVoters,
    /// Heals a random core of honest machines and permanently cuts off the rest, so the core must finish alone. This is
    /// the last step of a scenario.
    Core,
    /// An operator signs a command.
    Command { release: usize, order: Order },
    /// An operator approves a ring of the release's plan or what follows its canary, and the rings before.
    Approve { release: usize, ring: String },
    /// An operator pins machines, or lifts their pin.
    Pin(PinSpec),
    /// An operator kills a feature flag, through the agent of this machine.
    KillFlag { on: u32 },
    /// An operator drains machines, or lifts that.
    Drain {
        who: Selector,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        lift: bool,
    },
    /// An operator sets the number of replicas of this release's component.
    Scale { release: usize, replicas: Count },
    /// A temporary fault. Files use the fault's own name as the key.
    Fault(Fault),
}

/// `who` is a ring, everybody, or machines that get a pin each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct PinSpec {
    pub who: Selector,
    /// Limits the pin to this release's component.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<usize>,
    #[serde(default)]
    pub keeps: Keep,
    /// In seconds; 0 lifts the pin of these machines and this component.
    #[serde(with = "Written::<Seconds>")]
    pub lasts: u64,
}

impl PinSpec {
    pub fn whom(&self) -> Whom {
        self.who.into()
    }
}

/// Which releases a pin keeps from its machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Keep {
    /// All.
    #[default]
    Running,
    /// Those after the pin's release.
    AtMost,
    /// The pin's release.
    Skip,
}

/// An operator's command to a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    Pause,
    Resume,
    Stop,
    /// Opens this many ranks without waiting for the jury.
    Promote(Count),
}

/// Byzantine machines. Each also runs an honest core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Liar {
    /// Resolved at the start of the scenario.
    pub who: Selector,
    pub lie: Lie,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lie {
    /// As a juror, signs a stop ballot for every release.
    CriesStop,
    /// Updates its own registers ten times a second.
    Floods,
    /// Receives everything but sends no gossip, answers or release data.
    Withholds,
    /// Signs other jurors' ballots and operators' commands with its own key.
    Forges,
    /// Signs two votes of the same rank and sends one to each half of the fleet.
    Equivocates,
    /// Resends frames that it received, including to machines they were not meant for.
    Replays,
    /// Both opens and stops every release as a juror, and votes both healthy and failed as a member.
    DoubleVotes,
    /// Sends garbage, requests for everything, and ballots for unknown rollouts.
    Spams,
    /// Hides stops from eclipsed machines; see [`Fault::Eclipse`].
    Eclipses,
    /// With the other colluders, votes every release healthy and opens all ranks at once.
    Colludes,
    /// As leader, proposes the next wave immediately.
    LeadsEarly,
    /// Proposes all ranks at once, whether or not it leads.
    LeadsTooFar,
    /// As leader, proposes nothing.
    LeadsNowhere,
    /// Makes the goal release look bad: reports three times its latency and errors with it, and a third without.
    ReportsWorse,
    /// Makes the goal release look good, in the same way.
    ReportsBetter,
    /// As a relay in the overlay, holds each packet back for up to 45 s.
    Delays,
    /// Once a release is done, says that it went back under watch and blames it, and as a juror recalls it.
    BlamesLate,
}

/// The required ending. The release it refers to is called the goal release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Goal {
    /// This release completes, and runs on every machine that is on.
    Completes(usize),
    /// This release is stopped, and every machine that is on runs the one before.
    Stops(usize),
    /// This release completes or is stopped, and all machines agree which.
    Ends(usize),
}

impl Goal {
    pub fn release(self) -> usize {
        match self {
            Self::Completes(release) | Self::Stops(release) | Self::Ends(release) => release,
        }
    }
}
