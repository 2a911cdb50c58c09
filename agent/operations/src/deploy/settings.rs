//! The parts of a deployment that are folders of settings.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use super::parts::{Contents, Parts};
use super::session::Session;
use super::{ProjectRequest, UNDEPLOYED};
use crate::catalog::rollouts_of;
use crate::certificates::secret::holds_certificate;
use crate::release::build::Draft;
use crate::risks::Risk;
use crate::secret_readers::{Readership, is_directory};
use crate::secrets_key::SecretsKey;
use crate::settings::folder::{Settings, SettingsFolder};
use crate::settings::publish::{Published, check_base};

/// Begins the version of settings that were deployed. The digest of their folder follows, so that any checkout can tell
/// whether they have changed: sealed secrets differ with each build.
const SETTINGS_MARK: &str = "s-";

impl Parts<'_> {
    /// Adds those settings in the project's folder that the definition reads.
    pub(super) fn add_project_settings(
        &mut self,
        definition: &Definition,
        request: &ProjectRequest,
    ) -> Result<(), Problem> {
        for folder in SettingsFolder::inside(&request.folder) {
            let settings = folder.open(&self.session.context)?;
            if holds_certificate(&settings, definition)? {
                continue;
            }
            let name = settings.component()?;
            if !definition.config.contains(&name) {
                let path = settings.path.display();
                self.contents.warnings.push(format!(
                    "the settings in {path} stay here: they go with it once its definition has config = [\"{name}\"]"
                ));
                continue;
            }

            let parts_before = self.contents.built.len();
            self.add_settings(&settings, self.contents.secrets_key.clone())?;
            let has_changed = self.contents.built.len() > parts_before;
            if has_changed && let Some(environment) = &request.same_as {
                let version = version_of(&settings);
                let was_tried =
                    rollouts_of(&self.session.node, &name).any(|rollout| rollout.version == version);
                if !was_tried {
                    self.contents
                        .warnings
                        .push(format!("{name} has changed since it was deployed to {environment}"));
                }
            }
        }
        Ok(())
    }

    /// Adds a folder of settings, if it has changed.
    pub(super) fn add_settings(
        &mut self,
        settings: &Settings,
        secrets_key: SecretsKey,
    ) -> Result<(), Problem> {
        let session = self.session;
        let component = settings.component()?;
        let version = version_of(settings);
        let before = session.predecessors(&component, &self.audience);
        if !self.needs_release(&component, &before, |other| other.version == version) {
            self.mark_unchanged(&component);
            return Ok(());
        }

        let were_deployed =
            before.in_force.iter().all(|release| release.manifest.version.starts_with(SETTINGS_MARK));
        if !were_deployed && !session.context.accepts(Risk::LostSettings) {
            // Somebody has published them by hand, perhaps from another checkout.
            let base = Published::read(&settings.published_path())?;
            check_base(
                base.as_ref(),
                &session.node,
                &session.model,
                &component,
                &self.audience,
                &Risk::LostSettings.to_string(),
            )?;
        }

        let draft = Draft { secrets_key, ..self.draft(&component, version, &settings.path, &before) };
        let part = self.build(&draft, &before)?;
        part.published_note = Some(settings.published_path());
        Ok(())
    }
}

impl Contents {
    /// Refuses settings whose secrets would reach machines that run none of their readers.
    pub(super) fn refuse_strangers(&self, session: &Session) -> Result<(), Problem> {
        let Some(census) = session.fleet.census() else { return Ok(()) };
        let coming: Vec<&Manifest> = self.built.iter().map(|part| &*part.release.manifest).collect();
        for part in self.built.iter().filter(|part| part.published_note.is_some()) {
            let Manifest { component, select, definition, .. } = &*part.release.manifest;
            if !is_directory(component, definition.as_deref().unwrap_or_default()) {
                continue;
            }
            let tree = self.directories[component].read_tree()?;
            let paths = tree.entries().iter().map(|entry| entry.path.as_str());
            let readership = Readership::new(component, select, census, &session.model, &coming);
            readership.refuse_strangers(paths, UNDEPLOYED, "`swell deploy`")?;
        }
        Ok(())
    }
}

fn version_of(settings: &Settings) -> String {
    let definition = std::fs::read(settings.path.join(DEFINITION_FILE)).unwrap_or_default();
    let files: BTreeMap<_, _> = settings.folder.files().map(|(.., file)| (&file.origin, file)).collect();
    let mut file_digests = Vec::new();
    for (origin, file) in files {
        let digest =
            Digest::of_parts("file", &[origin.as_bytes(), &[0, file.is_executable.into()], &file.bytes]);
        file_digests.extend(digest.0);
    }
    let digest = Digest::of_parts("groundswell settings", &[&definition, &file_digests]);
    format!("{SETTINGS_MARK}{:.12}", digest.to_string())
}
