//! Makes the files of a project whose definition has a container of its own: its image, and what it mounts.

use std::path::{Path, PathBuf};

use groundswell_release::build::PlatformTree;
use groundswell_release::definition::{Build, Completes, ImageSource, Source, is_dockerfile};
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use toml_edit::DocumentMut;

use super::image::{Fetched, Images, Wanted, defaults};
use super::{Made, NewTree, Project, UNBUILT, files};

pub(super) fn make(
    project: &Project,
    name: &str,
    wanted: &Wanted,
    new_tree: NewTree<'_>,
    images: &Images<'_>,
) -> Result<Made, CliError> {
    let definition = &project.definition;
    let folder = project.folder.as_path();
    let (Some(source), Some(container)) = (definition.image(), definition.container()) else {
        return Ok(Made::default());
    };
    let (output, _in_use) = images.scratch_folder()?;
    let build = |platform: &str| project.run_command(output.path(), platform, images.tools);
    let has_command = definition.build.as_ref().is_some_and(|build| build.command.is_some());
    let mut image = match source {
        ImageSource::Named(tag) if has_command && !is_dockerfile(tag) => {
            images.built((None, tag), wanted, build)?
        }
        ImageSource::Named(file) if is_dockerfile(file) => {
            build("")?;
            images.of_dockerfile((folder, file), name, wanted)?
        }
        ImageSource::Named(name) => images.named(name, wanted, false)?,
        ImageSource::Archive(file) => {
            build(wanted.known.first().map_or("", String::as_str))?;
            let made = Some(output.path().join(file)).filter(|made| made.exists());
            images.of_archive(&made.unwrap_or_else(|| folder.join(file)), wanted)?
        }
    };
    let mut text: DocumentMut = project.text.parse().map_err(|error| {
        CliError::new(Code::BadInput, UNBUILT, format!("{error}"), "correct the definition")
    })?;
    let of_image = image.config().defaults.clone();
    let mut warnings = std::mem::take(&mut image.warnings);
    text["image"] = image.name.as_str().into();
    if container.completes == Completes::Never {
        warnings.extend(defaults::add_ports(
            &mut text,
            &of_image,
            container.option_values("--network").next().is_none(),
        ));
        if let Some((check, command)) =
            of_image.healthcheck.as_ref().and_then(|check| Some((check, defaults::command_of(check)?)))
        {
            defaults::add_probes(&mut text, check, &command, true);
        }
    }
    defaults::add_volumes(&mut text, &of_image);
    let mounted = container.volumes.iter().filter_map(|volume| {
        if let Source::Files(path) = &volume.source { Some(path.clone()) } else { None }
    });
    let mounted: Vec<PathBuf> = mounted.collect();
    if let Some(path) =
        mounted.iter().find(|path| files::is_env_file(path) || folder.join(path).symlink_metadata().is_err())
    {
        let (why, todo) = match files::is_env_file(path) {
            true => (
                "which every machine could read",
                "hand it over with `swell secret set`, and mount it like \"secret:NAME:/app/.env\"",
            ),
            false => ("which is not there", "correct it; for state, write a name without ./"),
        };
        return Err(CliError::new(
            Code::BadInput,
            UNBUILT,
            format!("`volumes` names ./{}, {why}", path.display()),
            todo,
        ));
    }
    let fill = |tree: &Path| {
        files::copy(folder, &Build { files: Some(mounted.clone()), ..Build::default() }, tree)?;
        files::make_mount_points(&container.volumes, tree)
    };
    let trees = write_trees((&image, images), &text.to_string(), folder, new_tree, &fill)?;
    // What a build reads is up to .dockerignore, and the keys are no change of the project.
    Ok(Made { set_aside: vec!["fleet".into()], warnings, trees, image: Some(image) })
}

/// One for each of the image's builds. `fill` adds the files that it mounts.
pub fn write_trees(
    (image, images): (&Fetched, &Images<'_>),
    definition: &str,
    project: &Path,
    new_tree: NewTree<'_>,
    fill: &dyn Fn(&Path) -> Result<(), Problem>,
) -> Result<Vec<PlatformTree>, Problem> {
    let write = |(platform, config): &(String, _)| {
        let path = new_tree(platform);
        std::fs::create_dir(&path).map_err(|error| Problem::writing(&path, &error))?;
        fill(&path)?;
        files::write(&path.join(DEFINITION_FILE), definition.as_bytes(), false)?;
        images.cache.put_into(config, &path)?;
        files::open_to_all(&path, project).map_err(|error| Problem::writing(&path, &error))?;
        Ok(PlatformTree { platform: platform.clone(), path })
    };
    image.builds.iter().map(write).collect()
}
