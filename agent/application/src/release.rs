//! A signed release, and the part that it plays in an application.

use std::sync::Arc;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_settings::{certificates, variables};

/// Begins the definition of the settings that hold a Compose service's sealed values.
pub const SEALED_VALUES_MARK: &str = "# digest: ";
/// The definition of such values if they have no digest.
pub const VALUES_WITHOUT_DIGEST: &str = "# digest: none\nkind = \"config\"\n";
/// Ends the definition of a Compose service whose sealed values include some that its file spells out. Their version
/// follows, so that a change of one is a new version of the service, which a rollback undoes.
pub const WRITTEN_VALUES_MARK: &str = "# with the values ";

/// How far a release's rollout has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It has not ended, and no machine may try it yet.
    Waiting,
    UnderWay,
    Done,
    /// It was stopped or superseded.
    Abandoned,
}

/// What a component is to an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// It gives the application its name. A component that stands alone, such as a package, counts as one too.
    Main,
    ProcessOf(ComponentName),
    VariablesOf(ComponentName),
    /// It belongs to every application that uses its host name.
    Certificate,
}

impl Role {
    /// `application` is what the component's definition names.
    pub fn of(component: &ComponentName, kind: ComponentKind, application: Option<&ComponentName>) -> Self {
        if let Some(application) = application {
            return Self::ProcessOf(application.clone());
        }
        if kind != ComponentKind::Config {
            return Self::Main;
        }
        if certificates::is_certificate(component) {
            return Self::Certificate;
        }
        match variables::application_of(component).map(ComponentName::new) {
            Some(Ok(application)) => Self::VariablesOf(application),
            _ => Self::Main,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub rollout: RolloutId,
    pub manifest: Arc<Manifest>,
    /// It is empty if the manifest has none that this program can read.
    pub definition: Arc<Definition>,
    pub stage: Stage,
}

impl Release {
    pub fn new(rollout: RolloutId, manifest: Arc<Manifest>, stage: Stage) -> Self {
        let definition = Definition::of(&manifest);
        Self { rollout, manifest, definition: Arc::new(definition.unwrap_or_default()), stage }
    }

    pub fn component(&self) -> &ComponentName {
        &self.manifest.component
    }

    pub fn audience(&self) -> &Select {
        &self.manifest.select
    }

    /// Whether it takes its component off the machines.
    pub fn is_removal(&self) -> bool {
        self.definition.is_removal()
    }

    /// Whether it holds the sealed values of a Compose service, which nothing else reads.
    pub fn is_sealed_values(&self) -> bool {
        self.manifest.definition.as_deref().is_some_and(|text| text.starts_with(SEALED_VALUES_MARK))
    }

    pub fn role(&self) -> Role {
        Role::of(self.component(), self.manifest.kind, self.definition.application.as_ref())
    }

    /// Returns the application that it is a part of. A certificate has no single one.
    pub fn application(&self) -> Option<ComponentName> {
        match self.role() {
            Role::Main => Some(self.component().clone()),
            Role::ProcessOf(application) | Role::VariablesOf(application) => Some(application),
            Role::Certificate => None,
        }
    }
}
