//! Verifies an agent's claims about a rollout against the signed manifest and census.

use std::fmt;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{BadFact, Fact, SignedFact, Statement};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_units::formatting::count;

use crate::bundle::FleetBundle;

/// The most pauses and resumes that are plausible for one rollout. Signing a pause with the highest possible counter
/// would leave none for resuming.
const FLOW_COUNTER_MAX: u32 = 1_000_000;

/// Why an agent's account of a rollout is not believed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadClaim {
    #[error("the agent did not return a manifest and its member list")]
    DocumentsMissing,
    #[error("the agent returned another document instead of the one it names")]
    OtherDocument,
    #[error(transparent)]
    Fact(#[from] BadFact),
    #[error("the document is not a manifest")]
    NoManifest,
    #[error("the document is not a member list")]
    NoCensus,
    #[error("the release names policy {policy}, and the newest known is {newest}")]
    PolicyUnknown { policy: u32, newest: u32 },
    #[error("too few release keys of policy {0} have signed the release")]
    Unsigned(u32),
    #[error(
        "the agent calls it {component} {version}, but it was signed as {signed_component} {signed_version}"
    )]
    OtherRelease {
        component: ComponentName,
        version: String,
        signed_component: ComponentName,
        signed_version: String,
    },
    #[error("the agent reports {0} pauses and resumes, which is implausible")]
    FlowCounter(u32),
}

/// A release's verified signers and targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedRelease {
    /// Release keys with a valid signature.
    pub signed_by: Vec<PublicKey>,
    /// Signers that the newest policy no longer lists.
    pub withdrawn: Vec<PublicKey>,
    /// Number of targeted members.
    pub members: u32,
    /// Number of members open after each wave.
    pub targets: Vec<u32>,
    pub manifest: Arc<Manifest>,
}

impl VerifiedRelease {
    /// Checks `claimed` against `documents`: the manifest and its pinned census. `bundle` decides which keys count.
    pub fn check(
        claimed: &RolloutStatus,
        documents: Vec<SignedFact>,
        bundle: &FleetBundle,
    ) -> Result<Self, BadClaim> {
        let [manifest, census] =
            <[SignedFact; 2]>::try_from(documents).map_err(|_| BadClaim::DocumentsMissing)?;
        let release = read(bundle, manifest, claimed.rollout.0)?;
        let Statement::Manifest(manifest) = &release.statement else {
            return Err(BadClaim::NoManifest);
        };
        let policy = bundle.policy(manifest.policy).ok_or_else(|| {
            let newest = bundle.newest_policy().version;
            BadClaim::PolicyUnknown { policy: manifest.policy, newest }
        })?;
        let role = policy.role_for(RoleName::Release, Subject::release(manifest));
        if !release.role_signed(&role) {
            return Err(BadClaim::Unsigned(policy.version));
        }

        if (&claimed.component, &claimed.version) != (&manifest.component, &manifest.version) {
            return Err(BadClaim::OtherRelease {
                component: claimed.component.clone(),
                version: claimed.version.clone(),
                signed_component: manifest.component.clone(),
                signed_version: manifest.version.clone(),
            });
        }
        if claimed.next_flow_counter > FLOW_COUNTER_MAX {
            return Err(BadClaim::FlowCounter(claimed.next_flow_counter));
        }

        let Statement::Census(census) = read(bundle, census, manifest.census)?.statement else {
            return Err(BadClaim::NoCensus);
        };
        let by_release_keys =
            release.signed.signatures.iter().filter(|signature| role.keys.contains(&signature.key));
        let signed_by: Vec<PublicKey> = by_release_keys
            .filter(|signature| release.is_signed(signature))
            .map(|signature| signature.key)
            .collect();
        let newest = bundle.newest_policy().role_for(RoleName::Release, Subject::release(manifest));
        let roster = Roster::draw(claimed.rollout, manifest, &census);
        Ok(Self {
            withdrawn: signed_by.iter().filter(|key| !newest.keys.contains(key)).copied().collect(),
            signed_by,
            members: roster.count(),
            targets: roster.targets,
            manifest: Arc::clone(manifest),
        })
    }
}

impl fmt::Display for VerifiedRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |keys: &[PublicKey]| keys.iter().map(PublicKey::short).collect::<Vec<_>>().join(", ");
        write!(f, "for {}, signed by {}", count(self.members as u64, "node"), names(&self.signed_by))?;
        match &self.withdrawn[..] {
            [] => Ok(()),
            withdrawn => write!(f, " ({} may no longer sign)", names(withdrawn)),
        }
    }
}

/// Parses a document after checking that it has the expected `id`.
fn read(bundle: &FleetBundle, signed: SignedFact, id: Digest) -> Result<Fact, BadClaim> {
    if body_id(&signed.body) != id {
        return Err(BadClaim::OtherDocument);
    }
    Ok(Fact::read(bundle.fleet(), signed)?)
}

#[cfg(test)]
mod tests {

    use groundswell_protocol::identity::KeyPair;
    use groundswell_protocol::trust::names::ComponentName;

    use super::*;
    use crate::testing::{Keys, next_policy, released, small_fleet};

    #[test]
    fn honest_claims_are_verified() {
        let (keys, mut bundle) = small_fleet();
        let census = bundle.census_fact().expect("a census").signed.clone();
        let (claimed, manifest) = released(&bundle, "web", &keys.release);
        let check = |bundle: &FleetBundle| {
            VerifiedRelease::check(&claimed, vec![manifest.clone(), census.clone()], bundle)
                .expect("vouched for")
        };
        let vouched = check(&bundle);
        assert_eq!((vouched.members, &vouched.signed_by[..]), (3, &[keys.release.public()][..]));
        assert_eq!((vouched.targets.last(), vouched.withdrawn), (Some(&3), Vec::new()));

        let new = Keys { release: KeyPair::from_seed(&[99; 32]), ..keys.clone() };
        bundle.add(next_policy(&bundle, &new, &[&keys.root])).expect("policy 2");
        assert_eq!(check(&bundle).withdrawn, [keys.release.public()]);
    }

    #[test]
    fn false_claims_are_rejected() {
        let (keys, bundle) = small_fleet();
        let census = bundle.census_fact().expect("a census").signed.clone();
        let (web, manifest) = released(&bundle, "web", &keys.release);
        let (_, other) = released(&bundle, "api", &keys.release);
        let (forged, unsigned) = released(&bundle, "web", &keys.operator);
        let renamed = RolloutStatus { component: ComponentName::new("api").expect("a name"), ..web.clone() };
        let counted = RolloutStatus { next_flow_counter: u32::MAX, ..web.clone() };
        for (claimed, documents, why) in [
            (&web, vec![other, census.clone()], "another document"),
            (&forged, vec![unsigned, census.clone()], "too few release keys"),
            (
                &renamed,
                vec![manifest.clone(), census.clone()],
                "calls it api 1.1.0, but it was signed as web 1.1.0",
            ),
            (&counted, vec![manifest.clone(), census], "4294967295 pauses"),
            (&web, vec![manifest.clone(), manifest.clone()], "another document"),
            (&web, vec![manifest], "did not return"),
        ] {
            let error = VerifiedRelease::check(claimed, documents, &bundle).expect_err("a lie").to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
