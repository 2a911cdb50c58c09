//! Makes the files of a project whose definition has a container of its own: its image, and what it mounts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use groundswell_release::build::PlatformTree;
use groundswell_release::contents::credentials::is_env_file;
use groundswell_release::definition::{
    Build, Completes, Container, ImageSource, Port, Source, is_dockerfile,
};
use groundswell_release::image::Defaults;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use toml_edit::DocumentMut;

use super::image::{CachedImage, ImageBuild, Images, WantedPlatforms, defaults};
use super::{ANY_PLATFORM, BuildOutput, NewTree, Project, UNBUILT, credential_files, django, files};

/// Fetches or builds the image of the component `name`, and writes a tree for each platform.
pub(super) fn make(
    project: &Project,
    name: &str,
    wanted: &WantedPlatforms,
    new_tree: NewTree<'_>,
    images: &Images<'_>,
) -> Result<BuildOutput, Problem> {
    let definition = &project.definition;
    let folder = project.folder.as_path();
    let (Some(source), Some(container)) = (definition.image(), definition.container()) else {
        return Ok(BuildOutput::default());
    };
    let mut image = get_image(project, source, name, wanted, images)?;
    let mut warnings = std::mem::take(&mut image.warnings);

    let mut text: DocumentMut = project
        .text
        .parse()
        .map_err(|error| Problem::bad_input(UNBUILT, format!("{error}"), "correct the definition"))?;
    text["image"] = image.name.as_str().into();
    warnings.extend(add_image_defaults(
        &mut text,
        container,
        definition.host_port(),
        &image.config().defaults,
    ));

    let mounted = mounted_files(container, folder)?;
    let copy_mounted = |tree: &Path| {
        crate::contents::copy_paths(folder, mounted.clone(), tree)?;
        files::make_mount_points(&container.volumes, tree)
    };
    let contents = TreeContents {
        image: &image,
        definition: &text.to_string(),
        project: folder,
        copy_mounted: &copy_mounted,
    };
    let trees = write_trees(contents, images, new_tree)?;
    if let Some(first) = trees.first() {
        warnings.extend(describe_left_out(folder, &mounted, &first.path));
    }
    // What a build reads is up to .dockerignore, and the keys are no change of the project.
    Ok(BuildOutput {
        set_aside: vec!["fleet".into()],
        warnings,
        trees,
        image: Some(image),
        ..BuildOutput::default()
    })
}

/// Gets the image into the cache, and runs the build's `command` where that is called for.
fn get_image(
    project: &Project,
    source: &ImageSource,
    name: &str,
    wanted: &WantedPlatforms,
    images: &Images<'_>,
) -> Result<CachedImage, Problem> {
    let (output, _in_use) = images.scratch_folder()?;
    let defaults = Build::default();
    let variables = project.context(&defaults, &[], images.tools).command_environment();
    let build =
        |platform: &str| project.run_command(output.path(), platform, variables.clone(), images.tools);
    match source {
        ImageSource::Named(file) if is_dockerfile(file) => {
            build(ANY_PLATFORM)?;
            crate::contents::check_image_context(&project.folder)?;
            images.build_dockerfile(&project.folder, file, name, wanted)
        }
        ImageSource::Named(tag) if project.build_command().is_some() => {
            images.build(None, tag, wanted, build)
        }
        ImageSource::Named(reference) => images.fetch(reference, wanted),
        ImageSource::Archive(file) => {
            build(wanted.known.first().map_or(ANY_PLATFORM, String::as_str))?;
            let built = output.path().join(file);
            let archive = if built.exists() { built } else { project.folder.join(file) };
            images.load_archive(&archive, wanted)
        }
    }
}

/// Adds the image's ports, health check and volumes where the definition is silent. Returns a warning, if there is one.
fn add_image_defaults(
    definition: &mut DocumentMut,
    container: &Container,
    host_port: Option<&Port>,
    image: &Defaults,
) -> Option<String> {
    let mut warning = None;
    if container.completes == Completes::Never {
        let has_own_network = container.option_values("--network").next().is_none();
        if let Some(private) = host_port.filter(|port| port.address.port() == 0) {
            warning = defaults::add_private_port(definition, &private.name, image);
        } else if has_own_network {
            warning = defaults::add_ports(definition, image);
        } else {
            // With this table, even an empty one, the ports that the image exposes stay closed.
            defaults::section(definition, "ports");
        }
        if let Some(check) = &image.healthcheck
            && let Some(command) = defaults::command_of(check)
        {
            defaults::add_ready_probe(definition, check, &command);
            defaults::add_live_probe(definition, check, &command);
        }
    }
    defaults::add_volumes(definition, image);
    warning
}

/// Returns the paths of the project that the container mounts. Fails if one is missing, or is a `.env` file.
fn mounted_files(container: &Container, folder: &Path) -> Result<Vec<PathBuf>, Problem> {
    let mut mounted = Vec::new();
    for volume in &container.volumes {
        let Source::Files(path) = &volume.source else { continue };
        let refusal = |why: &str, todo: &str| {
            Problem::bad_input(UNBUILT, format!("`volumes` names ./{}, {why}", path.display()), todo)
        };
        if is_env_file(path) {
            return Err(refusal(
                "which every machine could read",
                "hand it over with `swell secret set`, and mount it like \"secret:NAME:/app/.env\"",
            ));
        }
        if folder.join(path).symlink_metadata().is_err() {
            return Err(refusal("which is not there", "correct it; for state, write a name without ./"));
        }
        mounted.push(path.clone());
    }
    Ok(mounted)
}

/// Returns a warning for each file of credentials that a mounted folder has in the project, and lacks in the tree.
fn describe_left_out(project: &Path, mounted: &[PathBuf], tree: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for folder in mounted {
        for file in credential_files::below(&project.join(folder), &credential_files::stays_here) {
            let path = folder.join(file);
            if !tree.join(&path).exists() {
                warnings.push(format!(
                    "{} stays here, since every machine could read it: use `swell secret set`",
                    path.display()
                ));
            }
        }
    }
    warnings
}

/// What goes into the trees of a container's release.
#[derive(Clone, Copy)]
pub struct TreeContents<'a> {
    pub image: &'a CachedImage,
    /// The text of the definition.
    pub definition: &'a str,
    /// The project's folder.
    pub project: &'a Path,
    /// Adds the files that the container mounts to a tree.
    pub copy_mounted: &'a dyn Fn(&Path) -> Result<(), Problem>,
}

/// Writes a tree for each of the image's builds.
pub fn write_trees(
    contents: TreeContents<'_>,
    images: &Images<'_>,
    new_tree: NewTree<'_>,
) -> Result<Vec<PlatformTree>, Problem> {
    let TreeContents { image, definition, project, copy_mounted } = contents;
    let mut django_sites = BTreeSet::new();
    // An image with a tag may be somebody else's product, which has its own way to its key.
    if image.is_unpublished() && image.tag.is_none() {
        django_sites = images.cache.folders_with(image.config(), Path::new(django::MARK));
    }

    let mut trees = Vec::new();
    for ImageBuild { platform, config } in &image.builds {
        let path = new_tree(platform);
        std::fs::create_dir(&path).map_err(|error| Problem::writing(&path, &error))?;
        copy_mounted(&path)?;
        let mut definition = definition.to_owned();
        if !django_sites.is_empty() {
            definition = django::guard_container(&path, &definition, &django_sites)?;
        }
        files::write(&path.join(DEFINITION_FILE), definition.as_bytes())?;
        images.cache.put_into(config, &path)?;
        files::normalise_modes(&path, project).map_err(|error| Problem::writing(&path, &error))?;
        trees.push(PlatformTree { platform: platform.clone(), path });
    }
    Ok(trees)
}
