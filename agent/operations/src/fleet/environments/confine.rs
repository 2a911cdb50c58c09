//! Keeps what is released today out of environments that come later.

use groundswell_application::ReissueStep;
use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::describe;
use groundswell_release::problem::Problem;
use serde::Serialize;

use super::reissue::{Reissuer, describe_signed};
use super::{Survey, refusal};
use crate::catalog::title_of;
use crate::context::Context;
use crate::operation::{Operation, Plan};
use crate::secrets_key::SecretsKey;

const UNCONFINED: &str = "not everything was confined";

pub struct Confine {
    /// Applications or single components. None stands for all that are not for the system.
    pub applications: Vec<ComponentName>,
    pub secrets_key: SecretsKey,
}

pub struct Confinement {
    pub releases: Vec<Confined>,
    outline: Outline,
}

/// A release, with the audience for which it is signed again.
#[derive(Serialize)]
pub struct Confined {
    component: ComponentName,
    version: String,
    select: Select,
}

impl Plan for Confinement {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

impl Confine {
    fn steps<'a>(&'a self, survey: &'a Survey) -> Result<Vec<ReissueStep<'a>>, Problem> {
        let components = survey.model.to_confine(&self.applications);
        survey.model.plan_confinement(&components).map_err(|error| refusal(UNCONFINED, &error))
    }
}

impl Operation for Confine {
    type Facts = Survey;
    type Plan = Confinement;
    /// Notes.
    type Outcome = Vec<String>;

    fn gather(&self, context: &Context) -> Result<Survey, Problem> {
        let daemon = context.daemon()?;
        Survey::of(&daemon, daemon.settled_status()?.node, context)
    }

    fn plan(&self, survey: &Survey) -> Result<Confinement, Problem> {
        let steps = self.steps(survey)?;
        let mut outline = Outline { signs: describe_signed(&steps), ..Outline::default() };
        let mut releases = Vec::new();
        for ReissueStep { release, audience, .. } in steps {
            outline.steps.push(format!("{} stays in {}", title_of(&release.manifest), describe(&audience)));
            let version = release.manifest.version.clone();
            releases.push(Confined { component: release.component().clone(), version, select: audience });
        }
        Ok(Confinement { releases, outline })
    }

    fn apply(&self, _: &Confinement, survey: &mut Survey, context: &Context) -> Result<Vec<String>, Problem> {
        let daemon = &context.daemon()?;
        let secrets_key = &self.secrets_key;
        Reissuer { daemon, survey, renaming: None, secrets_key, context, what: UNCONFINED }
            .run(&self.steps(survey)?)
    }
}
