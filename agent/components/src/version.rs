//! A version's definition as this machine applies it, and the programs that follow from it.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::{Definition, Hook, OpenedBy, Port, Ready, SwitchMode, variable_name};
use groundswell_release::placeholders::secret_names;
use groundswell_running::service::image::{Role, Setup};
use groundswell_running::service::runner::{Program, RunnerKind};
use groundswell_running::service::tool::SYSTEM_PATH;
use groundswell_running::service::{
    Folders, LISTEN_MAX, RunAs, Service, ServiceError, check_access, expand, port_variables, systemd,
};
use groundswell_storage::access;
use groundswell_storage::slots::Slot;

use crate::error::{WorkError, blocking};
use crate::links::Links;
use crate::permission::Verdict;

/// With the time to send it, and a backup every quarter of an hour, at most 30 minutes are lost.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(600);

/// It can be made only from a [`Verdict`].
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) tree: Digest,
    pub(crate) name: String,
    pub(crate) definition: Definition,
    /// The definition came with the release, not from `agent.toml` alone.
    pub(crate) is_released: bool,
    pub(crate) runner: RunnerKind,
    /// What its service, hooks and probes have in common.
    pub(crate) base: Program,
    /// Lead to the settings that it reads.
    pub(crate) links: Links,
    /// What `${NAME}` may stand for.
    variables: BTreeMap<String, String>,
    folders: Folders,
}

/// How often its state is saved by itself. `is_copied`: other members can hold copies. A service is stopped for a
/// snapshot unless it has a backup hook, so then the definition must ask for it.
pub(crate) fn snapshot_interval(definition: &Definition, is_copied: bool) -> Option<Duration> {
    let state = definition.state.as_ref()?;
    let is_harmless = definition.hooks.commands.contains_key(&Hook::Backup) || !definition.has_process();
    let default = (is_copied && is_harmless && state.copies > 0).then_some(SNAPSHOT_INTERVAL);
    state.every.or(default).filter(|every| !every.is_zero())
}

/// Components that `agent.toml` alone defines stay inside the agent's unit, whose limits were written for them.
pub(crate) fn choose_runner(
    config: &ComponentConfig,
    released: Option<&Definition>,
) -> Result<RunnerKind, String> {
    let steers_a_unit = released.is_some() && config.resolve(released).runs.existing_unit().is_some();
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
pub(crate) fn old_systemd_remark(config: &ComponentConfig, version: &Version) -> Option<String> {
    let is_default = config.runner.is_none() && version.is_released && version.definition.has_process();
    (is_default && version.runner == RunnerKind::Agent && systemd::is_available().is_ok()).then_some(())?;
    let why = check_systemd(config, Some(&version.definition)).err()?;
    Some(format!("the agent's own supervisor runs it: {why}"))
}

impl Version {
    pub(crate) async fn load(
        slot: Slot,
        name: String,
        verdict: Verdict,
        links: Links,
        config: &ComponentConfig,
        data: &Path,
    ) -> Result<Self, WorkError> {
        let released = verdict.released();
        let definition = verdict.definition().clone();
        let folders = Folders::of(data, config.name.as_str());
        let mut base = Program {
            version: name.clone(),
            slot: std::path::absolute(&slot.path).unwrap_or(slot.path),
            sandbox: definition.sandbox.clone(),
            resources: definition.resources,
            secrets: config.secrets.clone(),
            grace: definition.grace(),
            forbidden: verdict.refusal().map(str::to_owned),
            container: Setup::of(&definition, config.name.as_str(), data).map(Box::new),
            ..Program::default()
        };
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
        let runner = choose_runner(config, released).map_err(WorkError::Blocked)?;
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
        let own = own.into_iter().filter(|_| version.definition.container().is_none());
        version.base.sandbox.writable.extend(outside.chain(own));
        Ok(version)
    }

    fn set_environment(&mut self, component: &str) {
        let paths = self.folders.variables().into_iter().chain([("SWELL_SLOT", self.base.slot.as_path())]);
        let container = self.definition.container();
        let mut variables: BTreeMap<String, String> = paths
            .filter(|_| container.is_none())
            .map(|(name, path)| (name.to_owned(), path.display().to_string()))
            .collect();
        variables.insert("SWELL_COMPONENT".to_owned(), component.to_owned());
        if self.is_released {
            variables.insert("SWELL_VERSION".to_owned(), self.name.clone());
            for port in &self.definition.ports {
                let inside = container.map(|own| (Ipv4Addr::UNSPECIFIED, own.inside_of(port)).into());
                variables.extend(port_variables(&port.name, inside.unwrap_or(port.address)));
            }
            for other in &self.definition.config {
                let files = self.links.files(other);
                variables.insert(variable_name("SWELL_CONFIG", other.as_str()), files.display().to_string());
            }
            self.variables.clone_from(&variables);
        }
        if self.definition.has_own_user() {
            // That user has no home, and many programs want one.
            variables.insert("HOME".to_owned(), self.folders.cache.display().to_string());
        }
        if let Some(dependencies) = self.definition.build.as_ref().and_then(|build| build.dependencies) {
            let path = std::env::var("PATH").unwrap_or_else(|_| SYSTEM_PATH.to_owned());
            let own = dependencies.variables(&self.base.slot, &path);
            variables.extend(own.into_iter().map(|(name, value)| (name.to_owned(), value)));
        }
        for (name, value) in &self.definition.environment {
            let is_secret = secret_names(value).next().is_some();
            let all = if is_secret { &mut self.base.secret_variables } else { &mut variables };
            all.insert(name.clone(), expand(value, &self.variables));
        }
        self.base.environment = variables;
    }

    /// Empty without `[state]`.
    pub(crate) fn state_folders(&self) -> Vec<PathBuf> {
        match &self.definition.state {
            None => Vec::new(),
            Some(state) if state.folders.is_empty() => vec![self.folders.state.clone()],
            Some(state) => state.folders.iter().map(|folder| self.folders.state.join(folder)).collect(),
        }
    }

    /// What an operator's or a job's snapshot covers, even without `[state]`.
    pub(crate) fn state_folders_or_default(&self) -> Vec<PathBuf> {
        let named = self.state_folders();
        if named.is_empty() { vec![self.folders.state.clone()] } else { named }
    }

    pub(crate) fn variables(&self) -> &BTreeMap<String, String> {
        &self.variables
    }

    /// Without the ports of a proxy, which fills in its own for the program.
    pub(crate) fn service_variables(&self) -> BTreeMap<String, String> {
        let mut variables = self.variables.clone();
        let ports = self.definition.ports.iter().filter(|port| port.opened_by == OpenedBy::Agent);
        for port in ports.filter(|_| self.definition.has_proxy()) {
            port_variables(&port.name, port.address)
                .iter()
                .for_each(|(name, _)| drop(variables.remove(name)));
        }
        variables
    }

    pub(crate) fn has_hook(&self, hook: Hook) -> bool {
        self.definition.hooks.commands.contains_key(&hook)
    }

    pub(crate) fn hook(&self, hook: Hook, from: &str, to: &str) -> Option<Program> {
        let versions = [("SWELL_FROM_VERSION", from), ("SWELL_TO_VERSION", to)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variables = self.variables.clone().into_iter().chain(versions.clone()).collect();
        let command = self.command(self.definition.hooks.commands.get(&hook)?, &variables);
        let mut program = Program { command, ..self.base.clone() };
        program.environment.extend(versions);
        // It talks to the service, as pg_dump does.
        Some(if hook == Hook::Backup { inside(program) } else { program })
    }

    /// Runs a command of its definition.
    pub(crate) fn program(&self, words: &[String]) -> Program {
        Program { command: self.command(words, &self.variables), ..self.base.clone() }
    }

    /// Folder, user and environment of exec probes and of the commands of metrics. `ports` reach only this version.
    pub(crate) fn probe_program(&self, ports: &[Port]) -> Program {
        if self.base.container.is_some() {
            return inside(self.base.clone());
        }
        let Program { slot, account, secrets, secret_variables, mut environment, forbidden, .. } =
            self.base.clone();
        if self.is_released {
            environment.extend(ports.iter().flat_map(|port| port_variables(&port.name, port.address)));
        } else {
            environment.retain(|name, _| {
                !self.definition.environment.contains_key(name) || name.ends_with("_DIRECTORY")
            });
        }
        Program { slot, account, secrets, secret_variables, environment, forbidden, ..Program::default() }
    }

    /// The service's program, unless it is looked up in `PATH` or in an image.
    fn program_file(&self) -> Option<PathBuf> {
        let program = self.command(self.definition.runs.command()?, &self.variables).into_iter().next()?;
        program.contains('/').then(|| program.into())
    }

    /// Its service's program without a command, which is up to its driver.
    pub(crate) fn service_program(&self) -> Result<Program, WorkError> {
        let definition = &self.definition;
        self.check()?;
        if let Some(name) =
            definition.all_secrets().into_iter().find(|name| !self.base.secrets.contains_key(*name))
        {
            return Err(WorkError::Blocked(format!(
                "it uses the secret {name}, which none of the settings in its `config` has for this machine"
            )));
        }
        let heal = definition.heal.as_ref().filter(|heal| !heal.then.is_empty());
        Ok(Program {
            notify_within: if let Ready::Notify { within } = definition.ready { Some(within) } else { None },
            watchdog: definition.watchdog,
            restarts_max: heal.map(|heal| heal.restarts),
            restarts_for_ever: heal.is_some_and(|heal| heal.restarts_max().is_none()),
            nonblocking: definition.switch_mode() == SwitchMode::Overlap,
            // It is compared with the one that runs. `Processes::start` starts none of a forbidden version.
            forbidden: None,
            ..self.base.clone()
        })
    }

    pub(crate) fn service(&self, program: Program) -> Service {
        let definition = &self.definition;
        Service {
            program,
            runner: self.runner,
            ports: definition.ports.clone(),
            switch_mode: definition.switch_mode(),
            settle: if let Ready::Settle(time) = definition.ready { time } else { Duration::ZERO },
        }
    }

    fn check(&self) -> Result<(), ServiceError> {
        if self.definition.ports.len() > LISTEN_MAX {
            return Err(ServiceError::Settings { what: format!("it has more than {LISTEN_MAX} ports") });
        }
        self.base.account.as_ref().map_or(Ok(()), |account| check_access(account, &self.base.slot))
    }

    /// Gives a clearer message than a failed start would.
    pub(crate) fn check_program(&self) -> Result<(), ServiceError> {
        // The installation may be what brings it.
        let Some(program) = self.program_file().filter(|_| !self.definition.installs.is_machine_wide())
        else {
            return Ok(());
        };
        let runs = std::fs::metadata(&program).and_then(|found| {
            let runs = found.is_file() && found.permissions().mode() & 0o111 != 0;
            runs.then_some(()).ok_or_else(|| io::Error::other("it is not an executable file"))
        });
        runs.map_err(|source| ServiceError::Program { program, source })
    }

    /// Whether its own files should have its program, and do not.
    pub(crate) fn lacks_program(&self) -> bool {
        self.program_file().is_some_and(|file| file.starts_with(&self.base.slot))
            && self.check_program().is_err()
    }

    /// A forbidden service that runs on is still watched by the probes of its definition.
    pub(crate) fn has_only_own_commands(&self, probes: &[Probe]) -> bool {
        let own = || self.definition.own_probe().into_iter().chain(&self.definition.live);
        let mut commands = probes.iter().filter(|probe| matches!(probe.action, ProbeAction::Exec { .. }));
        self.definition.has_process() && commands.all(|probe| own().any(|own| own.action == probe.action))
    }

    /// A snapshot needs its hook, or stops a service that could not start again.
    pub(crate) fn check_snapshot_permitted(&self) -> Result<(), WorkError> {
        let runs = self.definition.has_process() || self.has_hook(Hook::Backup);
        match self.base.forbidden.as_ref().filter(|_| runs) {
            Some(why) => {
                Err(WorkError::Blocked(format!("version {} may start nothing here: {why}", self.name)))
            }
            None => Ok(()),
        }
    }

    /// Hands the folders to this version's user.
    pub(crate) async fn prepare_folders(&self) -> Result<(), WorkError> {
        let folders = self.folders.clone();
        let base = self.base.clone();
        let mut new_state = self.state_folders();
        new_state.retain(|folder| !folder.starts_with(&folders.state) && !folder.exists());
        let prepared = blocking(move || {
            folders.prepare(base.account.as_ref(), &base.slot, &base.sandbox.writable)?;
            new_state.into_iter().try_for_each(|path| {
                access::create_private(&path).map_err(|source| ServiceError::StateDirectory { path, source })
            })
        });
        Ok(prepared.await??)
    }

    pub(crate) fn command(&self, words: &[String], variables: &BTreeMap<String, String>) -> Vec<String> {
        let mut command: Vec<String> = words.iter().map(|word| expand(word, variables)).collect();
        if let Some(program) =
            command.first_mut().filter(|program| program.contains('/') && self.base.container.is_none())
        {
            *program = self.base.slot.join(&program).components().collect::<PathBuf>().display().to_string();
        }
        command
    }
}

/// For a container of its own: in the one that serves, instead of a new one.
pub(crate) fn inside(mut program: Program) -> Program {
    program.container.iter_mut().for_each(|setup| setup.role = Role::Inside);
    program
}
