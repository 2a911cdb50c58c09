//! Limits that the root keys impose on every release, whoever signs it.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::lane::{Emergency, Lane};
use super::manifest::ComponentKind;
use super::names::is_label;
use super::plan::{Plan, Rung, check_ladder};
use super::policy::Role;
use crate::bounds::{APPROVALS_MAX, KINDS_MAX, LIMITED_USERS_MAX};
use crate::identity::PublicKey;

/// An empty list or 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ReleaseLimits {
    /// The largest waves, such as `[{ nodes = 1 }, { permille = 100 }]`: first one machine, then 100 thousandths of
    /// them. A release may not go to more machines at once than a plan with these waves would. After the last wave, all
    /// remaining machines may follow. At most 32 entries.
    pub ladder: Vec<Rung>,
    /// The shortest trial that a plan may have, in seconds. This also limits a plan's `enough` and `later`.
    pub trial_s: u32,
    /// The shortest bake that a plan may have, in seconds.
    pub bake_s: u32,
    /// The kinds that may be released.
    pub kinds: Vec<ComponentKind>,
    /// Up to 32 users that released programs may run as. Each machine enforces this.
    pub users: Vec<String>,
    /// Signatures that every release needs in addition to those of the release role.
    pub approvals: Vec<Approval>,
    /// Whether machines may allow `swell run` and `swell forward`. Default: `true`, but `false` if there are approvals or
    /// a role's threshold is above 1.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<bool>,
    /// The limits for releases in the critical lane. Without an emergency role there are no such releases.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emergency: Option<Emergency>,
}

/// An attestation that a release needs, such as a scan or review. It is given by signing the manifest.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Approval {
    /// The approval's name, such as `"scan"`: 1 to 64 bytes without spaces. Required.
    pub name: String,
    /// The 1 to 16 keys that can give it, as `swell fleet key --new FILE` prints them. Required.
    pub keys: Vec<PublicKey>,
    /// How many of these keys must sign. Default: 1.
    #[serde(default = "one")]
    pub threshold: u8,
}

fn one() -> u8 {
    1
}

impl Approval {
    pub fn role(&self) -> Role {
        Role::new(self.keys.clone(), self.threshold)
    }
}

/// Why a release is outside the limits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutsideLimits {
    /// A wave is too large.
    #[error("after {good} good machines its plan opens {open}, and the policy allows {most}")]
    Wave {
        /// Good machines required before the wave.
        good: u32,
        open: u32,
        most: u32,
    },
    /// A time is too short.
    #[error("its {field} is {seconds}, and the policy asks for {least} at least")]
    Time { field: &'static str, seconds: u32, least: u32 },
    #[error("the policy allows no releases of its kind")]
    Kind,
    #[error("it lacks the approval `{name}`: {threshold} of its {keys} keys must sign the release")]
    Approval { name: String, threshold: u8, keys: usize },
    #[error("it is critical, and lacks the signatures of the policy's emergency role")]
    Emergency,
}

impl ReleaseLimits {
    pub fn is_valid(&self) -> bool {
        (self.ladder.is_empty() || check_ladder(&self.ladder))
            && self.kinds.len() <= KINDS_MAX
            && self.users.len() <= LIMITED_USERS_MAX
            && self.users.iter().all(|user| is_label(user))
            && self.approvals.len() <= APPROVALS_MAX
            && self.approvals.iter().all(|approval| is_label(&approval.name) && approval.role().is_valid())
            && self.emergency.as_ref().is_none_or(|emergency| emergency.role().is_valid())
    }

    /// Returns the first missing approval. `is_signed` checks a role's threshold.
    pub fn check_approvals(&self, is_signed: impl Fn(&Role) -> bool) -> Result<(), OutsideLimits> {
        match self.approvals.iter().find(|approval| !is_signed(&approval.role())) {
            None => Ok(()),
            Some(Approval { name, keys, threshold }) => {
                Err(OutsideLimits::Approval { name: name.clone(), threshold: *threshold, keys: keys.len() })
            }
        }
    }

    /// Returns the first limit that a release to this many members breaks.
    pub fn check(&self, kind: ComponentKind, plan: &Plan, members: u32) -> Result<(), OutsideLimits> {
        if !self.kinds.is_empty() && !self.kinds.contains(&kind) {
            return Err(OutsideLimits::Kind);
        }
        self.check_plan(plan, members)
    }

    fn check_plan(&self, plan: &Plan, members: u32) -> Result<(), OutsideLimits> {
        let emergency = self.emergency.as_ref().filter(|_| plan.lane == Lane::Critical);
        let (trial_s, bake_s) =
            emergency.map_or((self.trial_s, self.bake_s), |own| (own.trial_s, own.bake_s));
        let briefest = plan.briefest();
        for (field, seconds, least) in
            [("trial_s", briefest.trial_s, trial_s), ("bake_s", briefest.bake_s, bake_s)]
        {
            if seconds < least {
                return Err(OutsideLimits::Time { field, seconds, least });
            }
        }
        if self.ladder.is_empty() || emergency.is_some() {
            return Ok(());
        }
        let largest = Plan { ladder: self.ladder.clone(), ..Plan::default() }.targets(members);
        let mut good = 0;
        for open in plan.targets(members) {
            let most = largest.iter().copied().find(|size| *size > good).unwrap_or(members);
            if open > most {
                return Err(OutsideLimits::Wave { good, open, most });
            }
            good = open;
        }
        Ok(())
    }

    /// Whether released programs may run as this user.
    pub fn allow_user(&self, user: &str) -> bool {
        self.users.is_empty() || self.users.iter().any(|allowed| allowed == user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(sizes: &[u32]) -> Vec<Rung> {
        sizes.iter().copied().map(Rung::Nodes).collect()
    }

    #[test]
    fn no_wave_may_exceed_the_policy_ladder() {
        let limits = ReleaseLimits { ladder: nodes(&[1, 10, 50]), ..ReleaseLimits::default() };
        let check =
            |ladder: &[u32]| limits.check_plan(&Plan { ladder: nodes(ladder), ..Plan::default() }, 100);
        for ladder in [&[1, 10, 50][..], &[1, 2, 3, 9, 10, 11, 50], &[1, 10, 25, 50, 60]] {
            assert_eq!(check(ladder), Ok(()), "{ladder:?}");
        }
        assert_eq!(check(&[100]), Err(OutsideLimits::Wave { good: 0, open: 100, most: 1 }));
        // Small waves first do not buy a large one.
        assert_eq!(check(&[1, 2, 3, 50]), Err(OutsideLimits::Wave { good: 3, open: 50, most: 10 }));
        assert_eq!(check(&[1, 10]), Err(OutsideLimits::Wave { good: 10, open: 100, most: 50 }));
        // A plan's own steps count, and not only their number.
        let wave = OutsideLimits::Wave { good: 4, open: 16, most: 10 };
        assert_eq!(limits.check_plan(&Plan::default(), 100), Err(wave));
    }

    #[test]
    fn times_below_the_minimum_are_refused() {
        let limits = ReleaseLimits { trial_s: 300, bake_s: 600, ..ReleaseLimits::default() };
        assert_eq!(limits.check_plan(&Plan::default(), 3), Ok(()));
        let hasty = Plan { bake_s: 599, ..Plan::default() };
        let why = limits.check_plan(&hasty, 3).expect_err("too short").to_string();
        assert!(why.contains("bake_s is 599") && why.contains("600"), "{why}");
        let mut early = Plan { enough: Some(Default::default()), ..Plan::default() };
        assert!(limits.check_plan(&early, 3).is_err());
        early.lengthen_trial(300);
        assert_eq!(limits.check_plan(&early, 3), Ok(()));
    }

    #[test]
    fn default_limits_allow_everything() {
        let none = ReleaseLimits::default();
        let hasty = Plan { ladder: nodes(&[100]), trial_s: 1, bake_s: 0, ..Plan::default() };
        assert!(none.is_valid() && none.allow_user("root"));
        assert_eq!(none.check_plan(&hasty, 100), Ok(()));
        let some = ReleaseLimits { users: vec!["www-data".to_owned()], ..none };
        assert!(some.allow_user("www-data") && !some.allow_user("root"));
        assert!(!ReleaseLimits { ladder: nodes(&[0]), ..some }.is_valid());
    }
}
