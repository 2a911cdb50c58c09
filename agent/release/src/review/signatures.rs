//! Counts a release's valid signatures against those that it needs: the release role's, each approval's, and for a
//! critical release the emergency role's.

use std::path::Path;

use groundswell_protocol::facts::Fact;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::lane::{Emergency, Lane};
use groundswell_protocol::trust::limits::Approval;
use groundswell_protocol::trust::policy::{Policy, Role, RoleName};
use groundswell_protocol::trust::scope::Subject;
use serde::Serialize;

use crate::directory::ReleaseDirectory;

/// Who has signed a release, and how many must.
#[derive(Clone, Debug, Serialize)]
pub struct SignatureReview {
    /// The policy whose release role counts.
    pub policy: u32,
    /// Release keys with a valid signature.
    pub valid: Vec<PublicKey>,
    /// Keys whose signature is invalid, or that may neither sign nor approve.
    pub worthless: Vec<PublicKey>,
    /// How many must sign.
    pub threshold: u8,
    /// Approvals required in addition to the release role.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<ApprovalReview>,
    /// For a critical release: the emergency role of its policy, and of the newest if that has another.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub emergency: Vec<ApprovalReview>,
}

/// The state of one approval that a policy requires.
#[derive(Clone, Debug, Serialize)]
pub struct ApprovalReview {
    pub name: String,
    /// The approval's keys with a valid signature.
    pub valid: Vec<PublicKey>,
    /// How many must sign.
    pub threshold: u8,
}

/// Returns the approvals of both policies. Agents accept a release with the approvals of its own `policy`, and open it
/// with those of the `newest` one.
pub(crate) fn needed_approvals<'a>(
    policy: &'a Policy,
    newest: &'a Policy,
) -> impl Iterator<Item = &'a Approval> {
    let added = newest.approvals().iter().filter(|approval| !policy.approvals().contains(approval));
    policy.approvals().iter().chain(added)
}

/// The emergency roles that must sign, as approvals.
pub(crate) fn needed_emergency(lane: Lane, policy: &Policy, newest: &Policy) -> Vec<Approval> {
    if lane != Lane::Critical {
        return Vec::new();
    }
    let roles = [policy, newest].into_iter().filter_map(Policy::emergency).map(Emergency::role);
    let approval = |Role { keys, threshold }| Approval { name: Emergency::NAME.to_owned(), keys, threshold };
    let mut needed: Vec<Approval> = roles.map(approval).collect();
    needed.dedup();
    needed
}

impl ApprovalReview {
    fn describe_count(&self) -> String {
        format!("{} of the {} signatures", self.valid.len(), self.threshold)
    }

    /// Whether enough have signed.
    pub fn is_enough(&self) -> bool {
        self.valid.len() >= usize::from(self.threshold)
    }
}

impl SignatureReview {
    /// Whether all who must sign meet their thresholds.
    pub fn is_enough(&self) -> bool {
        self.missing().is_empty()
    }

    /// What is not signed often enough, in words.
    pub fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        if !self.has_release_keys() {
            let has = self.valid.len();
            let needs = self.threshold;
            missing.push(format!("{has} of the {needs} signatures that policy {} requires", self.policy));
        }
        for approval in self.approvals.iter().filter(|approval| !approval.is_enough()) {
            missing.push(format!("{} for the approval `{}`", approval.describe_count(), approval.name));
        }
        for role in self.emergency.iter().filter(|role| !role.is_enough()) {
            missing.push(format!("{} of the emergency role", role.describe_count()));
        }
        missing
    }

    /// The command that adds the next signature to the release at `path`.
    pub fn next_command(&self, path: &Path) -> String {
        let has_others = self.has_release_keys() && self.approvals.iter().all(ApprovalReview::is_enough);
        let key = if has_others { "EMERGENCY_KEY_FILE" } else { "FILE" };
        format!("swell release sign {} --key {key}", path.display())
    }

    /// Whether enough release keys have signed.
    pub fn has_release_keys(&self) -> bool {
        self.valid.len() >= usize::from(self.threshold)
    }

    /// Whether `key` has a valid signature for a role or an approval.
    pub fn counts(&self, key: &PublicKey) -> bool {
        self.valid.contains(key)
            || self.approvals.iter().chain(&self.emergency).any(|approval| approval.valid.contains(key))
    }

    /// Verifies the signatures against the release role of `policy`, and the approvals of both policies.
    pub fn of(release: &ReleaseDirectory, policy: &Policy, newest: &Policy) -> Self {
        let role = policy.role_for(RoleName::Release, Subject::release(release.manifest()));
        let signatures = &release.signed().signatures;
        // An unsigned manifest does not parse as a fact.
        let fact = Fact::read(release.fleet(), release.signed().clone()).ok();
        let is_valid =
            |key: &PublicKey| fact.as_ref().is_some_and(|fact| fact.role_signed(&Role::new(vec![*key], 1)));
        let valid_keys: Vec<PublicKey> =
            signatures.iter().map(|signature| signature.key).filter(is_valid).collect();

        let valid_among =
            |keys: &[PublicKey]| valid_keys.iter().filter(|key| keys.contains(key)).copied().collect();
        let approval = |approval: &Approval| ApprovalReview {
            name: approval.name.clone(),
            valid: valid_among(&approval.keys),
            threshold: approval.threshold,
        };
        let mut review = Self {
            policy: policy.version,
            valid: valid_among(&role.keys),
            worthless: Vec::new(),
            threshold: role.threshold,
            approvals: needed_approvals(policy, newest).map(approval).collect(),
            emergency: needed_emergency(release.manifest().plan.lane, policy, newest)
                .iter()
                .map(approval)
                .collect(),
        };
        let signers = signatures.iter().map(|signature| signature.key);
        review.worthless = signers.filter(|key| !review.counts(key)).collect();
        review
    }
}
