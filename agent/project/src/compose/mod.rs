//! A Compose project, and the component that each of its services becomes.
//!
//! [`Compose::open`] lets Compose resolve the files. For each service, [`Compose::fetch`] then gets its image and
//! [`Compose::translate`] writes its definition. What cannot be honoured is collected on the way, and [`Compose::check`]
//! reports all of it at once.
//!
//! | module | job |
//! |---|---|
//! | `tool` | runs Compose itself |
//! | `source_files` | what the files say before Compose resolves them, and on which line |
//! | `keys` | reads a table so that no key is lost |
//! | `translation` | writes a service's definition, with the next ones |
//! | `extension`, `hosts`, `clients` | the `x-swell` block, the port of its host, and its `from` |
//! | `options` | options of `docker run`, limits and GPUs |
//! | `networks` | networks, ports and dependencies |
//! | `mounts` | volumes, mounted files and secrets |
//! | `bound_volumes` | volumes that are bind mounts by another name |
//! | `backups` | keeps what a service writes in some snapshot |
//! | `lifecycle` | restarts, health checks, and whether a service completes |
//! | `traefik` | what Traefik's labels imply |
//! | `pulling` | where its image comes from |
//! | `passwords` | which values look like passwords |
//! | `sealing` | which values are kept out of the definition |
//! | [`placement`] | which machines a service names |

mod backups;
mod bound_volumes;
mod build_arguments;
mod clients;
mod extension;
mod hosts;
mod keys;
mod lifecycle;
mod mounts;
mod networks;
mod options;
mod passwords;
pub mod placement;
mod pulling;
mod sealing;
mod source_files;
#[cfg(test)]
mod specification_tests;
#[cfg(test)]
mod tests;
mod tool;
mod traefik;
mod translation;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use groundswell_api::takeover::MARK;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Source, Volume};
use groundswell_release::image::Defaults;
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;
use serde_json::Value;

pub use self::build_arguments::differing_build_argument;
use self::keys::{EXTENSION, Findings, Keys, Remark, Remarks};
pub use self::passwords::is_password;
use self::placement::Placement;
pub use self::sealing::Sealed;
use self::source_files::SourceFiles;
use self::tool::Tool;
use super::UNBUILT;
use super::image::{CachedImage, Images, PullPolicy, WantedPlatforms, build_advice};

/// The names of a Compose file, in the order in which Compose looks for them.
const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// A Compose project whose variables, overrides and profiles are resolved.
pub struct Compose {
    pub name: String,
    pub folder: PathBuf,
    /// The services that are to run, each after those that it depends on.
    pub services: Vec<Service>,
    /// The project as `docker compose config` prints it.
    model: Value,
    source_files: SourceFiles,
    tool: Tool,
    findings: Findings,
    /// The warnings that Compose itself has printed.
    warnings: Vec<String>,
}

/// A service of the project, and the components that it becomes.
pub struct Service {
    pub name: String,
    pub component: ComponentName,
    /// The settings that hold its sealed values.
    pub values: ComponentName,
    pub placement: Placement,
}

/// What a definition depends on in the fleet. Services go by their names in the file.
pub struct Fleet<'a> {
    /// Returns how many machines a service is for.
    pub machines: &'a dyn Fn(&str) -> usize,
    /// Whether the first service is on every machine of the second.
    pub runs_beside: &'a dyn Fn(&str, &str) -> bool,
    /// The component in whose state each volume lies. A new volume goes to the first that mounts it.
    pub owners: RefCell<BTreeMap<String, ComponentName>>,
}

/// A service's definition, and what must be released with it.
pub struct Translated {
    pub definition: String,
    /// The sealed values, by the name of their secret.
    pub values: BTreeMap<String, Sealed>,
    /// The services with whose updates it restarts.
    pub follows: Vec<String>,
    volumes: Vec<Volume>,
    /// The project's files and folders that travel with the release.
    mounted: Vec<PathBuf>,
}

/// The first line of a definition, by which the next deployment knows the project's components.
#[derive(Debug, PartialEq, Eq)]
pub struct Mark {
    pub project: String,
    pub service: String,
    /// The keys of the labels that the file has added to its audience.
    pub placed_by: Vec<String>,
}

impl Translated {
    pub fn has_named_volume(&self) -> bool {
        self.volumes.iter().any(|volume| {
            matches!(volume.source, Source::Own(_)) && volume.source != Volume::unnamed(&volume.target).source
        })
    }
}

impl Mark {
    /// Reads the mark of a definition. Returns `None` if it was not made from a Compose file.
    pub fn parse(definition: &str) -> Option<Self> {
        let mut words = definition.lines().next()?.strip_prefix(MARK)?.split_whitespace().map(str::to_owned);
        Some(Self { project: words.next()?, service: words.next()?, placed_by: words.collect() })
    }

    fn line(&self) -> String {
        let line = format!("{MARK} {} {} {}", self.project, self.service, self.placed_by.join(" "));
        format!("{}\n", line.trim_end())
    }
}

/// Returns the Compose file in `folder`, if it has one.
pub fn file_in(folder: &Path) -> Option<PathBuf> {
    FILE_NAMES.iter().map(|name| folder.join(name)).find(|file| file.is_file())
}

/// Returns the files that Compose reads if none is named.
fn usual_files(folder: &Path) -> Vec<PathBuf> {
    if let Some(named) = std::env::var_os("COMPOSE_FILE").filter(|named| !named.is_empty()) {
        return std::env::split_paths(&named).map(|file| folder.join(file)).collect();
    }
    let mut overrides = FILE_NAMES.iter().map(|name| folder.join(name.replace(".y", ".override.y")));
    let mut files = Vec::from_iter(file_in(folder));
    files.extend(overrides.find(|file| file.is_file()));
    files
}

impl Compose {
    /// Reads the project in `folder`. `file` and `name` replace Compose's own choices.
    pub fn open(folder: &Path, file: Option<&Path>, name: Option<&str>) -> Result<Self, Problem> {
        let canonical = |path: &Path| path.canonicalize().map_err(|error| Problem::reading(path, &error));
        let folder = canonical(folder)?;
        let file = file.map(canonical).transpose()?;
        let files = file.clone().map_or_else(|| usual_files(&folder), |file| vec![file]);
        let tool = Tool::find(&folder, file.as_deref(), name)?;
        let (model, warnings) = tool.resolve()?;
        Self::from_model(model, files, tool, warnings)
    }

    fn from_model(
        model: Value,
        files: Vec<PathBuf>,
        tool: Tool,
        warnings: Vec<String>,
    ) -> Result<Self, Problem> {
        let mut project = Self {
            name: model["name"].as_str().unwrap_or_default().to_owned(),
            folder: source_files::normalise(
                files.first().and_then(|file| file.parent()).unwrap_or(Path::new(".")),
            ),
            services: Vec::new(),
            source_files: SourceFiles::read(files),
            findings: Findings::default(),
            model,
            tool,
            warnings,
        };
        bound_volumes::rewrite(&mut project.model, &project.folder);
        project.check_top_level();
        for name in project.names_in_dependency_order() {
            let service = project.read_service(name);
            project.services.extend(service);
        }
        if project.services.is_empty() {
            project.check()?;
            let todo = "if its services have profiles, choose some with $COMPOSE_PROFILES";
            return Err(Problem::bad_input(UNBUILT, "the Compose project has no service to run", todo));
        }
        Ok(project)
    }

    /// Refuses the keys at the top of the file that nothing reads.
    fn check_top_level(&self) {
        let mut keys = Keys::new(&self.model, &[], &self.findings);
        keys.skip(&["name", "version", "services", "networks", "volumes", "secrets", "configs"]);
        keys.note_unused(&[EXTENSION], "only a service's own is read; give an anchor another name");
    }

    fn service_models(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.model["services"].as_object().into_iter().flatten()
    }

    fn names_in_dependency_order(&self) -> Vec<String> {
        let mut pending: Vec<_> = self.service_models().collect();
        let mut order = Vec::new();
        while !pending.is_empty() {
            let must_wait =
                |model: &Value| pending.iter().any(|(other, _)| model["depends_on"].get(other).is_some());
            // Some service is always free, since Compose has refused cycles.
            let next = pending.iter().position(|(_, model)| !must_wait(model)).unwrap_or_default();
            let (name, _) = pending.remove(next);
            order.push(name.clone());
        }
        order
    }

    /// Returns `None` for a service that is not to run.
    fn read_service(&self, name: String) -> Option<Service> {
        let model = &self.model["services"][&name];
        if model["deploy"]["replicas"] == 0 || model["scale"] == 0 {
            self.remarks_on(&name).note("", "it has no replicas, so it is not released");
            return None;
        }

        let full_name = format!("{}-{name}", self.name);
        let component = self.unused_component_name(&full_name);
        let values = self.unused_component_name(&format!("{full_name}-values"));
        let (Some(component), Some(values)) = (component, values) else {
            let why = format!(
                "its component would be {full_name}, which has more than 57 letters or clashes with another service's; rename it, or the project"
            );
            self.remarks_on(&name).refuse("", why);
            return None;
        };

        // Mistakes in the placement are reported when the service is translated.
        let placement =
            Placement::take(&mut Keys::new(&model["deploy"], &[], &Findings::default())).with_counts(model);
        Some(Service { name, component, values, placement })
    }

    /// Returns `name` as a component's, unless it is invalid or another service has it.
    fn unused_component_name(&self, name: &str) -> Option<ComponentName> {
        let name = ComponentName::new(&name.to_lowercase()).ok()?;
        let is_taken = self.services.iter().any(|other| other.component == name || other.values == name);
        if is_taken { None } else { Some(name) }
    }

    /// Matches the services with the components that are deployed already.
    ///
    /// A service keeps the component that it has. A new one takes over that of a service that is gone, if it mounts a
    /// volume of that one: it has been renamed, and the two must never write to the data at once.
    ///
    /// `deployed` has the components by the name of their service, and `owners` by the names of their volumes.
    pub fn keep_components(
        &mut self,
        deployed: &BTreeMap<String, ComponentName>,
        owners: &BTreeMap<String, ComponentName>,
    ) {
        let mut orphans = self.orphans(deployed);
        let mut taken = Vec::new();
        let mut services = std::mem::take(&mut self.services);
        for service in &mut services {
            let remarks = self.remarks_on(&service.name);
            let mut kept = deployed.get(&service.name);
            if kept.is_none()
                && let Some(orphan) = self.predecessor(&service.name, &orphans, owners)
            {
                let why = format!(
                    "it has the volume of a service that is gone, so it takes its place, as the component {orphan}"
                );
                remarks.note("", why);
                kept = Some(orphan);
            }

            if let Some(component) = kept {
                orphans.retain(|orphan| *orphan != component);
                service.component = component.clone();
                if let Ok(values) = ComponentName::new(&format!("{component}-values")) {
                    service.values = values;
                }
            }

            if taken.contains(&service.component) {
                let why = format!(
                    "another service has the component {} too, since it was renamed; choose a new name",
                    service.component
                );
                remarks.refuse("", why);
            }
            taken.push(service.component.clone());
        }
        self.services = services;
    }

    /// Returns the deployed components whose services are no longer in the files.
    fn orphans<'a>(&self, deployed: &'a BTreeMap<String, ComponentName>) -> Vec<&'a ComponentName> {
        let mut orphans: Vec<_> = deployed.values().collect();
        for (service, component) in deployed {
            if self.source_files.has_service(service) || self.model["services"].get(service).is_some() {
                orphans.retain(|orphan| *orphan != component);
            }
        }
        orphans
    }

    /// Finds the orphan that owns a volume which `service` writes to.
    fn predecessor<'a>(
        &self,
        service: &str,
        orphans: &[&ComponentName],
        owners: &'a BTreeMap<String, ComponentName>,
    ) -> Option<&'a ComponentName> {
        for mount in self.model["services"][service]["volumes"].as_array()? {
            if mount["read_only"] == true {
                continue;
            }
            let Some(volume) = self.volume_of(mount) else { continue };
            if let Some(owner) = owners.get(&volume)
                && orphans.contains(&owner)
            {
                return Some(owner);
            }
        }
        None
    }

    /// Returns a table without keys, through which to refuse a service or warn of it.
    fn remarks_on(&self, service: &str) -> Keys<'_> {
        Keys::new(&Value::Null, &["services", service], &self.findings)
    }

    fn keys_of<'a>(&self, service: &str, findings: &'a Findings) -> Keys<'a> {
        Keys::new(&self.model["services"][service], &["services", service], findings)
    }

    fn mark_of(&self, service: &Service) -> Mark {
        Mark {
            project: self.name.clone(),
            service: service.name.clone(),
            placed_by: service.placement.labels.keys().cloned().collect(),
        }
    }

    /// Returns whether another service depends on this one.
    fn is_needed(&self, service: &str) -> bool {
        self.service_models().any(|(_, other)| other["depends_on"].get(service).is_some())
    }

    /// Returns whether the service is a job, such as a migration: another one starts only after it has run to its end.
    fn is_job(&self, service: &str) -> bool {
        self.service_models()
            .any(|(_, other)| other["depends_on"][service]["condition"] == "service_completed_successfully")
    }

    fn networks_of(&self, service: &str) -> Vec<String> {
        let networks = self.model["services"][service]["networks"].as_object().into_iter().flatten();
        networks
            .map(|(name, _)| self.model["networks"][name]["name"].as_str().unwrap_or(name).to_owned())
            .collect()
    }

    /// Returns the aliases that other services give this one in their `links`.
    fn link_names_of(&self, service: &str) -> Vec<String> {
        let links = self.service_models().flat_map(|(_, other)| other["links"].as_array()).flatten();
        links
            .filter_map(|link| Some(link.as_str()?.strip_prefix(service)?.strip_prefix(':')?.to_owned()))
            .collect()
    }

    /// Translates a service without its image, to find what can be refused before anything is pulled or built.
    pub fn translate_roughly(&self, service: &Service, fleet: &Fleet<'_>) -> Translated {
        let findings = Findings::default();
        let rough =
            translation::translate(self, service, "image@sha256:", &Defaults::default(), fleet, &findings);
        self.findings.refusals.borrow_mut().extend(findings.refusals.take());
        rough
    }

    /// Writes a service's definition. It can be used only if [`Self::check`] passes afterwards.
    pub fn translate(&self, service: &Service, image: &CachedImage, fleet: &Fleet<'_>) -> Translated {
        translation::translate(self, service, &image.name, &image.config().defaults, fleet, &self.findings)
    }

    /// Formats remarks like `compose.yaml:6: web.logging: ...`, sorted by file and line.
    fn lines(&self, remarks: &Remarks) -> Vec<String> {
        let mut lines = Vec::new();
        for Remark { path, why } in remarks.borrow().iter() {
            let place =
                self.source_files.place_of(path).map(|(file, line)| (file.trim_prefix(&self.folder), line));
            let prefix = match place {
                Some((file, line)) => format!("{}:{line}: ", file.display()),
                None => String::new(),
            };
            lines.push((place, literal(&format!("{prefix}{}: {why}", dotted_key(path)))));
        }
        lines.sort();
        lines.into_iter().map(|(_, line)| line).collect()
    }

    /// Fails if something cannot be honoured. Returns the warnings so far.
    pub fn check(&self) -> Result<Vec<String>, Problem> {
        let refusals = self.lines(&self.findings.refusals);
        if refusals.is_empty() {
            return Ok([self.warnings.clone(), self.lines(&self.findings.notes)].concat());
        }
        let why = format!("not all of the Compose file can be honoured:\n  {}", refusals.join("\n  "));
        Err(Problem::bad_input(
            UNBUILT,
            why,
            "change that, or keep a file for the fleet and name it with --definition",
        ))
    }

    /// Returns the service's `image`, or the name that Compose gives to what it builds.
    pub fn image_name(&self, service: &Service) -> String {
        self.model["services"][&service.name]["image"]
            .as_str()
            .map_or_else(|| format!("{}-{}", self.name, service.name.to_lowercase()), str::to_owned)
    }

    /// Returns whether the service's image is built here, and not pulled.
    pub fn is_built(&self, service: &Service) -> bool {
        let model = &self.model["services"][&service.name];
        model["build"].is_object() && (model["image"].is_null() || model["pull_policy"] != "always")
    }

    pub fn pull_policy(&self, service: &Service) -> PullPolicy {
        // A mistake in it is reported when the service is translated.
        let findings = Findings::default();
        let mut keys = self.keys_of(&service.name, &findings);
        pulling::take_policy(&mut keys)
    }

    /// Returns the services with these names in the order of their dependencies, or all if none is named.
    pub fn choose_services(&self, names: &[String]) -> Result<Vec<&Service>, Problem> {
        let known: Vec<&str> = self.services.iter().map(|service| service.name.as_str()).collect();
        if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
            let why = format!("the project runs no service {name}; it has {}", known.join(", "));
            let todo = "correct --service, or turn its profile on with $COMPOSE_PROFILES";
            return Err(Problem::not_found(UNBUILT, why, todo));
        }
        Ok(self.services.iter().filter(|service| names.is_empty() || names.contains(&service.name)).collect())
    }

    /// Pulls or builds a service's image.
    pub fn fetch(
        &self,
        service: &Service,
        mut wanted: WantedPlatforms,
        images: &Images<'_>,
    ) -> Result<CachedImage, Problem> {
        let model = &self.model["services"][&service.name];
        let name = self.image_name(service);
        if let Some(platform) = model["platform"].as_str() {
            self.check_platform(service, platform, &wanted)?;
            wanted.has_unknown = false;
        }
        if !self.is_built(service) {
            return images.fetch_by(self.pull_policy(service), &name, &wanted);
        }

        if let Some(context) = model["build"]["context"].as_str() {
            crate::contents::check_image_context(&self.folder.join(context))?;
        }
        images.build(None, &name, &wanted, |platform| {
            let mut command = self.tool.command();
            command
                .args(["build", "--", &service.name])
                .env("DOCKER_DEFAULT_PLATFORM", format!("linux/{platform}"));
            images.tools.run(
                &format!("building {} for {platform}", service.name),
                &mut command,
                &build_advice(platform),
            )
        })
    }

    /// Fails if one of the service's machines cannot run the `platform` that it names.
    fn check_platform(
        &self,
        service: &Service,
        platform: &str,
        wanted: &WantedPlatforms,
    ) -> Result<(), Problem> {
        let platform = platforms::parse(platform).ok();
        for machine in &wanted.known {
            let can_run = platform
                .as_deref()
                .is_some_and(|platform| platforms::runnable_on(machine).contains(&platform));
            if !can_run {
                self.remarks_on(&service.name)
                    .refuse("platform", format!("it is for a machine that is {machine}"));
                self.check()?;
            }
        }
        Ok(())
    }
}

/// Formats the path of a key like `web.volumes`, without the numbers of items and the targets of mounts.
fn dotted_key(path: &[String]) -> String {
    let keys: Vec<&str> = path
        .iter()
        .map(String::as_str)
        .filter(|key| key.parse::<usize>().is_err() && !key.starts_with('/'))
        .collect();
    keys.join(".").trim_start_matches("services.").to_owned()
}
