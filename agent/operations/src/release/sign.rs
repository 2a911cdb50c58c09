//! Adds signatures to a release directory. It needs no agent.

use std::path::PathBuf;

use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::PublicKey;
use groundswell_release::contents;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::Review;
use serde::Serialize;

use super::review::Inspection;
use crate::catalog::surroundings::refuse_fatal;
use crate::context::Context;
use crate::operation::Operation;
use crate::publishing::{self, describe_signed, sign_set};

const UNSIGNED: &str = "the release was not signed";

pub struct Sign {
    pub release: PathBuf,
    /// It is signed even if it and other releases wait for each other.
    pub force: bool,
}

pub struct SignFacts {
    pub set: ReleaseSet,
    inspection: Inspection,
}

/// One release after signing.
#[derive(Serialize)]
pub struct Signed {
    added: Vec<PublicKey>,
    pub enough: bool,
    pub review: Review,
}

impl Operation for Sign {
    type Facts = SignFacts;
    type Plan = Outline;
    type Outcome = Vec<Signed>;

    fn gather(&self, context: &Context) -> Result<SignFacts, Problem> {
        let set = ReleaseSet::open(&self.release)?;
        let inspection = Inspection::of(&set, context)?;
        // Do not sign a release whose census or index is damaged.
        inspection.reviews(&set)?;
        for release in set.releases() {
            release.blobs()?;
            contents::check_built(release)?;
        }
        Ok(SignFacts { set, inspection })
    }

    fn plan(&self, facts: &SignFacts) -> Result<Outline, Problem> {
        let findings = &facts.inspection.findings;
        refuse_fatal(findings, UNSIGNED, self.force)?;
        Ok(Outline {
            signs: facts.set.manifests().map(describe_signed).collect(),
            warnings: findings.iter().map(ToString::to_string).collect(),
            ..Outline::default()
        })
    }

    fn apply(&self, _: &Outline, facts: &mut SignFacts, context: &Context) -> Result<Vec<Signed>, Problem> {
        let SignFacts { set, inspection } = facts;
        let keys = publishing::keys(&inspection.fleet, context)?;
        let outcomes = sign_set(set, &keys, &inspection.fleet, UNSIGNED)?;

        let mut signed = Vec::new();
        for (outcome, review) in outcomes.into_iter().zip(inspection.reviews(set)?) {
            signed.push(Signed { added: outcome.added, enough: review.signatures.is_enough(), review });
        }
        Ok(signed)
    }
}
