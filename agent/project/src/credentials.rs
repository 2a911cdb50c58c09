//! Applies the rule on credentials, which is in [`groundswell_release::contents::credentials`], to a project's files.

use std::path::Path;

use groundswell_release::build::{PlatformTree, ScratchTree};
use groundswell_release::contents::credentials::{Found, Wishes, screen, screen_image};
use groundswell_release::definition::{Definition, Dependencies, Source};
use groundswell_release::image::{self, Image};
use groundswell_release::problem::Problem;

use crate::node;

/// Returns what the project in `folder` asks for: by its `.swellignore`, by `files` in `[build]`, and by its mounts.
pub fn wishes(folder: &Path, definition: &Definition) -> Wishes {
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let build = definition.build.clone().unwrap_or_default();
    let mut named = build.files.unwrap_or_default();
    for volume in definition.container().iter().flat_map(|container| &container.volumes) {
        if let Source::Files(path) = &volume.source {
            named.push(path.clone());
        }
    }
    let top =
        if build.dependencies == Some(Dependencies::Node) { node::root(&folder) } else { folder.clone() };
    Wishes::within(&top, &folder, named)
}

/// Deletes from finished trees the credentials that no program needs, and refuses any other that was not asked for.
/// Returns those of the deleted files that the project has not excluded itself.
pub fn withhold(trees: &mut [ScratchTree], wishes: &Wishes) -> Result<Vec<Found>, Problem> {
    let mut withheld = Vec::new();
    for tree in trees {
        let needless = screen(tree.to_search(), wishes)?;
        tree.remove(&needless.iter().map(|found| found.path.as_str()).collect::<Vec<_>>())?;
        for found in needless {
            if !wishes.exclude(&found.path) && !withheld.contains(&found) {
                withheld.push(found);
            }
        }
    }
    Ok(withheld)
}

/// Refuses trees whose images have a credential that was not asked for.
pub fn screen_images(trees: &[PlatformTree], wishes: &Wishes) -> Result<(), Problem> {
    for tree in trees {
        let folder = tree.path.join(image::FOLDER);
        let image =
            Image::open(&folder, &tree.platform).map_err(|error| Problem::reading(&folder, &error))?;
        screen_image(&image, wishes)?;
    }
    Ok(())
}
