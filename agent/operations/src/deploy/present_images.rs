//! The images that the fleet runs. For a Compose file's `pull_policy`, those are the ones that are present.

use groundswell_project::image::{CachedImage, Images, PullPolicy, WantedPlatforms, without_digest};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, ImageSource};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;

use super::UNDEPLOYED;
use super::parts::Parts;
use super::same_as::Original;
use super::session::Session;
use crate::catalog::{definition_of, tracked_rollout};
use crate::following::has_only_failed;

pub(super) struct PresentImage {
    /// This is its name with its digest.
    pub(super) pinned: String,
    release: PastRelease,
    has_data: bool,
}

impl PresentImage {
    /// Finds what a component runs under the image name `name`, the newest release first.
    pub(super) fn find(
        session: &Session,
        component: &ComponentName,
        audience: &Select,
        name: &str,
    ) -> Vec<Self> {
        let mut found = Vec::new();
        for release in session.predecessors(component, audience).in_force {
            // The fix for an image that has never worked may have the same tag.
            if tracked_rollout(&session.node, release.rollout).is_some_and(has_only_failed) {
                continue;
            }
            let Some(definition) = definition_of(&release.manifest) else { continue };
            let Some(ImageSource::Named(pinned)) = definition.image() else { continue };
            if pinned == name || without_digest(pinned) == name {
                found.push(Self { pinned: pinned.clone(), release, has_data: writes_data(&definition) });
            }
        }
        found
    }

    /// Another image may convert or refuse a service's data, so that takes a policy which asks for it.
    pub(super) fn stays_for_data(&self, policy: PullPolicy) -> bool {
        self.has_data && policy == PullPolicy::Newest
    }

    /// Gets it from the machines, or else by its digest from its registry. It never falls back on the tag.
    pub(super) fn fetch(
        &self,
        session: &Session,
        policy: PullPolicy,
        wanted: &WantedPlatforms,
        images: &Images<'_>,
    ) -> Result<CachedImage, Problem> {
        let mut why = match self.fetch_from_machines(session, wanted, images) {
            Ok(image) => return Ok(image),
            Err(error) => format!("it keeps {}, and {}", self.pinned, error.why),
        };
        if policy != PullPolicy::Never {
            match images.fetch_by(PullPolicy::Always, &self.pinned, wanted) {
                Ok(image) => return Ok(image),
                Err(error) => why = format!("{why}; {}", error.why),
            }
        }
        Err(unavailable(why))
    }

    fn fetch_from_machines(
        &self,
        session: &Session,
        wanted: &WantedPlatforms,
        images: &Images<'_>,
    ) -> Result<CachedImage, Problem> {
        let manifest = &self.release.manifest;
        if let Some(platform) = wanted.known.iter().find(|platform| manifest.for_platform(platform).is_none())
        {
            return Err(unavailable(format!("the fleet does not have that for {platform}")));
        }
        let current = session.predecessors(&manifest.component, &manifest.select);
        let Some(original) = Original::open(self.release.rollout, &current) else {
            return Err(unavailable("no machine that answers has that".to_owned()));
        };
        let trees = original.fetch(session)?;
        images.load_released(&self.pinned, &trees)
    }
}

impl Parts<'_> {
    /// Refuses an image that a registry now has under the same tag, for a component that has data. Unlike a Compose file,
    /// its definition has no word for what should happen then.
    pub(super) fn refuse_moved_tag(
        &self,
        component: &ComponentName,
        definition: &Definition,
        image: &CachedImage,
    ) -> Result<(), Problem> {
        let Some(ImageSource::Named(written)) = definition.image() else { return Ok(()) };
        if image.is_made_here() || without_digest(written) != written {
            return Ok(());
        }
        let name = without_digest(&image.name);
        let present = PresentImage::find(self.session, component, &self.audience, name);
        let Some(old) = present.iter().find(|old| old.has_data && old.pinned != image.name) else {
            return Ok(());
        };
        let why = format!(
            "the tag {name} has moved, and another image may convert or refuse the data of {component}"
        );
        let todo = format!(
            "write `image = \"{}\"` to keep the one that runs, or `image = \"{}\"` to update",
            old.pinned, image.name
        );
        Err(Problem::refused(UNDEPLOYED, why, todo))
    }
}

fn unavailable(why: String) -> Problem {
    let todo = "start one of its machines, deploy the others with --service, or write `pull_policy: always`";
    Problem::not_found(UNDEPLOYED, why, todo)
}

fn writes_data(definition: &Definition) -> bool {
    let mut volumes = definition.container().into_iter().flat_map(|container| &container.volumes);
    volumes.any(|volume| !volume.is_read_only && !volume.is_engine_socket())
}
