//! Summarises a release for its signers. The result depends only on the documents, the given time and the
//! time zone database.
//!
//! Signing a release also endorses its pinned census. The review therefore compares that census with the signer's own
//! or the previous release's, so that an enrol key alone cannot pack the juries unnoticed.

mod signatures;

use std::sync::Arc;

use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::schedule::TimeZone;
use serde::Serialize;

pub use self::signatures::{ApprovalReview, SignatureReview};
pub(crate) use self::signatures::{needed_approvals, needed_emergency};
use crate::audiences::members_of_release;
use crate::bundle::FleetBundle;
use crate::census::CensusChange;
use crate::changes::Changes;
use crate::directory::ReleaseDirectory;
use crate::limits;
use crate::plan_file::time_zones;
use crate::plan_file::words::describe_plan;
use crate::problem::Problem;
use crate::rollback::PastRelease;

/// A release as its signers should see it.
#[derive(Clone, Debug, Serialize)]
pub struct Review {
    /// The id that the release's rollout will have.
    pub rollout: RolloutId,
    pub manifest: Manifest,
    /// A description of the plan, one line per rule.
    pub plan_words: Vec<String>,
    /// Members excluded because their agents are too old.
    pub left_out: Vec<NodeId>,
    /// Members of the rollout; `None` if the pinned census is not known.
    pub members: Option<u32>,
    /// Sizes of the waves, as the number of nodes open after each; empty if the census is not known.
    pub targets: Vec<u32>,
    pub census: CensusReview,
    /// `None` if no earlier release is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
    /// Why it runs as root, and the line that narrows it. `None` if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_root: Option<String>,
    pub signatures: SignatureReview,
    pub warnings: Vec<String>,
}

/// The pinned census.
#[derive(Clone, Debug, Serialize)]
pub struct CensusReview {
    /// `None` if the census is not known.
    pub version: Option<u32>,
    pub nodes: Option<u32>,
    pub electors: Option<u32>,
    /// `None` if there is no other census to compare with.
    pub change: Option<CensusComparison>,
}

/// How the pinned census differs from a baseline census.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct CensusComparison {
    /// The baseline's version.
    pub from_version: u32,
    /// Nodes that only the pinned one has.
    pub added: usize,
    /// Nodes whose labels differ.
    pub changed: usize,
    /// Nodes that only the baseline has.
    pub removed: usize,
}

/// The policy that `release` names. Fails if the bundle is too old or belongs to another fleet.
pub fn policy_of<'a>(
    release: &ReleaseDirectory,
    bundle: &'a FleetBundle,
) -> Result<&'a Arc<Policy>, Problem> {
    let what = format!("cannot verify the release {}", release.path().display());
    if release.fleet() != bundle.fleet() {
        return Err(Problem::bad_input(
            what,
            format!("it belongs to fleet {:?}, the bundle is of fleet {:?}", release.fleet(), bundle.fleet()),
            "name the right fleet directory with --dir",
        ));
    }
    bundle.policy(release.manifest().policy).ok_or_else(|| {
        Problem::bad_input(
            what,
            format!(
                "it names policy {}, and the newest known here is {}",
                release.manifest().policy,
                bundle.newest_policy().version
            ),
            "get the newest fleet bundle first, with `swell fleet sync`",
        )
    })
}

/// Gathers what a signer should know of the release. Fails if the release belongs to another fleet, names an unknown
/// policy or contains a damaged document.
pub fn review(release: &ReleaseDirectory, bundle: &FleetBundle, now: UnixSeconds) -> Result<Review, Problem> {
    let manifest = release.manifest();
    let policy = policy_of(release, bundle)?;
    let signatures = SignatureReview::of(release, policy, bundle.newest_policy());
    let pinned = pinned_census(release, bundle)?;
    let members = pinned.as_ref().map(|census| members_of_release(census, manifest));
    let targets = pinned.as_ref().map(|census| Roster::draw(release.rollout(), manifest, census).targets);
    let targets = targets.unwrap_or_default();

    let before = release.manifest_before().and_then(|signed| PastRelease::of(signed, bundle));
    let before = before
        .filter(|past| past.manifest.component == manifest.component && past.manifest.order < manifest.order);

    let mut warnings = Vec::new();
    warn_of_policy(manifest, bundle, now, &mut warnings);
    warnings.extend(crate::rollback::check_original(release, bundle)?);
    if manifest.confines() {
        let rings = manifest.confines_to.join(", ");
        warnings.push(format!("it ends all earlier releases that reach other environments than {rings}"));
    }
    warnings.extend(warn_of_time_zones(manifest, now));
    warnings.extend(crate::definition::schedule_warnings(manifest));
    warn_of_census(pinned.as_deref(), bundle, &mut warnings);
    if let Some(census) = &pinned
        && let Err(problem) = limits::check(bundle.newest_policy(), manifest, census, "")
    {
        warnings.push(format!("no machine will start it: {}", problem.why));
    }
    for key in &signatures.worthless {
        warnings.push(format!(
            "the signature of {} is ignored: it is invalid, or the key may not sign",
            key.short()
        ));
    }

    Ok(Review {
        rollout: release.rollout(),
        manifest: manifest.as_ref().clone(),
        plan_words: describe_plan(manifest, members, &targets),
        left_out: pinned.as_deref().map(|census| left_out(census, manifest)).unwrap_or_default(),
        members,
        targets,
        census: census_review(release, pinned.as_deref(), bundle)?,
        changes: before.map(|before| Changes::between(&before.manifest, manifest)),
        as_root: crate::exposure::as_root(manifest, bundle.newest_policy()),
        signatures,
        warnings,
    })
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn left_out(census: &Census, manifest: &Manifest) -> Vec<NodeId> {
    let members = manifest.left_out.indexes().filter_map(|index| census.members.get(index));
    members.map(|member| member.node).collect()
}

/// The census that is pinned: from the bundle, or from the release itself if enough enrol keys have signed it.
fn pinned_census(release: &ReleaseDirectory, bundle: &FleetBundle) -> Result<Option<Arc<Census>>, Problem> {
    if let (Some(census), Some(fact)) = (bundle.census(), bundle.census_fact())
        && fact.id == release.manifest().census
    {
        return Ok(Some(census.clone()));
    }
    let fact = release.pinned_census()?;
    let Statement::Census(census) = &fact.statement else { return Ok(None) };
    bundle.check_signed_census(census, &fact).map_err(|why| {
        Problem::bad_input(
            format!("cannot use the member list in {}", release.path().display()),
            why,
            "do not sign this release; get the newest fleet bundle, or ask who built it",
        )
    })?;
    Ok(Some(census.joined(bundle.inventory().map(|(inventory, _)| inventory))))
}

/// Counts the pinned census's members, and compares it with the signer's own or the previous release's.
fn census_review(
    release: &ReleaseDirectory,
    pinned: Option<&Census>,
    bundle: &FleetBundle,
) -> Result<CensusReview, Problem> {
    let Some(pinned) = pinned else {
        return Ok(CensusReview { version: None, nodes: None, electors: None, change: None });
    };
    let before = release.census_before()?.and_then(|fact| match &fact.statement {
        Statement::Census(census) if bundle.check_signed_census(census, &fact).is_ok() => {
            Some(census.clone())
        }
        _ => None,
    });

    // Prefer the signer's own census, because the builder chose the one shipped with the release.
    let baseline = bundle.census().filter(|census| census.as_ref() != pinned).cloned().or(before);
    let baseline = baseline.map(|census| census.joined(pinned.inventory.as_ref()));
    let change = baseline.map(|baseline| {
        let CensusChange { added, changed, removed } = CensusChange::between(Some(&baseline), pinned);
        CensusComparison { from_version: baseline.version, added, changed, removed }
    });
    Ok(CensusReview {
        version: Some(pinned.version),
        nodes: Some(count(pinned.members.len())),
        electors: Some(count(pinned.electors().count())),
        change,
    })
}

fn warn_of_policy(manifest: &Manifest, bundle: &FleetBundle, now: UnixSeconds, warnings: &mut Vec<String>) {
    let newest = bundle.newest_policy();
    if manifest.policy < newest.version {
        warnings.push(format!(
            "it names policy {}, and {} is the newest: jurors open it only if the newest still accepts its signers",
            manifest.policy, newest.version
        ));
    }
    if manifest.order.epoch != newest.epoch {
        warnings
            .push(format!("its epoch is {}, the newest policy's is {}", manifest.order.epoch, newest.epoch));
    }
    let has_windows =
        !manifest.plan.schedule.windows.is_empty() || !manifest.plan.schedule.blackout.is_empty();
    if manifest.plan.lane == Lane::Critical
        && has_windows
        && newest.emergency().is_some_and(|role| role.outside_windows)
    {
        warnings
            .push("it is critical, so the policy lets it ignore its windows and blackout days".to_owned());
    }
    if newest.expires <= now {
        warnings.push(
            "the policy has expired: nothing stops, but rotate it with `swell fleet rotate`".to_owned(),
        );
    }
    if manifest.expires <= now {
        warnings.push("it has expired: no juror will open it; build it again".to_owned());
    }
}

/// Warns of time zones whose signed offsets differ from this machine's. Machines go by the signed offsets, and signers
/// read the names.
fn warn_of_time_zones(manifest: &Manifest, now: UnixSeconds) -> impl Iterator<Item = String> {
    let differs = move |signed: &&TimeZone| {
        let Ok(known) = time_zones::find(&signed.name) else { return false };
        let changes = signed.offsets.iter().chain(&known.offsets).map(|(from, _)| *from);
        let mut moments = changes.filter(|at| (now..manifest.expires).contains(at)).chain([now]);
        moments.any(|at| signed.offset_at(at) != known.offset_at(at))
    };
    manifest.plan.schedule.time_zones.iter().filter(differs).map(|zone| {
        format!("its {} differs from this machine's: one of the two has outdated time zone files", zone.name)
    })
}

/// Warns if the release pins another census than the signer's newest.
fn warn_of_census(pinned: Option<&Census>, bundle: &FleetBundle, warnings: &mut Vec<String>) {
    if let (Some(pinned), Some(newest)) = (pinned, bundle.census()) {
        // Versions may restart under a newer policy.
        let order = (pinned.policy, pinned.version).cmp(&(newest.policy, newest.version));
        if order.is_lt() {
            warnings.push(format!(
                "it pins member list {}, and {} is the newest: jurors soon refuse to begin it; build it again",
                pinned.version, newest.version
            ));
        } else if order.is_eq() && pinned != newest.as_ref() {
            warnings.push(format!(
                "it pins a different member list {} than this bundle has: see below what changed",
                pinned.version
            ));
        } else if order.is_gt() {
            warnings.push(format!(
                "it pins member list {}, newer than the {} in this bundle: see below what changed",
                pinned.version, newest.version
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn offsets_that_do_not_fit_their_name_are_pointed_out() {
        let (keys, fleet) = crate::testing::small_fleet();
        let signed = crate::testing::released(&fleet, "web", &keys.release).1;
        let mut manifest = Manifest::clone(&PastRelease::of(signed, &fleet).unwrap().manifest);
        let [paris, tokyo] = ["Europe/Paris", "Asia/Tokyo"].map(|name| time_zones::find(name).unwrap());
        manifest.plan.schedule.time_zones = vec![paris.clone(), TimeZone { offsets: paris.offsets, ..tokyo }];
        let warnings: Vec<String> = warn_of_time_zones(&manifest, 1_800_000_000).collect();
        assert_matches!(&warnings[..], [one] if one.contains("Asia/Tokyo"), "{warnings:?}");
    }
}
