//! What an operator asks of a deployment.

use std::path::PathBuf;

use groundswell_project::Project;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use super::UNDEPLOYED;
use super::takeover::TakeoverChoice;
use crate::secrets_key::SecretsKey;

pub enum Wish {
    Project(ProjectRequest),
    /// A component, or an application with all its processes, leaves its machines. With `purge` its data is deleted too.
    Removal {
        component: ComponentName,
        purge: bool,
    },
}

/// Where releases go, and how.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// If it selects everybody, and `everywhere` is not set, the machines of the last release are meant.
    pub audience: Select,
    pub everywhere: bool,
    /// The file with the rollout plan.
    pub plan: Option<PathBuf>,
    pub lane: Option<Lane>,
    pub note: Option<String>,
    pub allow_refusals: bool,
    /// The plan will only be shown, so it needs no key to sign with.
    pub dry_run: bool,
    /// The rollout is not followed.
    pub detach: bool,
    pub force: bool,
    /// It names the fleet where there is no fleet directory.
    pub fleet: Option<FleetId>,
    pub secrets_key: SecretsKey,
}

impl Options {
    pub(super) fn names_audience(&self) -> bool {
        self.everywhere || !self.audience.is_everybody()
    }
}

pub struct ProjectRequest {
    pub folder: PathBuf,
    pub version: Option<String>,
    /// Nothing is built: the files are those that are done in this environment.
    pub same_as: Option<String>,
    pub definition: Option<PathBuf>,
    /// The name of the component, or of the Compose project.
    pub component: Option<ComponentName>,
    /// If there are any, only these services of a Compose project are deployed.
    pub services: Vec<String>,
    pub takeover: TakeoverChoice,
}

impl ProjectRequest {
    pub(super) fn is_compose_project(&self) -> bool {
        match &self.definition {
            Some(file) => file.extension().is_some_and(|ending| ending == "yaml" || ending == "yml"),
            None => {
                !self.has_definition_file() && groundswell_project::compose::file_in(&self.folder).is_some()
            }
        }
    }

    pub(super) fn has_definition_file(&self) -> bool {
        self.folder.join(DEFINITION_FILE).exists()
    }

    pub(super) fn open_project(&self) -> Result<Option<Project>, Problem> {
        // Releasing again what the fleet has takes no project.
        if self.same_as.is_some() && self.component.is_some() && !self.has_definition_file() {
            return Ok(None);
        }
        Ok(Some(Project::open(&self.folder, self.definition.as_deref())?))
    }

    pub(super) fn component_name(&self, project: Option<&Project>) -> Result<ComponentName, Problem> {
        let defined = project.and_then(|project| project.definition.name.clone());
        self.component.clone().or(defined).ok_or_else(|| {
            let todo = "write name = \"web\" at its top, or add --component";
            Problem::bad_input(UNDEPLOYED, "the definition has no name", todo)
        })
    }
}
