//! Gets a project's image onto this machine: from a registry, from the local engine, or by building it.

pub mod cache;
pub mod defaults;
mod engine;
mod logins;
mod registry;

use std::collections::BTreeSet;
use std::path::Path;

use groundswell_protocol::bounds::BUILDS_MAX;
use groundswell_release::image::{self, Image, ImageConfig};
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::Screen;
use oci_client::Reference;

use self::cache::Cache;
use self::engine::Engine;
use self::registry::Failure;
use super::UNBUILT;
use super::tools::Tools;

/// The platforms to get an image for.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// Of the machines, of the release before, and of the definition.
    pub known: BTreeSet<String>,
    /// A machine has not said its own, so the common ones go along if a registry has them.
    pub has_unknown: bool,
}

/// An image whose layers are in the cache.
#[derive(Clone)]
pub struct Fetched {
    /// With its digest.
    pub name: String,
    /// `None` for one that was built for this release.
    pub tag: Option<String>,
    /// Where it comes from, in words.
    pub origin: &'static str,
    /// By the platform of the machines that get it. At least one.
    pub builds: Vec<(String, ImageConfig)>,
    pub warnings: Vec<String>,
}

pub struct Images<'a> {
    pub cache: Cache,
    pub(super) tools: &'a Tools,
    screen: Screen,
}

impl Wanted {
    /// Each with the one of `offered` that its machines get. Fails if none fits.
    fn choose<'a>(&self, name: &str, offered: &[&'a str]) -> Result<Vec<(String, &'a str)>, CliError> {
        let best = |own: &str| {
            Some((
                own.to_owned(),
                *platforms::runnable_on(own).iter().find_map(|fit| offered.iter().find(|one| *one == fit))?,
            ))
        };
        let mut chosen: Vec<_> = self.known.iter().filter_map(|own| best(own)).collect();
        if chosen.is_empty() && !self.known.is_empty() {
            let [has, wanted] =
                [offered.to_vec(), self.known.iter().map(String::as_str).collect()].map(|all| all.join(", "));
            let why = format!(
                "{name} is for {}, and its machines are {wanted}",
                if has.is_empty() { "no Linux" } else { &has }
            );
            let todo = format!(
                "build it for them, as with `docker buildx build --platform linux/{}`",
                self.known.first().map_or("", String::as_str)
            );
            return Err(CliError::new(Code::Refused, UNBUILT, why, todo));
        }
        let common =
            ["amd64", "arm64"].into_iter().filter(|own| self.has_unknown && !self.known.contains(*own));
        chosen.extend(common.filter_map(best));
        chosen.truncate(BUILDS_MAX);
        Ok(chosen)
    }
}

impl Fetched {
    /// Its defaults stand for all builds.
    pub fn config(&self) -> &ImageConfig {
        &self.builds[0].1
    }
}

/// For several, the digest of their digests.
fn pinned(name: &str, builds: &[(String, ImageConfig)]) -> String {
    let ids: String = builds.iter().map(|(_, config)| config.id.as_str()).collect();
    format!("{name}@sha256:{}", if builds.len() == 1 { ids } else { image::sha256(ids.as_bytes()) })
}

impl<'a> Images<'a> {
    pub fn new(tools: &'a Tools, screen: Screen) -> Result<Self, CliError> {
        Ok(Self { cache: Cache::open()?, tools, screen })
    }

    /// With the lock that keeps it from being cleared away.
    pub(super) fn scratch_folder(&self) -> Result<(tempfile::TempDir, std::fs::File), Problem> {
        let folder = cache::folder()?;
        unfinished::folder(&folder).map_err(|error| Problem::writing(&folder, &error))
    }

    /// The local engine's counts if it was built here and never pushed, or if no registry has the name.
    pub fn named(&self, name: &str, wanted: &Wanted, is_local: bool) -> Result<Fetched, CliError> {
        let reference: Reference = name.parse().map_err(|why| {
            let todo = "write it like registry.example/shop/web:1.4, in small letters; or name a Dockerfile, or an archive in the project";
            CliError::new(Code::BadInput, UNBUILT, format!("{name:?} is no image's name: {why}"), todo)
        })?;
        let plain = name.split('@').next().unwrap_or(name);
        let tag = reference.tag().map(str::to_owned);
        let local = Engine::all().find_map(|engine| Some((engine.inspect(name)?, engine)));
        let of_engine = |warnings| {
            let missing = || {
                CliError::new(
                    Code::NotFound,
                    UNBUILT,
                    format!("the local engine has no image {name}"),
                    "build it, or let it be pulled",
                )
            };
            let (found, engine) = local.as_ref().ok_or_else(missing)?;
            let builds = self.export(*engine, name, &found.id, wanted)?;
            Ok(Fetched {
                name: pinned(plain, &builds),
                tag: tag.clone(),
                origin: "the local engine",
                builds,
                warnings,
            })
        };
        if is_local || local.as_ref().is_some_and(|(found, _)| !found.has_been_in_registry) {
            return of_engine(Vec::new());
        }
        let has_host = name.starts_with(reference.registry());
        match registry::pull((name, &reference), wanted, &self.cache, self.screen) {
            Ok((digest, builds)) => Ok(Fetched {
                name: format!("{plain}@{digest}"),
                tag,
                origin: "its registry",
                builds,
                warnings: Vec::new(),
            }),
            Err(Failure { error, is_absent }) if local.is_some() && (is_absent || !has_host) => {
                of_engine(vec![format!("{name} is that of the local engine, since {}", error.why)])
            }
            Err(failure) => Err(failure.error),
        }
    }

    /// `build` makes the local engine's image `tag` for a platform.
    pub(super) fn built(
        &self,
        (engine, tag): (Option<Engine>, &str),
        wanted: &Wanted,
        build: impl Fn(&str) -> Result<(), CliError>,
    ) -> Result<Fetched, CliError> {
        let mut builds = Vec::new();
        let own = BTreeSet::from([platforms::own()]);
        for platform in if wanted.known.is_empty() { &own } else { &wanted.known } {
            build(platform)?;
            let found = Engine::all()
                .filter(|one| engine.is_none_or(|own| own == *one))
                .find_map(|one| Some((one.inspect(tag)?, one)));
            let (found, engine) = found.ok_or_else(|| {
                CliError::new(
                    Code::NotFound,
                    UNBUILT,
                    format!("the build has left no image {tag} in the local engine"),
                    "let it load its result, as with --load",
                )
            })?;
            builds.extend(self.export(
                engine,
                tag,
                &found.id,
                &Wanted { known: [platform.clone()].into(), has_unknown: false },
            )?);
        }
        let baked = builds.first().and_then(|(_, config)| self.cache.find_env_file(config));
        let warnings = baked.map(|path| {
            format!("its image holds /{path}, which every member can read: name that in .dockerignore")
        });
        Ok(Fetched {
            name: pinned(tag, &builds),
            tag: None,
            origin: "a build here",
            builds,
            warnings: warnings.into_iter().collect(),
        })
    }

    pub(super) fn of_dockerfile(
        &self,
        (project, file): (&Path, &str),
        name: &str,
        wanted: &Wanted,
    ) -> Result<Fetched, CliError> {
        if !project.join(file).is_file() {
            return Err(CliError::new(
                Code::NotFound,
                UNBUILT,
                format!("the project has no {file}"),
                "correct `image`",
            ));
        }
        let engine = Engine::for_building();
        let tag = format!("localhost/swell/{}", name.replace(['.', '_'], "-").trim_matches('-'));
        self.built((Some(engine), &tag), wanted, |platform| {
            let mut command = Tools::command(engine.program(), project);
            command
                .args(["build", &format!("--platform=linux/{platform}"), "--tag", &tag, "--file", file])
                .args(engine.build_options())
                .arg(".");
            self.tools.run(
                &format!("building the image for {platform}"),
                &mut command,
                &build_advice(platform),
            )
        })
    }

    pub(super) fn of_archive(&self, archive: &Path, wanted: &Wanted) -> Result<Fetched, CliError> {
        let name = archive.file_name().unwrap_or_default().to_string_lossy();
        let builds = self.unpack(archive, &name, wanted)?;
        Ok(Fetched {
            name: pinned(&name, &builds),
            tag: None,
            origin: "its archive",
            builds,
            warnings: Vec::new(),
        })
    }

    fn export(
        &self,
        engine: Engine,
        name: &str,
        id: &str,
        wanted: &Wanted,
    ) -> Result<Vec<(String, ImageConfig)>, CliError> {
        if let Some(config) = self.cache.whole_image(id) {
            let chosen = wanted
                .choose(name, &[&config.platform()])?
                .into_iter()
                .map(|(own, _)| (own, config.clone()))
                .collect();
            return Ok(chosen);
        }
        let (folder, _in_use) = self.scratch_folder()?;
        let mut command = Tools::command(engine.program(), Path::new("."));
        let written = folder.path().join("image.tar");
        self.tools.run(
            "reading the image",
            command.args(["save", "--output"]).arg(&written).arg(name),
            "check the engine, and the free space",
        )?;
        self.unpack(&written, name, wanted)
    }

    fn unpack(
        &self,
        archive: &Path,
        name: &str,
        wanted: &Wanted,
    ) -> Result<Vec<(String, ImageConfig)>, CliError> {
        let unusable = |error: std::io::Error| {
            Problem::bad_input(
                UNBUILT,
                format!("{name} is no usable image: {error}"),
                "write it with `docker save`, and do not compress the file",
            )
        };
        let _spinner = groundswell_terminal::progress::spinner("reading the image", self.screen);
        let mut all = Image::all_in_archive(archive).map_err(unusable)?;
        all.retain(|one| one.config.os == "linux");
        let offered: Vec<String> = all.iter().map(|one| one.config.platform()).collect();
        let mut builds = Vec::new();
        for (own, theirs) in wanted.choose(name, &offered.iter().map(String::as_str).collect::<Vec<_>>())? {
            let [one] = &all.iter().filter(|one| one.config.platform() == theirs).collect::<Vec<_>>()[..]
            else {
                return Err(unusable(std::io::Error::other("it holds several images")).into());
            };
            for (layer, digits) in
                one.layers.iter().zip(&one.config.layers).filter(|(_, digits)| !self.cache.has(digits))
            {
                self.cache.add_layer(digits, layer.read().map_err(unusable)?, name)?;
            }
            self.cache.add_config(&one.config)?;
            builds.push((own, one.config.clone()));
        }
        Ok(builds)
    }
}

pub(super) fn build_advice(platform: &str) -> String {
    match platform == platforms::own() {
        true => "correct the Dockerfile, or start the engine".to_owned(),
        false => format!(
            "correct the Dockerfile; to run its steps for {platform}, this machine needs QEMU's binfmt support"
        ),
    }
}
