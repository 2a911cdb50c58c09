//! Decides whether an image is looked up again, or stays the one that the fleet runs.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_release::build::PlatformTree;
use groundswell_release::image::{self, FOLDER, Image};
use groundswell_release::problem::Problem;

use super::engine::Engine;
use super::{CachedImage, ImageBuild, Images, WantedPlatforms, cache, parse_reference, without_digest};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PullPolicy {
    /// The registry's image, or one that was built here and never pushed.
    Newest,
    /// The registry's, and no other.
    Always,
    /// The local engine's, or else the fleet's.
    Never,
    /// The fleet's, else the local engine's, else the registry's.
    Missing,
    /// The fleet's, if this computer has found it in the registry within this time.
    Every(Duration),
}

impl PullPolicy {
    /// Returns whether the fleet's image stays. `pinned` is its name with its digest.
    pub fn keeps(self, pinned: &str) -> bool {
        match self {
            Self::Newest | Self::Always => false,
            Self::Never => Engine::find_image(without_digest(pinned)).is_none(),
            Self::Missing => true,
            Self::Every(period) => time_since_pull(pinned).is_some_and(|age| age < period),
        }
    }
}

/// Returns the file whose time says when a tag last led to this digest. It goes by both, so that a dry run which has
/// found a newer image does not renew the older one.
fn pull_stamp(pinned: &str) -> Option<PathBuf> {
    let folder = cache::folder().ok()?.join("pulls");
    fs::create_dir_all(&folder).ok()?;
    Some(folder.join(image::sha256(pinned.as_bytes())))
}

fn time_since_pull(pinned: &str) -> Option<Duration> {
    pull_stamp(pinned)?.metadata().ok()?.modified().ok()?.elapsed().ok()
}

impl Images<'_> {
    /// Gets an image that is not to be the fleet's.
    pub fn fetch_by(
        &self,
        policy: PullPolicy,
        name: &str,
        wanted: &WantedPlatforms,
    ) -> Result<CachedImage, Problem> {
        match policy {
            PullPolicy::Newest => self.fetch(name, wanted),
            PullPolicy::Never => self.export_local(name, wanted),
            PullPolicy::Missing => match self.export_local(name, wanted) {
                // The local engine has one platform, which need not be that of all the machines.
                Ok(local) if local.builds.len() >= wanted.known.len() => Ok(local),
                _ => self.fetch(name, wanted),
            },
            PullPolicy::Always | PullPolicy::Every(_) => {
                let pulled =
                    self.pull(name, &parse_reference(name)?, wanted).map_err(|failure| failure.error)?;
                if let Some(stamp) = pull_stamp(&pulled.name) {
                    // Without it, the registry is only asked sooner.
                    let _ = fs::write(stamp, &pulled.name);
                }
                Ok(pulled)
            }
        }
    }

    /// Takes the image `pinned` out of the trees of an earlier release, of which there is at least one.
    pub fn load_released(&self, pinned: &str, trees: &[PlatformTree]) -> Result<CachedImage, Problem> {
        let mut builds = Vec::new();
        for tree in trees {
            let folder = tree.path.join(FOLDER);
            let unreadable = |error: std::io::Error| Problem::reading(&folder, &error);
            let released = Image::open(&folder, &tree.platform).map_err(unreadable)?;
            for (layer, digits) in released.layers.iter().zip(&released.config.layers) {
                if !self.cache.touch_and_verify(digits) {
                    self.cache.add_layer(digits, layer.read().map_err(unreadable)?, pinned)?;
                }
            }
            self.cache.add_config(&released.config)?;
            builds.push(ImageBuild { platform: tree.platform.clone(), config: released.config });
        }
        Ok(CachedImage {
            name: pinned.to_owned(),
            tag: parse_reference(without_digest(pinned))?.tag().map(str::to_owned),
            origin: "the fleet",
            builds,
            warnings: Vec::new(),
        })
    }
}
