//! What the operator sees before a rollback is signed.

use groundswell_explain::outline::Outline;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::review::Review;
use groundswell_release::rollback::PastRelease;
use groundswell_units::formatting::count;

use super::choice::{Choice, OtherPart};
use super::draft::Draft;
use crate::operation::Plan;
use crate::publishing::distinct;
use crate::release::review::{Signers, render_reviews};

pub struct RollbackPlan {
    /// Names what is released, as in `web 1.2.0`.
    pub name: String,
    /// The version that the named component goes back to.
    pub version: String,
    /// The rollout that first brought that version.
    pub target: RolloutId,
    /// The named component's new rollout, or its present one if nothing changes.
    pub rollout: RolloutId,
    /// Says why there is nothing to do.
    pub unchanged: Option<String>,
    /// All that is signed, in plain text.
    pub review: String,
    pub restores_state: bool,
    /// No version was chosen but the one in the request, and those that came with it.
    pub has_named_versions: bool,
    pub rest: Vec<OtherPart>,
    /// The data of these components is restored on these machines.
    pub(super) restored: Vec<(ComponentName, Select)>,
    /// The warnings about the named component's release, and about the whole rollback.
    pub(super) named_warnings: Vec<String>,
    outline: Outline,
}

impl Plan for RollbackPlan {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

impl RollbackPlan {
    pub(super) fn unchanged(choice: &Choice<'_>, present: &PastRelease) -> Self {
        let state = if present.completed { "the fleet's version" } else { "being rolled out" };
        let target = &choice.named.target;
        Self {
            name: choice.named.to_string(),
            version: target.manifest.version.clone(),
            target: target.rollout,
            rollout: present.rollout,
            unchanged: Some(format!("{} is {state} already", choice.named)),
            review: String::new(),
            restores_state: false,
            has_named_versions: choice.request.version.is_some(),
            rest: Vec::new(),
            restored: Vec::new(),
            named_warnings: Vec::new(),
            outline: Outline::default(),
        }
    }

    pub(super) fn new(choice: &Choice<'_>, draft: &Draft) -> Self {
        let Choice { request, fleet, named, steps, .. } = choice;
        let mut reviews = draft.reviews.clone();
        for review in &mut reviews {
            if let Some(step) = choice.step_of(&review.manifest.component) {
                review.warnings.extend(step.warnings(review));
            }
        }
        // The warnings about the whole rollback go with the named component.
        let index =
            reviews.iter().position(|review| review.manifest.component == request.component).unwrap_or(0);
        let general =
            [choice.warnings.clone(), draft.warnings.clone(), draft.publication.warnings()].concat();
        reviews[index].warnings = distinct(reviews[index].warnings.iter().cloned().chain(general));

        let warnings = distinct(reviews.iter().flat_map(|review| review.warnings.clone()));
        let mut outline = Outline { warnings, ..draft.publication.outline() };
        add_effects(choice, &reviews, &mut outline);
        outline.warnings.retain(|warning| !outline.risks.contains(warning));

        let restoring = steps.iter().filter(|step| step.restoring().is_some());
        let restored: Vec<_> = restoring.map(|step| (step.name.clone(), step.audience.clone())).collect();
        let own_steps = 1 + choice.processes.steps.len() + choice.certified.len();
        let set = draft.publication.set();
        Self {
            name: set.name(),
            version: named.target.manifest.version.clone(),
            target: named.target.rollout,
            rollout: reviews[index].rollout,
            unchanged: None,
            review: render_reviews(set, &reviews, Signers::Hidden, &fleet.names).trim_end().to_owned(),
            restores_state: !restored.is_empty(),
            has_named_versions: request.version.is_some() && steps.len() == own_steps,
            rest: choice.rest.clone(),
            restored,
            named_warnings: reviews.swap_remove(index).warnings,
            outline,
        }
    }
}

/// Adds what goes back and how fast, and what clients notice.
fn add_effects(choice: &Choice<'_>, reviews: &[Review], outline: &mut Outline) {
    let Choice { steps, processes, certified, .. } = choice;
    let mut main_steps = Vec::new();
    for review in reviews {
        let component = &review.manifest.component;
        let mut details = processes.steps.iter().chain(&steps[..certified.len()]);
        if !details.any(|step| step.name == *component)
            && let Some(step) = choice.step_of(component)
        {
            main_steps.push((step, review));
        }
    }
    let is_alone = main_steps.len() == 1 && processes.interrupted().is_empty();
    for (step, review) in &main_steps {
        step.add_effects(review, is_alone, outline);
    }

    processes.add_effects(outline);
    for host in certified {
        outline.steps.push(format!("{host} gets back the certificate that was removed"));
    }
    let left_out = reviews[0].left_out.len() as u64;
    if left_out > 0 {
        let machines = count(left_out, "machine");
        outline.steps.push(format!(
            "it leaves out {machines} with too old an agent, where nothing changes: to reach all, name a version that they have run"
        ));
    }
}
