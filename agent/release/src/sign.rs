//! Adds signatures to a release. Signers can work offline, one after another.

use groundswell_protocol::bounds::SIGNATURES_MAX;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::facts::fact::signed_message;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;

use crate::bundle::FleetBundle;
use crate::directory::ReleaseDirectory;
use crate::encryption::ownership::SEAL_ANEW;
use crate::encryption::seals::seals_of;
use crate::keys::{self, Signer};
use crate::problem::Problem;
use crate::review::{SignatureReview, needed_approvals, needed_emergency, policy_of};
use crate::signers::{check_scope, check_signer};

#[derive(Clone, Debug)]
pub struct SignOutcome {
    /// Keys that had not signed before.
    pub added: Vec<PublicKey>,
    /// All signatures after signing.
    pub signatures: SignatureReview,
}

/// Adds signatures to the manifest on disk, and drops invalid or unauthorised ones.
///
/// Fails, leaving the manifest unchanged, if a key may neither sign nor approve the release.
pub fn sign<S: Signer>(
    release: &mut ReleaseDirectory,
    bundle: &FleetBundle,
    keys: &[S],
) -> Result<SignOutcome, Problem> {
    let policy = policy_of(release, bundle)?;
    check_keys(release, policy, bundle.newest_policy(), keys)?;
    if keys.iter().any(|key| bundle.newest_policy().limit_of(&key.public()).is_some()) {
        check_seals(release)?;
    }

    let before = SignatureReview::of(release, policy, bundle.newest_policy());
    let body = release.signed().body.clone();
    let mut signatures = release.signed().signatures.clone();
    signatures.retain(|signature| before.counts(&signature.key));
    let mut added = Vec::new();
    for key in keys {
        if signatures.iter().all(|signature| signature.key != key.public()) {
            signatures.extend(keys::signatures(&signed_message(&body), &[key])?);
            added.push(key.public());
        }
    }
    signatures.sort_unstable();

    if signatures.len() > SIGNATURES_MAX {
        return Err(Problem::refused(
            "cannot sign the release",
            format!("it would have {} signatures, and {SIGNATURES_MAX} is the maximum", signatures.len()),
            "sign with only the required keys",
        ));
    }
    if !added.is_empty() || !before.worthless.is_empty() {
        release.write_signatures(SignedFact { body, signatures })?;
    }
    Ok(SignOutcome { added, signatures: SignatureReview::of(release, policy, bundle.newest_policy()) })
}

/// Refuses what machines would not open for a limited key. Those that have it already might, but no later one would.
fn check_seals(release: &ReleaseDirectory) -> Result<(), Problem> {
    let manifest = release.manifest();
    for seal in seals_of(release) {
        if let Err(misuse) = seal.header.check_limited(&manifest.component, &manifest.select.rings) {
            let sealed = if seal.covers_all_files { "the content" } else { "a secret" };
            let why = format!("{sealed} of {} {misuse}", manifest.component);
            return Err(Problem::refused("cannot sign the release", why, SEAL_ANEW));
        }
    }
    Ok(())
}

/// Checks that each key belongs to the release role, or to an approval or emergency role that the release needs.
fn check_keys(
    release: &ReleaseDirectory,
    policy: &Policy,
    newest: &Policy,
    keys: &[impl Signer],
) -> Result<(), Problem> {
    let emergency = needed_emergency(release.manifest().plan.lane, policy, newest);
    for key in keys.iter().map(Signer::public) {
        let mut approvals = needed_approvals(policy, newest).chain(&emergency);
        if approvals.any(|approval| approval.keys.contains(&key)) {
            continue;
        }
        if emergency.is_empty() && policy.emergency().is_some_and(|role| role.keys.contains(&key)) {
            return Err(Problem::bad_input(
                "cannot sign the release",
                format!("{} is an emergency key, and the release is not critical", key.short()),
                "sign without that key, or build the release with --lane critical",
            ));
        }
        check_signer(policy, RoleName::Release, &key, "cannot sign the release")?;
        check_scope(policy, &key, Subject::release(release.manifest()), "cannot sign the release")?;
    }
    Ok(())
}
