//! The numbers that a vote carries under `judge = 2`.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::budget::Served;
use super::metric::Value;
use super::rule::{Action, Rule};
use super::sample::Missing;
use crate::bounds::{BUILDS_MAX, LABELS_MAX, RULES_MAX};

#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Readings {
    /// Rises when the values are of a new period. A vote in between repeats them.
    pub period: u32,
    /// One for each of the plan's rules; none from a machine that runs no version.
    pub rules: Vec<Reading>,
    /// From a waiting machine, if the plan has an objective.
    pub served: Option<Served>,
    /// The position of the machine's build in the manifest. Machines are compared only with those of the same.
    #[wincode(skip)]
    #[serde(skip)]
    pub build: u8,
}

/// One rule on one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Reading {
    pub state: RuleState,
    /// Over the last period.
    pub value: Value,
    /// Requests or samples behind the value; 0 if there is no value.
    pub count: u32,
    /// Except for a limit that only warns: the value just before this machine switched. Its vote is also how the machine
    /// remembers that across a restart.
    pub before: Option<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[wincode(tag_encoding = "u8")]
pub enum RuleState {
    /// Within the limit; for a comparison, measured.
    Ok,
    /// Beyond the limit, for less than the rule's time.
    Pending,
    Firing,
    NotKnown(Missing),
    /// The rule is optional, and this machine has never had the metric.
    Unused(Missing),
}

/// What a machine's rules amount to for a juror.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    #[default]
    Clear,
    NotKnown,
    /// A rule that would hold the rollout is pending.
    MayHold,
    /// A rule that would fail the machine is pending.
    MayFail,
    Firing,
}

impl Readings {
    pub(crate) fn is_valid(&self) -> bool {
        self.rules.len() <= RULES_MAX
            && usize::from(self.build) < BUILDS_MAX
            && self.served.is_none_or(|served| served.bad <= served.total)
    }

    /// Numbers the machines that are alike: of one zone, and with one build.
    pub(crate) fn stratum(&self, zone: u16) -> u16 {
        u16::try_from(usize::from(self.build) * LABELS_MAX + usize::from(zone)).unwrap_or(u16::MAX)
    }

    /// A rule without a reading is not known.
    pub fn standing(&self, rules: &[Rule]) -> Standing {
        let of = |(index, rule): (usize, &Rule)| match self.rules.get(index).map(|reading| reading.state) {
            _ if !rule.judges_machines() => Standing::Clear,
            Some(RuleState::Ok | RuleState::Unused(_)) => Standing::Clear,
            None | Some(RuleState::NotKnown(_)) => Standing::NotKnown,
            Some(RuleState::Pending) if rule.then == Action::Stop => Standing::MayFail,
            Some(RuleState::Pending) => Standing::MayHold,
            Some(RuleState::Firing) => Standing::Firing,
        };
        rules.iter().enumerate().map(of).max().unwrap_or_default()
    }
}

impl RuleState {
    pub fn why_not_known(self) -> Option<Missing> {
        if let Self::NotKnown(why) = self { Some(why) } else { None }
    }
}
