//! A scenario's releases: their size, their keys, how they behave and how they must end.

use std::collections::BTreeMap;

use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use serde::{Deserialize, Serialize};

use super::links::ClassName;
use super::load::Regression;
use super::migrations::MigrationSpec;
use super::notation::{Bytes, Maybe, Milliseconds, Permille, Seconds, Written};
use super::replicas::ReplicaSpec;
use crate::generator::mix;

/// Stands for the gate after the canary, where a scenario names the ring of a check or an approval.
pub const CANARY: &str = "canary";

/// A release as specified in a scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ReleaseSpec {
    pub version: String,
    pub sequence: u64,
    /// Size of the tree.
    #[serde(default = "usual_bytes", with = "Written::<Bytes>")]
    pub bytes: u64,
    /// Size of the delta from the first release; `None`: no delta is offered.
    #[serde(rename = "delta", default, with = "Maybe::<Bytes>", skip_serializing_if = "Option::is_none")]
    pub delta_bytes: Option<u64>,
    #[serde(default)]
    pub health: HealthModel,
    #[serde(default, skip_serializing_if = "Regression::is_none")]
    pub worse: Regression,
    /// Whether enough keys sign it.
    #[serde(default = "usually_signed", skip_serializing_if = "Clone::clone")]
    pub signed: bool,
    /// Which keys sign it when `signed` is false.
    #[serde(default, skip_serializing_if = "Thief::is_usual")]
    pub thief: Thief,
    #[serde(default = "usual_component", skip_serializing_if = "is_usual_component")]
    pub component: ComponentName,
    /// Its audience, as in a manifest.
    #[serde(default, skip_serializing_if = "Select::is_everybody")]
    pub select: Select,
    /// It is signed with keys that the policy limits to this ring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_of: Option<String>,
    /// Once done, it ends the component's earlier releases that reach beyond the rings of its audience.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confines: bool,
    /// It is marked as a rollback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolls_back: bool,
    /// Another component's release that must be done first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requires: Option<RequiredRelease>,
    /// Overrides the plan's trial duration.
    #[serde(rename = "trial", default, with = "Maybe::<Seconds>", skip_serializing_if = "Option::is_none")]
    pub trial_s: Option<u32>,
    /// Minimum agent version. All simulated machines satisfy it.
    #[serde(default, skip_serializing_if = "AgentVersion::is_first")]
    pub needs_agent: AgentVersion,
    /// Replaces the scenario's plan.
    #[serde(default, with = "super::pace::own", skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    /// Whether it runs everywhere at the start. For the first release, the scenario says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub installed: bool,
    /// So many more releases like it, of components `NAME-1`, `NAME-2` and so on. They are published with it.
    #[serde(default, skip_serializing_if = "is_none")]
    pub copies: u16,
    /// Components that it is not tried at the same time as.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<ComponentName>,
    /// Releases with the same name here are the parts of a bundle, in the order of the scenario.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<String>,
    /// By ring, or for [`CANARY`]; other checks pass.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, CheckModel>,
    /// Without it, it runs on every machine of its audience.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<ReplicaSpec>,
    /// It runs on one machine before any switches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationSpec>,
    /// How it must end, as the goal's release must.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<Expect>,
    /// At most so many machines may ever run it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposed_max: Option<u32>,
}

impl ReleaseSpec {
    /// Whether it fails nowhere.
    pub fn is_good(&self) -> bool {
        self.health == HealthModel::Good && self.worse.is_none()
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_none(copies: &u16) -> bool {
    *copies == 0
}

/// How a release behaves on the machines that run it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealthModel {
    #[default]
    Good,
    /// Fails this many milliseconds after each activation.
    FailsAfter(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Fails immediately on a fixed subset of machines, given in permille.
    FailsOn(#[serde(with = "Written::<Permille>")] u32),
    /// Crashes the machine this many milliseconds after each activation or start. The machine reboots.
    CrashesHost(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Fails immediately and corrupts state, so that older versions fail too.
    SpoilsState,
    /// Does not start: the switch fails and the previous version runs again.
    FailsAtBoot,
    /// Exhausts a resource between one and two times this many milliseconds after each start, depending on the machine.
    Leaks(#[serde(with = "Written::<Milliseconds>")] u64),
    /// Fails immediately on machines of this class only.
    FailsOnClass(ClassName),
    /// Fails immediately but passes its probes.
    Lies,
    /// Its process ends this many milliseconds after each start, and is started again at once.
    CrashesEvery(#[serde(with = "Written::<Milliseconds>")] u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceCondition {
    pub works: bool,
    pub passes_probes: bool,
}

impl HealthModel {
    /// The service's condition on a machine, `milliseconds` after it started.
    pub fn condition(self, machine: u32, class: &str, milliseconds: u64) -> ServiceCondition {
        let works = match self {
            Self::Good | Self::CrashesHost(_) | Self::CrashesEvery(_) => true,
            Self::FailsAfter(after) => milliseconds < after,
            Self::FailsOn(permille) => mix(u64::from(machine)) % 1000 >= u64::from(permille),
            Self::Leaks(after) => milliseconds < after + mix(u64::from(machine) + 1) % after.max(1),
            Self::FailsOnClass(bad) => class != bad.as_str(),
            Self::SpoilsState | Self::FailsAtBoot | Self::Lies => false,
        };
        ServiceCondition { works, passes_probes: works || self == Self::Lies }
    }

    /// How often its process has ended within so many milliseconds.
    pub fn restarts_in(self, milliseconds: u64) -> u32 {
        let Self::CrashesEvery(life) = self else { return 0 };
        u32::try_from(milliseconds / life.max(1)).unwrap_or(u32::MAX)
    }
}

/// What the check of a ring does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckModel {
    #[default]
    Passes,
    Fails,
    /// It runs until its timeout.
    Hangs,
}

/// As in [`super::Goal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expect {
    Completes,
    Stops,
    Ends,
}

/// The keys available to an attacker who publishes a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Thief {
    /// One of the two required release keys.
    #[default]
    OneKey,
    /// One release key, with its signature included twice.
    OneKeyTwice,
    /// One release key plus the keys of all other roles.
    OtherRoles,
    /// Only node keys.
    Machines,
    /// Both release keys, but not the emergency key that a critical release needs.
    ReleaseKeys,
}

impl Thief {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

fn usual_bytes() -> u64 {
    20_000_000
}

/// A dependency on another component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct RequiredRelease {
    pub component: ComponentName,
    /// Minimum sequence.
    pub sequence: u64,
}

/// The component that a scenario's goal refers to.
pub fn usual_component() -> ComponentName {
    ComponentName::new("web").expect("BUG: a constant name is valid")
}

pub(crate) fn is_usual_component(name: &ComponentName) -> bool {
    *name == usual_component()
}

fn usually_signed() -> bool {
    true
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_fails_where_and_when_its_model_specifies() {
        let works = |spec: HealthModel, machine, at| spec.condition(machine, "edge", at).works;
        assert!(works(HealthModel::Good, 1, u64::MAX));
        assert!(works(HealthModel::FailsAfter(5), 1, 4) && !works(HealthModel::FailsAfter(5), 1, 5));
        let class = |name| HealthModel::FailsOnClass(ClassName::new(name).expect("a good name"));
        assert!(!works(class("edge"), 1, 0) && works(class("server"), 1, 0));
        let bad = (0..1000).filter(|machine| !works(HealthModel::FailsOn(200), *machine, 0)).count();
        assert!((150..250).contains(&bad), "{bad}");
        let fails_at =
            |machine| (0..).find(|at| !works(HealthModel::Leaks(100), machine, *at)).expect("it leaks");
        let times: Vec<u64> = (0..50).map(fails_at).collect();
        assert!(times.iter().all(|at| (100..200).contains(at)) && times.iter().any(|at| *at != times[0]));
    }

    #[test]
    fn probes_match_real_health_unless_the_service_lies() {
        assert_eq!(
            HealthModel::Lies.condition(1, "", 0),
            ServiceCondition { works: false, passes_probes: true }
        );
        for spec in
            [HealthModel::Good, HealthModel::SpoilsState, HealthModel::FailsAfter(3), HealthModel::Leaks(9)]
        {
            for at in [0, 5, 50] {
                let ServiceCondition { works, passes_probes: shows_healthy } = spec.condition(3, "", at);
                assert_eq!(works, shows_healthy);
            }
        }
    }
}
