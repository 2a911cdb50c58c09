//! Publishes a release directory that was built and signed earlier, perhaps by somebody who knew nothing of the fleet.

use std::path::PathBuf;

use groundswell_explain::outline::Outline;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::pin::Pin;
use groundswell_release::problem::Problem;
use groundswell_release::publish::PublishSummary;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::{contents, exposure};
use serde::Serialize;

use crate::context::Context;
use crate::deploy::variables::deployment::try_sending_ahead;
use crate::operation::Operation;
use crate::publishing::obstacles::blocking_pins;
use crate::publishing::{Origin, Publication, Terms, UNPUBLISHED};
use crate::secrets_key::SecretsKey;

pub struct Deliver {
    pub release: PathBuf,
    /// What the agent may send on while others can serve the release, in thousandths of the payload.
    pub egress_permille: Option<u32>,
    pub force: bool,
}

pub struct DeliveryFacts {
    pub publication: Publication,
    node: Status,
}

/// What has become of one release.
#[derive(Serialize)]
pub struct Delivered {
    rollout: RolloutId,
    #[serde(flatten)]
    pub published: PublishSummary,
    /// These pins keep it from some of its machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pins: Vec<Pin>,
    /// Its rollout would not notice these failures.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unwatched: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Operation for Deliver {
    type Facts = DeliveryFacts;
    type Plan = Outline;
    type Outcome = Vec<Delivered>;

    fn gather(&self, context: &Context) -> Result<DeliveryFacts, Problem> {
        let set = ReleaseSet::open(&self.release)?;
        reject_single_part(&set, self.force)?;
        for release in set.releases() {
            contents::check_built(release)?;
        }

        let daemon = context.daemon()?;
        let status = daemon.status()?;
        let terms = Terms { origin: Origin::New, force: self.force, what: UNPUBLISHED.to_owned() };
        let mut publication = Publication::check(set, terms, &daemon.bundle()?, &status, context)?;
        if let Some(permille) = self.egress_permille {
            publication.limit_egress(permille);
        }
        Ok(DeliveryFacts { publication, node: status.node })
    }

    fn plan(&self, facts: &DeliveryFacts) -> Result<Outline, Problem> {
        let steps = vec![format!("{} is published", facts.publication.set().name())];
        Ok(Outline { steps, signs: Vec::new(), ..facts.publication.outline() })
    }

    fn apply(
        &self,
        _: &Outline,
        facts: &mut DeliveryFacts,
        context: &Context,
    ) -> Result<Vec<Delivered>, Problem> {
        let DeliveryFacts { publication, node } = facts;
        try_sending_ahead(publication.set(), &SecretsKey::default(), node, context);
        let summaries = publication.publish(context)?;

        let mut delivered = Vec::new();
        for (index, release) in publication.set().releases().iter().enumerate() {
            delivered.push(Delivered {
                rollout: release.rollout(),
                published: summaries[index],
                pins: blocking_pins(node, release.manifest()).into_iter().cloned().collect(),
                unwatched: exposure::unwatched(release.manifest()),
                warnings: publication.warnings_of(index),
            });
        }
        Ok(delivered)
    }
}

/// Refuses one part of a bundle, which would wait for the others.
fn reject_single_part(set: &ReleaseSet, force: bool) -> Result<(), Problem> {
    if force || set.bundle().is_some() || set.manifests().all(|manifest| manifest.bundle.is_none()) {
        return Ok(());
    }
    let why =
        format!("{} is a part of a bundle, and nothing begins until all parts are published", set.name());
    Err(Problem::refused(UNPUBLISHED, why, "name the bundle's directory, which holds `parts`"))
}
