//! A version's definition as this machine applies it, and the programs that follow from it.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_release::definition::{Definition, Hook, Ready, SwitchMode, variable_name};
use groundswell_release::placeholders::secret_names;
use groundswell_running::service::runner::{Program, RunnerKind};
use groundswell_running::service::{
    Folders, LISTEN_MAX, RunAs, Service, ServiceError, check_access, expand, image, port_variables, systemd,
};
use groundswell_storage::access;
use groundswell_storage::slots::Slot;

use crate::error::{WorkError, blocking};
use crate::model::behind_proxy;
use crate::permission::check_version;
use crate::record::ComponentRecord;
use crate::settings::Links;

#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) tree: Digest,
    pub(super) name: String,
    pub(super) definition: Definition,
    /// The definition came with the release, not from `agent.toml` alone.
    pub(super) is_released: bool,
    pub(super) runner: RunnerKind,
    /// What its service, hooks and probes have in common.
    pub(super) base: Program,
    /// Lead to the settings that it reads.
    pub(super) links: Links,
    /// What `${NAME}` may stand for.
    variables: BTreeMap<String, String>,
    folders: Folders,
}

pub(super) fn parse(text: Option<&str>) -> Result<Option<Definition>, String> {
    text.map(Definition::parse).transpose().map_err(|mistakes| {
        let first = mistakes.first().map(ToString::to_string).unwrap_or_default();
        format!("this agent cannot read its component.toml, and may be too old: {first}")
    })
}

/// Components that `agent.toml` alone defines stay inside the agent's unit, whose limits were written for them.
pub(super) fn choose_runner(
    config: &ComponentConfig,
    released: Option<&Definition>,
) -> Result<RunnerKind, String> {
    let steers_a_unit = released.is_some() && config.resolve(released).unit.is_some();
    if steers_a_unit || config.runner == Some(RunnerKind::Systemd) {
        systemd::is_available().map_err(|why| format!("it needs systemd: {why}"))?;
        // An existing unit has none of our settings.
        if !steers_a_unit {
            check_systemd(config, released)
                .map_err(|why| format!("{why}: upgrade it, or write runner = \"agent\" in agent.toml"))?;
        }
        return Ok(RunnerKind::Systemd);
    }
    let prefers_systemd = config.runner.is_none()
        && released.is_some()
        && systemd::is_available().is_ok()
        && check_systemd(config, released).is_ok();
    Ok(if prefers_systemd { RunnerKind::Systemd } else { RunnerKind::Agent })
}

fn check_systemd(config: &ComponentConfig, released: Option<&Definition>) -> Result<(), String> {
    let has_secrets =
        released.map_or(!config.secrets.is_empty(), |_| !config.resolve(released).all_secrets().is_empty());
    systemd::check_version(has_secrets)
}

/// Why a service has no unit, although this machine has systemd.
pub(super) fn old_systemd_remark(config: &ComponentConfig, version: &Version) -> Option<String> {
    let is_default = config.runner.is_none() && version.is_released && version.definition.has_process();
    (is_default && version.runner == RunnerKind::Agent && systemd::is_available().is_ok()).then_some(())?;
    let why = check_systemd(config, Some(&version.definition)).err()?;
    Some(format!("the agent's own supervisor runs it: {why}"))
}

impl Version {
    pub(super) async fn load(
        slot: Slot,
        record: &ComponentRecord,
        config: &ComponentConfig,
        limits: &ReleaseLimits,
        data: &Path,
    ) -> Result<Self, WorkError> {
        let text = record.version(slot.tree).and_then(|version| version.definition.as_deref());
        let released = parse(text).map_err(WorkError::Failed)?;
        let definition = config.resolve(released.as_ref());
        let (name, folders) = (record.version_name(slot.tree), Folders::of(data, config.name.as_str()));
        let mut base = Program {
            version: name.clone(),
            slot: std::path::absolute(&slot.path).unwrap_or(slot.path),
            sandbox: definition.sandbox.clone(),
            resources: definition.resources,
            secrets: config.secrets.clone(),
            grace: definition.grace(),
            forbidden: check_version(released.as_ref(), true, config, limits).err(),
            ..Program::default()
        };
        let links = Links::of(data, &config.name, record.version(slot.tree), &definition);
        let wanted = definition.all_secrets();
        base.secrets.retain(|name, _| released.is_none() || wanted.contains(name.as_str()));
        for name in wanted.into_iter().filter(|name| !config.secrets.contains_key(*name)) {
            let mut paths = definition.config.iter().map(|other| links.secrets(other).join(name));
            base.secrets.extend(paths.find(|path| path.exists()).map(|path| (name.to_owned(), path)));
        }
        if let Some(wanted) = RunAs::of(&definition) {
            base.account = Some(wanted.look_up().await?);
            access::let_others_enter(data, config.name.as_str());
            definition.config.iter().for_each(|other| access::let_others_enter(data, other.as_str()));
        }
        let runner = choose_runner(config, released.as_ref()).map_err(WorkError::Blocked)?;
        let mut version = Self {
            tree: slot.tree,
            name,
            definition,
            is_released: released.is_some(),
            runner,
            base,
            links,
            variables: BTreeMap::new(),
            folders,
        };
        version.set_environment(config.name.as_str());
        let outside =
            version.state_folders().into_iter().filter(|folder| !folder.starts_with(&version.folders.state));
        let own = version.folders.variables().map(|(_, folder)| folder.to_owned());
        version.base.sandbox.writable.extend(outside.chain(own));
        Ok(version)
    }

    fn set_environment(&mut self, component: &str) {
        let paths = self.folders.variables().into_iter().chain([("SWELL_SLOT", self.base.slot.as_path())]);
        let mut variables: BTreeMap<String, String> =
            paths.map(|(name, path)| (name.to_owned(), path.display().to_string())).collect();
        variables.insert("SWELL_COMPONENT".to_owned(), component.to_owned());
        if self.is_released {
            variables.insert("SWELL_VERSION".to_owned(), self.name.clone());
            for port in &self.definition.ports {
                variables.extend(port_variables(&port.name, port.address));
            }
            for other in &self.definition.config {
                let files = self.links.files(other);
                variables.insert(variable_name("SWELL_CONFIG", other.as_str()), files.display().to_string());
            }
            self.variables.clone_from(&variables);
        }
        for (name, value) in &self.definition.environment {
            let is_secret = secret_names(value).next().is_some();
            let all = if is_secret { &mut self.base.secret_variables } else { &mut variables };
            all.insert(name.clone(), expand(value, &self.variables));
        }
        self.base.environment = variables;
    }

    /// Empty without `[state]`.
    pub(super) fn state_folders(&self) -> Vec<PathBuf> {
        match &self.definition.state {
            None => Vec::new(),
            Some(state) if state.folders.is_empty() => vec![self.folders.state.clone()],
            Some(state) => state.folders.iter().map(|folder| self.folders.state.join(folder)).collect(),
        }
    }

    pub(super) fn has_hook(&self, hook: Hook) -> bool {
        self.definition.hooks.commands.contains_key(&hook)
    }

    pub(super) fn hook(&self, hook: Hook, from: &str, to: &str) -> Option<Program> {
        let versions = [("SWELL_FROM_VERSION", from), ("SWELL_TO_VERSION", to)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variables = self.variables.clone().into_iter().chain(versions.clone()).collect();
        let command = self.command(self.definition.hooks.commands.get(&hook)?, &variables);
        let mut program = Program { command, ..self.base.clone() };
        program.environment.extend(versions);
        Some(program)
    }

    /// For the commands of `reload` and `[boot]`.
    pub(super) fn program(&self, words: &[String]) -> Program {
        Program { command: self.command(words, &self.variables), ..self.base.clone() }
    }

    pub(super) fn packages(&self) -> Vec<PathBuf> {
        self.definition.packages.iter().map(|file| self.base.slot.join(file)).collect()
    }

    /// The service's program, unless it is looked up in `PATH` or in an image.
    pub(super) fn program_file(&self) -> Option<PathBuf> {
        let program = self.command(&self.definition.run, &self.variables).into_iter().next()?;
        (self.definition.image.is_none() && program.contains('/')).then(|| program.into())
    }

    /// `None` for a component without a process. Loads its image, if it has one.
    pub(super) async fn service(&self, component: &str, data: &Path) -> Result<Option<Service>, WorkError> {
        let definition = &self.definition;
        if !definition.has_process() {
            return Ok(None);
        }
        self.check()?;
        if let Some(name) =
            definition.all_secrets().into_iter().find(|name| !self.base.secrets.contains_key(*name))
        {
            return Err(WorkError::Blocked(format!(
                "it uses the secret {name}, which none of the settings in its `config` has for this machine"
            )));
        }
        let switch_mode = definition.switch_mode();
        let mut program = Program {
            command: self.command(&definition.run, &self.variables),
            unit: definition.unit.clone(),
            notify_within: if let Ready::Notify { within } = definition.ready { Some(within) } else { None },
            watchdog: definition.watchdog,
            restarts_max: definition
                .heal
                .as_ref()
                .filter(|heal| !heal.then.is_empty())
                .map(|heal| heal.restarts),
            nonblocking: switch_mode == SwitchMode::Overlap,
            // It is compared with the one that runs. `run_version` starts none of a forbidden version.
            forbidden: None,
            ..self.base.clone()
        };
        if let Some(archive) = &definition.image {
            let image =
                image::load(&program.slot.join(archive), component, data).await.map_err(WorkError::Failed)?;
            program.command = definition.run.iter().map(|word| expand(word, &self.variables)).collect();
            program = image.wrap(program);
        }
        let mut without_ports = self.variables.clone();
        without_ports
            .retain(|name, _| !name.starts_with("SWELL_PORT_") && !name.starts_with("SWELL_ADDRESS_"));
        let program = behind_proxy(program, self, &without_ports, data).await?;
        let settle = if let Ready::Settle(time) = definition.ready { time } else { Duration::ZERO };
        Ok(Some(Service {
            program,
            runner: self.runner,
            ports: definition.ports.clone(),
            switch_mode,
            settle,
        }))
    }

    fn check(&self) -> Result<(), ServiceError> {
        if self.definition.ports.len() > LISTEN_MAX {
            return Err(ServiceError::Settings { what: format!("it has more than {LISTEN_MAX} ports") });
        }
        self.base.account.as_ref().map_or(Ok(()), |account| check_access(account, &self.base.slot))
    }

    /// Gives a clearer message than a failed start would.
    pub(super) fn check_program(&self) -> Result<(), ServiceError> {
        // A package may be what brings it.
        let Some(program) = self.program_file().filter(|_| self.definition.packages.is_empty()) else {
            return Ok(());
        };
        let runs = std::fs::metadata(&program).and_then(|found| {
            let runs = found.is_file() && found.permissions().mode() & 0o111 != 0;
            runs.then_some(()).ok_or_else(|| io::Error::other("it is not an executable file"))
        });
        runs.map_err(|source| ServiceError::Program { program, source })
    }

    /// Hands the folders to this version's user.
    pub(super) async fn prepare_folders(&self) -> Result<(), WorkError> {
        let (folders, base, mut new_state) = (self.folders.clone(), self.base.clone(), self.state_folders());
        new_state.retain(|folder| !folder.starts_with(&folders.state) && !folder.exists());
        let prepared = blocking(move || {
            folders.prepare(base.account.as_ref(), &base.slot, &base.sandbox.writable)?;
            new_state.into_iter().try_for_each(|path| {
                access::create_private(&path).map_err(|source| ServiceError::StateDirectory { path, source })
            })
        });
        Ok(prepared.await??)
    }

    pub(super) fn command(&self, words: &[String], variables: &BTreeMap<String, String>) -> Vec<String> {
        let mut command: Vec<String> = words.iter().map(|word| expand(word, variables)).collect();
        if let Some(program) = command.first_mut().filter(|program| program.contains('/')) {
            *program = self.base.slot.join(&program).components().collect::<PathBuf>().display().to_string();
        }
        command
    }
}
