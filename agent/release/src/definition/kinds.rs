//! The kinds of component: what a release installs, and what it runs.
//!
//! All that follows from a kind without asking a machine is in this file. What a machine does about it is up to the
//! kind's driver, in the crate `components`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;

use super::ai_model::{self, Model};
use super::boot::{self, Boot};
use super::container::{Container, ImageSource};
use super::mistakes::{Mistake, is_name, is_outside, missing_file, mistakes_if};
use super::reload::ReloadBy;
use super::types::{Definition, OpenedBy, Resources, Sandbox};
use super::upgrade::Upgrade;

const FLAGS_NEED_CONFIG: &str = "`flags` needs kind = \"config\"";
const JUDGE_NEEDS_CONFIG: &str = "`judged_by` needs kind = \"config\"";

/// What a switch puts on the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Installs {
    /// The tree, as it was released.
    #[default]
    Files,
    /// `.deb` files in the tree.
    Packages(Vec<PathBuf>),
    /// Files that each machine fills in: overlays, values and secrets.
    Settings(Settings),
    /// A kernel or a system, which runs only after a reboot.
    Boot(Boot),
    /// Newer packages from the machine's own repositories.
    Upgrade(Upgrade),
    /// The agent's own program. Only a machine's `agent.toml` can say so.
    Agent,
    /// Nothing: the component is taken off the machine.
    Removal(Removed),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Removed {
    KeepState,
    /// Its folders and snapshots are deleted once the rollout is done.
    Purge,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The file of feature flags, if that has no usual name.
    pub flags: Option<PathBuf>,
    /// The service whose ports and metrics a plan means. Default: the first that reads the settings.
    pub judged_by: Option<ComponentName>,
}

/// What the agent keeps running.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Runs {
    #[default]
    Nothing,
    /// A program and its arguments.
    Program(Vec<String>),
    /// An existing systemd unit.
    Unit(String),
    /// A container. `own` is its `[container]` table. Without that it has the machine's network and users, and its
    /// other commands run on the machine.
    Container { image: ImageSource, arguments: Vec<String>, own: Option<Box<Container>> },
    /// A web server for this folder of the tree.
    Folder(PathBuf),
    /// `server` is a program and its arguments.
    Model { server: Vec<String>, model: Box<Model> },
}

/// What a machine must allow by name, in `allow` of its `agent.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Privilege<'a> {
    Unit(&'a str),
    Packages,
    Images,
    Boot,
    /// This and the following are for containers.
    Privileged,
    EngineSocket,
    HostNamespace(&'a str),
    Device(&'a str),
    Gpus,
}

/// Something that a release does, in words, and the signed kinds of which a policy must allow one for it.
pub(crate) type Effect = (&'static str, &'static [ComponentKind]);

/// The keys of `component.toml` that choose the kind.
pub(super) struct KindKeys {
    pub(super) kind: Option<ComponentKind>,
    pub(super) run: Vec<String>,
    pub(super) unit: Option<String>,
    pub(super) image: Option<ImageSource>,
    pub(super) container: Option<Container>,
    pub(super) serve: Option<PathBuf>,
    pub(super) removed: Option<Removed>,
    pub(super) model: Option<Model>,
    pub(super) packages: Vec<PathBuf>,
    pub(super) settings: Settings,
    pub(super) boot: Option<Boot>,
    pub(super) upgrade: Option<Upgrade>,
}

impl KindKeys {
    /// Returns the kind that is signed, what is installed and what is run. Keys that exclude each other are added to
    /// `mistakes`.
    pub(super) fn choose(self, mistakes: &mut Vec<Mistake>) -> (Option<ComponentKind>, Installs, Runs) {
        let Self {
            kind,
            run,
            unit,
            image,
            container,
            serve,
            removed,
            model,
            packages,
            settings,
            boot,
            upgrade,
        } = self;
        if let Some(upgrade) = upgrade {
            return (Some(ComponentKind::Kernel), Installs::Upgrade(upgrade), Runs::Nothing);
        }
        let implied = boot.as_ref().map(|_| ComponentKind::Kernel);
        let kind = kind.or(implied).or(model.as_ref().map(|_| ComponentKind::AiModel));

        let has_other_process = !run.is_empty() || unit.is_some() || image.is_some();
        let has_process = has_other_process || serve.is_some();
        let is_settings = kind == Some(ComponentKind::Config) && !has_process && packages.is_empty();
        mistakes.extend(mistakes_if(&[
            (
                unit.is_some() && (!run.is_empty() || image.is_some()),
                "unit",
                "`unit` takes the place of `run` and `image`",
            ),
            (
                serve.is_some() && has_other_process,
                "serve",
                "`serve` takes the place of `run`, `unit` and `image`",
            ),
            (
                removed.is_some() && (has_process || boot.is_some() || !packages.is_empty()),
                "removed",
                "a component that is removed installs and runs nothing",
            ),
            (container.is_some() && image.is_none(), "container", "[container] needs `image`"),
            (settings.flags.is_some() && !is_settings, "flags", FLAGS_NEED_CONFIG),
            (settings.judged_by.is_some() && !is_settings, "judged_by", JUDGE_NEEDS_CONFIG),
            (model.is_some() && (run.is_empty() || image.is_some()), "model", ai_model::NEEDS_SERVER),
            (boot.is_some() && !packages.is_empty(), "boot", boot::STANDS_ALONE),
        ]));

        let installs = match boot {
            Some(boot) => Installs::Boot(boot),
            None if !packages.is_empty() => Installs::Packages(packages),
            None if is_settings => Installs::Settings(settings),
            None => Installs::Files,
        };
        let installs = removed.map_or(installs, Installs::Removal);
        let runs = match (unit, image, model) {
            (Some(unit), ..) => Runs::Unit(unit),
            (None, Some(image), _) => Runs::Container { image, arguments: run, own: container.map(Box::new) },
            _ if run.is_empty() => serve.map_or(Runs::Nothing, Runs::Folder),
            (None, None, Some(model)) => Runs::Model { server: run, model: Box::new(model) },
            (None, None, None) => Runs::Program(run),
        };
        (kind, installs, runs)
    }
}

impl Installs {
    /// Whether a version takes effect only after a reboot.
    pub fn needs_reboot(&self) -> bool {
        matches!(self, Self::Boot(_))
    }

    /// Whether it goes to one place on the machine, outside its slot. Then versions cannot run side by side, and the
    /// program to run may come only with the installation.
    pub fn is_machine_wide(&self) -> bool {
        matches!(self, Self::Packages(_))
    }

    /// Whether the machine has one before the first release, to which it can go back.
    pub fn is_preinstalled(&self) -> bool {
        matches!(self, Self::Agent | Self::Upgrade(_))
    }

    pub(crate) fn runs_programs(&self) -> bool {
        match self {
            Self::Files | Self::Settings(_) | Self::Removal(_) | Self::Upgrade(_) => false,
            Self::Packages(_) | Self::Boot(_) | Self::Agent => true,
        }
    }

    /// What it does as root, whatever its `user`.
    pub(crate) fn as_root(&self) -> Option<&'static str> {
        match self {
            Self::Packages(_) => Some("its packages are installed as root"),
            Self::Boot(_) => Some("it replaces the kernel or system"),
            Self::Files | Self::Settings(_) | Self::Removal(_) | Self::Upgrade(_) | Self::Agent => None,
        }
    }

    /// How a version is tried, if not by starting its processes.
    pub fn describe_trial(&self) -> Option<&'static str> {
        match self {
            Self::Boot(Boot { entry: Some(_), .. }) => Some("systemd-boot tries it at a reboot"),
            Self::Boot(_) => Some("its hooks install it, and a reboot tries it"),
            _ => None,
        }
    }

    fn privilege(&self) -> Option<Privilege<'_>> {
        match self {
            Self::Packages(_) => Some(Privilege::Packages),
            Self::Boot(_) => Some(Privilege::Boot),
            Self::Files | Self::Settings(_) | Self::Removal(_) | Self::Upgrade(_) | Self::Agent => None,
        }
    }

    fn effect(&self) -> Option<Effect> {
        use ComponentKind::{Application, Config, Kernel, SecurityPatch, Service};
        match self {
            Self::Packages(_) => Some((
                "installs packages, as a service or an application does",
                &[Service, Application, SecurityPatch],
            )),
            Self::Settings(_) => Some(("brings settings, as a config does", &[Config])),
            Self::Boot(_) => Some(("changes what boots, as a kernel does", &[Kernel])),
            Self::Upgrade(_) => Some(("upgrades the system, as a kernel does", &[Kernel])),
            Self::Files | Self::Removal(_) | Self::Agent => None,
        }
    }

    pub(super) fn commands(&self) -> Vec<(String, &[String])> {
        if let Self::Boot(boot) = self { boot.commands() } else { Vec::new() }
    }

    pub(super) fn contradictions(&self, definition: &Definition) -> Vec<Mistake> {
        match self {
            // A machine's `run` can bring this about.
            Self::Settings(Settings { flags, judged_by }) if definition.has_process() => mistakes_if(&[
                (flags.is_some(), "flags", FLAGS_NEED_CONFIG),
                (judged_by.is_some(), "judged_by", JUDGE_NEEDS_CONFIG),
            ]),
            Self::Boot(_) => boot::contradictions(definition),
            _ => Vec::new(),
        }
    }

    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        match self {
            Self::Packages(files) => mistakes_if(&[(
                files.iter().any(|file| is_outside(file)),
                "packages",
                "a package must be inside the tree",
            )]),
            Self::Settings(Settings { flags, .. }) => mistakes_if(&[(
                flags.as_deref().is_some_and(is_outside),
                "flags",
                "the file must be inside the tree",
            )]),
            Self::Boot(boot) => boot.bad_values(),
            _ => Vec::new(),
        }
    }

    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        match self {
            Self::Packages(files) => {
                files.iter().filter_map(|file| missing_file("packages", tree, file)).collect()
            }
            Self::Boot(boot) => boot.missing_files(tree),
            _ => Vec::new(),
        }
    }
}

impl Runs {
    /// The program that starts on the machine itself, and its arguments.
    pub fn command(&self) -> Option<&[String]> {
        match self {
            Self::Program(command) | Self::Model { server: command, .. } => Some(command),
            Self::Nothing | Self::Unit(_) | Self::Container { .. } | Self::Folder(_) => None,
        }
    }

    pub(super) fn container(&self) -> Option<&Container> {
        if let Self::Container { own, .. } = self { own.as_deref() } else { None }
    }

    pub(super) fn container_mut(&mut self) -> Option<&mut Container> {
        if let Self::Container { own, .. } = self { own.as_deref_mut() } else { None }
    }

    /// A unit that the machine has defined. There is one of it, and the agent only starts and stops it.
    pub fn existing_unit(&self) -> Option<&str> {
        if let Self::Unit(unit) = self { Some(unit) } else { None }
    }

    /// Whether a proxy of the agent takes its ports, and counts its answers.
    pub fn has_proxy(&self) -> bool {
        matches!(self, Self::Model { model, .. } if model.proxy)
    }

    /// Whether each instance reads the whole release into memory, which takes long.
    pub fn loads_release(&self) -> bool {
        matches!(self, Self::Model { .. })
    }

    /// Whether it cannot take a socket from the agent.
    pub(super) fn opens_own_ports(&self) -> bool {
        matches!(self, Self::Unit(_) | Self::Container { own: None, .. })
    }

    /// Returns the default time from SIGTERM to SIGKILL. It leaves time to save state, and for a unit's own limit.
    pub(super) fn default_grace(&self, has_state: bool) -> Duration {
        Duration::from_secs(match self {
            Self::Unit(_) => 900,
            // As with `docker stop`. Many ignore the signal, and one with state is down meanwhile.
            Self::Container { own: Some(_), .. } => 10,
            _ if has_state => 90,
            Self::Model { .. } => 60,
            _ => 5,
        })
    }

    fn privilege(&self) -> Option<Privilege<'_>> {
        match self {
            Self::Unit(unit) => Some(Privilege::Unit(unit)),
            Self::Container { .. } => Some(Privilege::Images),
            Self::Nothing | Self::Program(_) | Self::Folder(_) | Self::Model { .. } => None,
        }
    }

    fn effect(&self) -> Option<Effect> {
        use ComponentKind::{AiModel, SecurityPatch, Service};
        match self {
            Self::Nothing => None,
            Self::Program(_) | Self::Unit(_) | Self::Container { .. } | Self::Folder(_) => {
                Some(("runs a service", &[Service, SecurityPatch]))
            }
            Self::Model { .. } => Some(("serves a model, as an ai-model does", &[AiModel])),
        }
    }

    /// Returns its commands besides [`Self::command`], each with its key.
    pub(super) fn commands(&self) -> Vec<(String, &[String])> {
        if let Self::Model { model, .. } = self { model.commands() } else { Vec::new() }
    }

    pub(super) fn contradictions(&self, definition: &Definition) -> Vec<Mistake> {
        match self {
            Self::Unit(_) => mistakes_if(&[(
                definition.resources != Resources::default()
                    || definition.sandbox != Sandbox::default()
                    || definition.watchdog.is_some(),
                "unit",
                "limits, sandbox and watchdog of an existing unit belong in that unit",
            )]),
            Self::Container { own, .. } => {
                let reloads = definition.reload.by != ReloadBy::Restart;
                let mut mistakes =
                    mistakes_if(&[(reloads, "reload", "a container sees new settings only after a restart")]);
                if let Some(container) = own {
                    mistakes.extend(container.contradictions(definition));
                }
                mistakes
            }
            Self::Folder(_) => mistakes_if(&[(
                definition.ports.len() != 1 || !definition.is_counted(),
                "serve",
                "`serve` needs one port: add http = { address = 8080, opened_by = \"proxy\" } to [ports]",
            )]),
            Self::Model { model, .. } => model.contradictions(definition),
            _ => Vec::new(),
        }
    }

    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        match self {
            Self::Unit(unit) => mistakes_if(&[(
                !is_name(unit, "_-.@:\\"),
                "unit",
                "this is not a unit's name, like \"nginx.service\"",
            )]),
            Self::Container { image, own, .. } => {
                let outside =
                    mistakes_if(&[(is_outside(image.path()), "image", "an image must be inside the tree")]);
                outside.into_iter().chain(own.iter().flat_map(|own| own.bad_values())).collect()
            }
            Self::Folder(folder) => {
                mistakes_if(&[(is_outside(folder), "serve", "the directory must be inside the tree")])
            }
            Self::Model { model, .. } => model.bad_values(),
            _ => Vec::new(),
        }
    }

    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        match self {
            Self::Container { image, own, .. } => {
                let archive = if let ImageSource::Archive(file) = image {
                    missing_file("image", tree, file)
                } else {
                    None
                };
                archive.into_iter().chain(own.iter().flat_map(|own| own.missing_files(tree))).collect()
            }
            Self::Folder(folder) => mistakes_if(&[(
                !tree.join(folder).is_dir(),
                "serve",
                &format!("the tree has no directory {}", folder.display()),
            )]),
            Self::Model { model, .. } => model.missing_files(tree),
            _ => Vec::new(),
        }
    }

    pub(super) fn warnings(&self, definition: &Definition) -> Vec<&'static str> {
        if let Self::Model { server, model } = self { model.warnings(server, definition) } else { Vec::new() }
    }
}

/// Who opens a port that does not say. A package's own service opens its ports, like a unit.
pub(super) fn default_opener(installs: &Installs, runs: &Runs) -> OpenedBy {
    let is_own = runs.opens_own_ports() || *runs == Runs::Nothing && installs.is_machine_wide();
    if is_own { OpenedBy::Program } else { OpenedBy::Agent }
}

impl Definition {
    pub fn has_process(&self) -> bool {
        self.runs != Runs::Nothing
    }

    /// Returns whether the release is a folder of settings.
    pub fn is_settings(&self) -> bool {
        matches!(self.installs, Installs::Settings(_))
    }

    pub fn is_removal(&self) -> bool {
        matches!(self.installs, Installs::Removal(_))
    }

    pub fn privileges(&self) -> impl Iterator<Item = Privilege<'_>> {
        let of_container = self.container().into_iter().flat_map(Container::privileges);
        self.installs.privilege().into_iter().chain(self.runs.privilege()).chain(of_container)
    }

    /// Set if it runs in a container of its own. Then all its commands do, and `user` is one of the image.
    pub fn container(&self) -> Option<&Container> {
        self.runs.container()
    }

    pub fn image(&self) -> Option<&ImageSource> {
        if let Runs::Container { image, .. } = &self.runs { Some(image) } else { None }
    }

    /// The words of all that runs in a container of its own. They may name secrets.
    pub(super) fn container_words(&self) -> impl Iterator<Item = &String> {
        let mut found = Vec::new();
        if let Runs::Container { arguments, own: Some(own), .. } = &self.runs {
            found.extend(arguments.iter().chain(own.entrypoint.iter().flatten()).chain(&own.options));
            found.extend(self.commands().into_iter().flat_map(|(_, words)| words));
        }
        found.into_iter()
    }

    pub(crate) fn effects(&self) -> impl Iterator<Item = Effect> {
        self.runs.effect().into_iter().chain(self.installs.effect())
    }

    /// Applies `run` of a machine's `agent.toml`.
    pub fn override_command(&mut self, command: Vec<String>) {
        match &mut self.runs {
            Runs::Container { arguments: words, .. } | Runs::Model { server: words, .. } => *words = command,
            runs => *runs = Runs::Program(command),
        }
        // A program gets its files as they were released.
        if self.installs == Installs::Settings(Settings::default()) {
            self.installs = Installs::Files;
        }
    }
}
