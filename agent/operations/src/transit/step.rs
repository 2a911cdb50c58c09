//! The steps of moving and restoring state, and what a person is told of them.

use std::collections::BTreeSet;
use std::fmt;

use groundswell_api::calls::tar::ImportRules;
use groundswell_explain::outline::Outline;
use groundswell_explain::replicas::name;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::names::ComponentName;

use super::places::RestoreFrom;
use crate::backups::timestamp;
use crate::copies::FoundCopy;
use crate::members::Machine;
use crate::operation::Plan;
use crate::saving::Start;

/// One component on one machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    pub component: ComponentName,
    pub machine: Machine,
}

impl Site {
    pub fn new(component: &ComponentName, machine: &Machine) -> Self {
        Self { component: component.clone(), machine: machine.clone() }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.component, self.machine)
    }
}

#[derive(Clone, Debug)]
pub enum Step {
    /// Waits while the machine tries a release, as it does after an earlier move. A stop would fail that trial, and the
    /// machine would then refuse the release.
    AwaitTrials {
        machine: Machine,
        components: Vec<ComponentName>,
    },
    /// Spares the service a stop if its last copy was incomplete. A new snapshot decides, since the cause may have gone.
    CheckLastGap(Site),
    /// Has a standby do most of its restore while the service still runs.
    UnpackAhead(Site),
    /// Stops the groups, the last one first.
    Stop {
        machine: Machine,
        groups: Vec<GroupStatus>,
    },
    /// Makes a snapshot, and fails if that is incomplete.
    Save(Site),
    /// Makes the cargo a snapshot there. A machine that waits for this state also restores it.
    Transfer {
        to: Site,
        cargo: Cargo,
    },
    /// Makes a restore point a snapshot there, for a [`Data::Replay`].
    Bring {
        to: Site,
        point: RestoreFrom,
    },
    /// Sends files from this computer, for a [`Data::Upload`].
    Upload,
    /// Replaces the state. The machine stops the service, sets the present state aside, and starts the service again.
    PutInPlace {
        site: Site,
        data: Data,
    },
    HandOver(Box<HandOver>),
    /// Signs the next member list. `coming` has the entries that are new or changed.
    ChangeMembers {
        coming: Vec<Enrolment>,
        leaving: BTreeSet<NodeId>,
    },
    /// Waits until the groups are ready on the machine. `named` is the one that the operator has asked for.
    AwaitStart {
        machine: Machine,
        named: Box<GroupStatus>,
        groups: Vec<GroupStatus>,
    },
    /// Waits until restored data would outlast its machine. It does not fail, but records what is not safe yet.
    AwaitSaved {
        site: Site,
        start: Start,
    },
}

impl Step {
    /// Returns the steps that end every restore of one component.
    pub fn restore(site: Site, data: Data) -> [Self; 2] {
        [Self::PutInPlace { site: site.clone(), data }, Self::AwaitSaved { site, start: Start::IfInUse }]
    }
}

/// What a [`Step::Transfer`] brings.
#[derive(Clone, Debug)]
pub enum Cargo {
    /// The snapshot of a [`Step::Save`] on `from`, once one of the `holders` has its copy.
    Saved { from: Machine, holders: Vec<NodeId> },
    /// The same, for a standby, which fetches each snapshot by itself.
    Standby,
    /// A copy that members keep.
    Copy(Box<FoundCopy>),
    /// The copy of a lost machine, for a successor that may have just been admitted.
    Inherited {
        found: Box<FoundCopy>,
        /// Whether the backup may stand in for the members.
        takes_upload: bool,
        /// The command that takes the copy before this one.
        instead: Option<String>,
    },
}

/// What a [`Step::PutInPlace`] restores.
#[derive(Clone, Debug)]
pub enum Data {
    /// A snapshot on the agent's own machine.
    Snapshot(u64),
    Point(RestoreFrom),
    /// The first point that was brought, replayed up to this time. The log is that of the second, or else of the present
    /// state. `way_out` is the hint if that fails.
    Replay {
        unix_ms: u64,
        way_out: String,
    },
    Upload(ImportRules),
}

/// Gives the replicas of a group to these machines.
#[derive(Clone, Debug)]
pub struct HandOver {
    /// The group as it is before.
    pub group: GroupStatus,
    pub machines: Vec<NodeId>,
    pub reason: &'static str,
    /// Some of the files that it uses are current only on the new machine, as after a move that was interrupted.
    pub has_data_left: bool,
}

impl Plan for Vec<Step> {
    fn outline(&self) -> Outline {
        outline(self)
    }
}

/// Describes what the steps change. Checks and waits are left out.
pub fn outline(steps: &[Step]) -> Outline {
    let mut outline = Outline::default();
    for step in steps {
        match step {
            Step::Stop { machine, groups } => {
                for group in groups.iter().rev() {
                    outline.steps.push(format!("stop {} on {machine}", name(group)));
                    outline.downtime.push(format!("{} is down until it has moved", name(group)));
                }
            }
            Step::Save(site) => outline.steps.push(format!("save the state of {site}")),
            Step::Transfer { to, cargo: Cargo::Saved { .. } | Cargo::Standby } => {
                outline.steps.push(format!("transfer the state of {} to {}", to.component, to.machine));
            }
            Step::Transfer { to, cargo: Cargo::Copy(found) | Cargo::Inherited { found, .. } } => {
                outline
                    .steps
                    .push(format!("bring {to} the copy from {}", timestamp(found.copy.head.unix_ms)));
                if found.copy.head.is_incomplete {
                    outline.risks.push(format!("{to} gets a copy that is incomplete"));
                }
            }
            Step::Bring { .. } | Step::Upload => {}
            Step::PutInPlace { site, data } => {
                outline.steps.push(format!("set the state of {site} aside"));
                outline.steps.push(format!("replace it with {}", describe_data(data)));
                outline.downtime.push(format!("{site} is down meanwhile"));
            }
            Step::HandOver(hand_over) => {
                outline.signs.push(format!("the move of {}", name(&hand_over.group)));
            }
            Step::ChangeMembers { .. } => outline.signs.push("a new member list".to_owned()),
            Step::AwaitStart { machine, groups, .. } => {
                outline
                    .steps
                    .extend(groups.iter().map(|group| format!("start {} on {machine}", name(group))));
            }
            Step::AwaitTrials { .. }
            | Step::CheckLastGap(_)
            | Step::UnpackAhead(_)
            | Step::AwaitSaved { .. } => {}
        }
    }
    outline
}

fn describe_data(data: &Data) -> String {
    match data {
        Data::Snapshot(id) => format!("snapshot {id}"),
        Data::Point(point) => format!("the restore point from {}", timestamp(point.unix_ms)),
        Data::Replay { unix_ms, .. } => format!("its state at {}", timestamp(*unix_ms)),
        Data::Upload(_) => "the uploaded files".to_owned(),
    }
}
