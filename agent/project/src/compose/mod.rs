//! A Compose project, and the component that each of its services becomes.
//!
//! | module | job |
//! |---|---|
//! | `tool`, `written` | what Compose makes of the files; what they say themselves |
//! | `keys` | reads a table so that no key is lost |
//! | `translation`, `options`, `networks`, `mounts` | a service's definition |
//! | `sealing`, `placement` | which values are sealed; which machines it names |

mod keys;
mod mounts;
mod networks;
mod options;
pub mod placement;
mod sealing;
#[cfg(test)]
mod tests;
mod tool;
mod translation;
mod written;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Source, Volume};
use groundswell_release::image::Defaults;
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::literal;
use serde_json::Value;

use self::keys::{Findings, Keys, Remarks};
use self::placement::Placement;
pub use self::sealing::Sealed;
use self::tool::Tool;
use self::written::Written;
use super::UNBUILT;
use super::image::{Fetched, Images, Wanted, build_advice};

/// In the order in which Compose looks for them.
const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const MARK: &str = "# compose:";

pub struct Compose {
    pub name: String,
    pub folder: PathBuf,
    /// Each after those that it depends on.
    pub services: Vec<Service>,
    /// As `docker compose config` prints it.
    model: Value,
    written: Written,
    tool: Tool,
    findings: Findings,
    warnings: Vec<String>,
}

pub struct Service {
    pub name: String,
    pub component: ComponentName,
    /// The settings that hold its sealed values.
    pub values: ComponentName,
    pub placement: Placement,
}

/// What a definition depends on in the fleet. Services go by their names in the file.
pub struct Fleet<'a> {
    /// How many a service is for.
    pub machines: &'a dyn Fn(&str) -> usize,
    /// Whether the first service is on every machine of the second.
    pub runs_beside: &'a dyn Fn(&str, &str) -> bool,
    /// By the name of a volume: in whose state it lies. A new one goes to the first that mounts it.
    pub owners: RefCell<BTreeMap<String, ComponentName>>,
}

pub struct Translated {
    pub definition: String,
    /// By the name of the secret.
    pub values: BTreeMap<String, Sealed>,
    /// The services with whose updates it restarts.
    pub follows: Vec<String>,
    volumes: Vec<Volume>,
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
        self.volumes.iter().any(|one| {
            matches!(one.source, Source::Own(_)) && one.source != Volume::unnamed(&one.target).source
        })
    }
}

impl Mark {
    pub fn of(definition: &str) -> Option<Self> {
        let mut words = definition.lines().next()?.strip_prefix(MARK)?.split_whitespace().map(str::to_owned);
        Some(Self { project: words.next()?, service: words.next()?, placed_by: words.collect() })
    }

    fn line(&self) -> String {
        format!("{MARK} {} {} {}", self.project, self.service, self.placed_by.join(" ")).trim_end().to_owned()
            + "\n"
    }
}

pub fn file_in(folder: &Path) -> Option<PathBuf> {
    FILE_NAMES.iter().map(|name| folder.join(name)).find(|file| file.is_file())
}

/// Those that Compose reads if none is named.
fn usual_files(folder: &Path) -> Vec<PathBuf> {
    if let Some(named) = std::env::var_os("COMPOSE_FILE").filter(|named| !named.is_empty()) {
        return std::env::split_paths(&named).map(|file| folder.join(file)).collect();
    }
    let overrides = FILE_NAMES.iter().map(|name| folder.join(name.replace(".y", ".override.y")));
    file_in(folder).into_iter().chain(overrides.filter(|file| file.is_file()).take(1)).collect()
}

impl Compose {
    pub fn open(folder: &Path, file: Option<&Path>, name: Option<&str>) -> Result<Self, CliError> {
        let whole = |path: &Path| path.canonicalize().map_err(|error| Problem::reading(path, &error));
        let folder = whole(folder)?;
        let file = file.map(whole).transpose()?;
        let files = file.clone().map_or_else(|| usual_files(&folder), |file| vec![file]);
        let tool = Tool::find(&folder, file.as_deref(), name)?;
        let (model, warnings) = tool.resolve()?;
        Self::of(model, files, tool, warnings)
    }

    fn of(model: Value, files: Vec<PathBuf>, tool: Tool, warnings: Vec<String>) -> Result<Self, CliError> {
        let mut project = Self {
            name: model["name"].as_str().unwrap_or_default().to_owned(),
            folder: written::plain(files.first().and_then(|file| file.parent()).unwrap_or(Path::new("."))),
            services: Vec::new(),
            written: Written::read(files),
            findings: Findings::default(),
            model,
            tool,
            warnings,
        };
        Keys::new(&project.model, &[], &project.findings)
            .skip(&["name", "version", "services", "networks", "volumes", "secrets", "configs"]);
        for name in project.in_order() {
            let service = project.service(name, &project.findings);
            project.services.extend(service);
        }
        if project.services.is_empty() {
            project.check()?;
            let todo = "if its services have profiles, choose some with $COMPOSE_PROFILES";
            return Err(CliError::new(
                Code::BadInput,
                UNBUILT,
                "the Compose project has no service to run",
                todo,
            ));
        }
        Ok(project)
    }

    fn all(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.model["services"].as_object().into_iter().flatten()
    }

    /// Compose has refused cycles.
    fn in_order(&self) -> Vec<String> {
        let mut left: Vec<_> = self.all().collect();
        let mut order: Vec<String> = Vec::new();
        while !left.is_empty() {
            let is_free = |(_, own): &(&String, &Value)| {
                left.iter().all(|(other, _)| own["depends_on"].get(other).is_none())
            };
            let next = left.iter().position(is_free).unwrap_or_default();
            order.push(left.remove(next).0.clone());
        }
        order
    }

    /// `None` for one that is not to run.
    fn service(&self, name: String, findings: &Findings) -> Option<Service> {
        let own = &self.model["services"][&name];
        let about = Keys::new(&Value::Null, &["services", &name], findings);
        if own["deploy"]["replicas"] == 0 || own["scale"] == 0 {
            about.note("", "it has no replicas, so it is not released");
            return None;
        }
        let named =
            |ending: &str| ComponentName::new(&format!("{}-{name}{ending}", self.name).to_lowercase()).ok();
        let is_taken = |new: &ComponentName| {
            self.services.iter().any(|other| [&other.component, &other.values].contains(&new))
        };
        let names = named("")
            .zip(named("-values"))
            .filter(|(component, values)| !is_taken(component) && !is_taken(values));
        let Some((component, values)) = names else {
            about.refuse("", format!("its component would be {}-{name}, which has more than 57 letters or clashes with another service's; rename it, or the project", self.name));
            return None;
        };
        // What is wrong with it is found when it is translated.
        let placement = Placement::take(&mut Keys::new(&own["deploy"], &[], &Findings::default()));
        Some(Service { name, component, values, placement })
    }

    /// A service keeps the component that it has. A new one takes over that of a service that is gone, if it mounts a
    /// volume of that one: it has been renamed, and the two must never write to the data at once.
    pub fn keep_components(
        &mut self,
        had: &BTreeMap<String, ComponentName>,
        owners: &BTreeMap<String, ComponentName>,
    ) {
        let is_there =
            |name: &str| self.written.has_service(name) || self.model["services"].get(name).is_some();
        let mut left: Vec<&ComponentName> =
            had.values().filter(|one| had.iter().all(|(name, own)| own != *one || !is_there(name))).collect();
        let mut taken = Vec::new();
        for service in &mut self.services {
            let mounts = self.model["services"][&service.name]["volumes"].as_array().into_iter().flatten();
            let mut owning = mounts.filter(|one| one["read_only"] != true).filter_map(|one| {
                let source = one["source"].as_str()?;
                owners.get(
                    &Path::new(source)
                        .strip_prefix(&self.folder)
                        .map_or(source.to_owned(), |inner| mounts::state_name(mounts::FILES, inner)),
                )
            });
            let about = Keys::new(&Value::Null, &["services", &service.name], &self.findings);
            let inherited = || {
                owning.find(|owner| left.contains(owner)).inspect(|owner| about.note("", format!("it has the volume of a service that is gone, so it takes its place, as the component {owner}")))
            };
            if let Some(component) = had.get(&service.name).or_else(inherited) {
                left.retain(|other| *other != component);
                service.values =
                    ComponentName::new(&format!("{component}-values")).unwrap_or(service.values.clone());
                service.component = component.clone();
            }
            if taken.contains(&service.component) {
                about.refuse(
                    "",
                    format!(
                        "another service has the component {} too, since it was renamed; choose a new name",
                        service.component
                    ),
                );
            }
            taken.push(service.component.clone());
        }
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

    fn is_needed(&self, service: &str) -> bool {
        self.all().any(|(_, other)| other["depends_on"].get(service).is_some())
    }

    /// Whether another waits until it has completed.
    fn is_awaited(&self, service: &str) -> bool {
        self.all()
            .any(|(_, other)| other["depends_on"][service]["condition"] == "service_completed_successfully")
    }

    fn networks_of(&self, service: &str) -> Vec<String> {
        let own = self.model["services"][service]["networks"].as_object().into_iter().flatten();
        own.map(|(name, _)| self.model["networks"][name]["name"].as_str().unwrap_or(name).to_owned())
            .collect()
    }

    /// What others call it in their `links`.
    fn link_names_of(&self, service: &str) -> Vec<String> {
        let links = self.all().flat_map(|(_, other)| other["links"].as_array()).flatten();
        links
            .filter_map(|link| Some(link.as_str()?.strip_prefix(service)?.strip_prefix(':')?.to_owned()))
            .collect()
    }

    /// Without its image, for what can be refused before anything is pulled or built.
    pub fn translate_roughly(&self, service: &Service, fleet: &Fleet<'_>) -> Translated {
        let findings = Findings::default();
        let rough =
            translation::translate(self, service, ("image@sha256:", &Defaults::default()), fleet, &findings);
        self.findings.refusals.borrow_mut().extend(findings.refusals.take());
        rough
    }

    pub fn translate(&self, service: &Service, image: &Fetched, fleet: &Fleet<'_>) -> Translated {
        translation::translate(self, service, (&image.name, &image.config().defaults), fleet, &self.findings)
    }

    /// Each with its file and line, in their order.
    fn lines(&self, remarks: &Remarks) -> Vec<String> {
        let line = |(path, why): &(Vec<String>, String)| {
            let keys: Vec<&str> = path
                .iter()
                .map(String::as_str)
                .filter(|key| key.parse::<usize>().is_err() && !key.starts_with('/'))
                .collect();
            let place = self
                .written
                .place_of(path)
                .map(|(file, line)| (file.strip_prefix(&self.folder).unwrap_or(file), line));
            let at = place.map(|(file, line)| format!("{}:{line}: ", file.display())).unwrap_or_default();
            (place, literal(&format!("{at}{}: {why}", keys.join(".").trim_start_matches("services."))))
        };
        let mut all: Vec<_> = remarks.borrow().iter().map(line).collect();
        all.sort();
        all.into_iter().map(|(_, line)| line).collect()
    }

    /// Fails if something cannot be honoured. Returns the warnings so far.
    pub fn check(&self) -> Result<Vec<String>, CliError> {
        let refusals = self.lines(&self.findings.refusals);
        if refusals.is_empty() {
            return Ok([self.warnings.clone(), self.lines(&self.findings.notes)].concat());
        }
        let why = format!("not all of the Compose file can be honoured:\n  {}", refusals.join("\n  "));
        Err(CliError::new(
            Code::BadInput,
            UNBUILT,
            why,
            "change that, or keep a file for the fleet and name it with --definition",
        ))
    }

    pub fn image_name(&self, service: &Service) -> String {
        self.model["services"][&service.name]["image"]
            .as_str()
            .map_or_else(|| format!("{}-{}", self.name, service.name.to_lowercase()), str::to_owned)
    }

    pub fn is_built(&self, service: &Service) -> bool {
        let own = &self.model["services"][&service.name];
        own["build"].is_object() && (own["image"].is_null() || own["pull_policy"] != "always")
    }

    pub fn fetch(
        &self,
        service: &Service,
        mut wanted: Wanted,
        images: &Images<'_>,
    ) -> Result<Fetched, CliError> {
        let own = &self.model["services"][&service.name];
        let name = self.image_name(service);
        if let Some(platform) = own["platform"].as_str() {
            let runs_it = |known: &String| {
                platforms::parse(platform)
                    .is_ok_and(|own| platforms::runnable_on(known).contains(&own.as_str()))
            };
            if let Some(other) = wanted.known.iter().find(|known| !runs_it(known)) {
                Keys::new(&Value::Null, &["services", &service.name], &self.findings)
                    .refuse("platform", format!("it is for a machine that is {other}"));
                self.check()?;
            }
            wanted.has_unknown = false;
        }
        if !self.is_built(service) {
            return images.named(&name, &wanted, own["pull_policy"] == "never");
        }
        images.built((None, &name), &wanted, |platform| {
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
}
