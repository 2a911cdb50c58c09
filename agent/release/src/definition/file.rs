//! The syntax of `component.toml`, and its defaults.
//!
//! Each `…File` struct is a table as it is written. The doc comments of their fields become the reference in the
//! manual.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use serde::Deserialize;

use super::ai_model::Model;
use super::boot::Boot;
use super::building::Build;
use super::container::{Completes, Container, ImageSource};
use super::failover::Failover;
use super::host_values::Network;
use super::hosts::{Hosts, Https, networks};
use super::kinds::{KindKeys, Removed, Settings, default_opener};
use super::measuring::{MetricsEndpoint, Scaling};
use super::mistakes::Mistake;
use super::needs::NeedsFile;
use super::ports::PortsFile;
use super::probes::{BadProbe, DefaultReady, LIVE_PERIOD_MS, ProbeFile, ReadyFile, find_port};
use super::reload::Reload;
use super::replicas::{PlacementRules, ReplicaCount};
use super::state::without_dots;
use super::tasks::{self, WrittenTask};
use super::types::*;
use super::upgrade::Upgrade;
use super::values::{Capability, Count, ResourcesFile, Time, command_line, name_or_number, unit_name};

const DEFAULT_SNAPSHOTS: u16 = 3;
const DEFAULT_COPIES: u8 = 2;
const DEFAULT_RESTARTS: u16 = 10;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct DefinitionFile {
    /// The component's name for `swell deploy`, unless `--component` gives another.
    name: Option<ComponentName>,
    /// The application that this process belongs to. `swell deploy` writes this.
    application: Option<ComponentName>,
    /// This process uses its application's state inside the project. `swell deploy` writes this.
    shares_state: bool,
    /// How `swell deploy` builds the release's files from the project.
    build: Option<Build>,
    /// What sort of release this is; the fleet's limits can forbid kinds. `"system"` means `"kernel"`.
    /// Default: `"kernel"` with `[boot]`, `"ai-model"` with `[model]`, otherwise `"service"`.
    kind: Option<ComponentKind>,
    /// The program and its arguments. It runs in the foreground, in its version's directory. With `image` it replaces
    /// the image's `CMD`. A component with nothing to run only installs files.
    #[serde(deserialize_with = "command_line")]
    run: Vec<String>,
    /// Further [processes](../services.md#workers) that run from the same files, such as `[processes.worker]`. Each has its
    /// own `run`, and any keys that it overrides.
    pub(super) processes: BTreeMap<String, toml::Table>,
    /// An existing systemd unit that the agent starts and stops instead of `run`, such as `"nginx.service"`.
    unit: Option<String>,
    /// Debian packages in the release, which are installed as root. List each after those in its `Pre-Depends`.
    packages: Vec<PathBuf>,
    /// A container image to run: a name such as `"registry.example/web:1.4"`, a Dockerfile, or a file from `docker save`.
    image: Option<String>,
    /// The volumes, networks and options of the container. It needs `image`.
    container: Option<Container>,
    /// A directory of the release that a built-in web server serves as a static site, instead of `run`.
    serve: Option<PathBuf>,
    /// With `serve`: the page in that directory that a browser gets for a path without a file, such as `"index.html"`
    /// for a single-page application.
    fallback: Option<PathBuf>,
    /// The host name at which it is served over [HTTPS](../https.md), such as `"shop.example"` or `"shop.example/api"`;
    /// a list of up to 100; or a table of those by environment. It needs no `[ports]`.
    host: Option<Hosts>,
    /// The ingresses and the certificates of `host`.
    https: Option<Https>,
    /// The addresses or networks of the proxies in front of it, such as `["10.0.0.0/8"]`. Only they may set
    /// `X-Forwarded-For` and the like. Default: none.
    #[serde(deserialize_with = "networks")]
    trusted_proxies: Option<Vec<Network>>,
    /// Removes the component from the machines; `"purge"` also deletes its data. `swell component remove` writes this.
    removed: Option<Removed>,
    /// Environment variables for the component's programs. `${secret:NAME}` in a value inserts that secret.
    environment: BTreeMap<String, String>,
    /// The TCP ports of the service, each with a name, as in `http = 8080`.
    ports: PortsFile,
    /// How many processes run on each machine, from 1 to 64. With a range such as `{ min = 1, max = 4 }`, `min` run until
    /// `[scaling]` or `swell component scale` adds more. Default: 1.
    instances: Option<Count>,
    /// The CPU and memory that each instance requests, and its limits.
    resources: ResourcesFile,
    /// The user that its programs run as. The machine creates a user whose name begins with `swell-`; any other must
    /// exist. With `image`, it is a user of the image. Default: `swell-NAME`, or the image's `USER`. Only `"root"`
    /// runs it as root.
    #[serde(deserialize_with = "name_or_number")]
    user: Option<String>,
    /// The group that its programs run as. Default: the user's own.
    #[serde(deserialize_with = "name_or_number")]
    group: Option<String>,
    /// Prevents its programs from gaining privileges, even through `sudo`. Default: `true` if `user` is set.
    no_new_privileges: Option<bool>,
    /// The programs get exactly these Linux capabilities, such as `["CAP_NET_RAW"]`. Default: those of the user.
    capabilities: Option<Vec<Capability>>,
    /// Lets it write only to its state, cache and log directories, a private `/tmp`, and `writable`. Default: `false`.
    read_only_root: bool,
    /// Further absolute paths that stay writable with `read_only_root`.
    writable: Vec<PathBuf>,
    /// How the agent knows that a new process is ready for requests.
    ready: Option<ReadyFile>,
    /// A probe that the running service must keep passing. The service is restarted if it fails.
    live: Option<ProbeFile>,
    /// The service is restarted unless it sends `WATCHDOG=1` this often, as under systemd. At most a day.
    watchdog: Option<Time>,
    /// The time from SIGTERM to SIGKILL, at most a day. Default: the first that applies of 15 min for a `unit`, 10 s for
    /// a container with its own network, 90 s with `[state]`, 60 s for a model or for one of `[processes]` without
    /// ports, and 5 s. With ports that have `opened_by = "proxy"`, the default is at least 30 s.
    grace: Option<Time>,
    /// With `"overlap"`, the new version is ready before the old one stops. With `"in_turn"`, the old one stops first.
    /// Default: `"overlap"` if the agent or the proxy opens all ports, unless the component has no port, has `[state]`,
    /// `exclusive` or `packages`, or is a container with a writable volume, a device or `--publish`.
    switch: Option<SwitchMode>,
    /// During a trial, a `GET` or `HEAD` that the new version answers with a server error is sent to the old version,
    /// and the client gets that answer. It needs the proxy, and versions that overlap. Default: `false`.
    retry_on_old_version: bool,
    /// Other components that must be on the same machine, each with its minimum version, as in `db = "1.4"`.
    needs: NeedsFile,
    /// Programs that the machine must have: names in `PATH`, or absolute paths, in which `*` stands for any one directory.
    /// A machine without one refuses the release, and is not ready as a standby.
    needs_programs: Vec<String>,
    /// The components whose files it reads, usually its settings. It needs them as if they were in `[needs]`.
    config: Vec<ComponentName>,
    /// The names of secrets that it gets as files in `$CREDENTIALS_DIRECTORY`, or in a container in `/run/secrets`. They
    /// come from the settings in `config`, or from `secrets` in the machine's `agent.toml`.
    secrets: Vec<String>,
    /// How the service picks up a change to the settings in `config`. Default: it is restarted.
    reload: Reload,
    /// With `kind = "config"`: the file of feature flags. Default: `flags.flagd.json`, `.yaml` or `.yml`.
    flags: Option<PathBuf>,
    /// With `kind = "config"`: the service whose ports, process and metrics the plan's probes and rules judge.
    /// Default: the first by name of those that read these settings.
    judged_by: Option<ComponentName>,
    /// The data that the agent snapshots. Without it or `disposable_state`, `$STATE_DIRECTORY` cannot be written.
    state: Option<StateFile>,
    /// Instead of `[state]`: each machine has a `$STATE_DIRECTORY` that lasts across versions, but is in no snapshot or
    /// backup. Default: `false`. Needs agent 0.6.0.
    disposable_state: bool,
    /// Commands that run around a switch of versions.
    hooks: HooksFile,
    /// Commands that an operator can run with `swell component task`, as in `reindex = ["./server", "reindex"]`. A task
    /// that also runs on a schedule is a table.
    tasks: BTreeMap<String, WrittenTask>,
    /// What the agent does when the service keeps failing.
    heal: HealFile,
    /// Where the service exposes Prometheus metrics. Default: the agent looks for `/metrics` on likely ports.
    metrics: Option<MetricsEndpoint>,
    /// Makes the number of instances on each machine follow its load.
    scaling: Option<Scaling>,
    /// On how many machines the component runs. Default: on every machine that it is released to, but `swell deploy`
    /// keeps a component with state on one. With `"all"`, each machine has state of its own.
    replicas: Option<ReplicaCount>,
    /// Which machines may get a replica. It needs `replicas`.
    placement: Option<PlacementRules>,
    /// A replica is stopped before its replacement starts, even if the network is split. It has one instance, and does
    /// not run without a majority of the machines that place replicas. Without `replicas` there is one. Default: `false`.
    exclusive: bool,
    /// Makes the component an AI model, whose versions are judged by their answers.
    model: Option<Model>,
    /// Makes the component a kernel or an operating system, which is tried by a reboot.
    boot: Option<Boot>,
    /// Upgrades the distribution's packages. `swell fleet upgrade` writes this.
    upgrade: Option<Upgrade>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct StateFile {
    /// The directories to save, either inside `$STATE_DIRECTORY` or absolute. Default: all of `$STATE_DIRECTORY`.
    folders: Vec<PathBuf>,
    /// Directories [inside the project](../state.md#state-inside-the-project) that the program writes to, such as
    /// `"media"`. They last across versions, and all its processes share them.
    project_folders: Vec<PathBuf>,
    /// The same for single files, such as `"db.sqlite3"`.
    project_files: Vec<PathBuf>,
    /// Rolling back from this version also restores the data that the earlier version left. Default: `false`.
    restore_on_rollback: bool,
    /// How many snapshots from before a switch are kept. Default: 3.
    snapshots: Option<u16>,
    /// Directories within the state that snapshots leave out and a restore leaves alone, written as in `folders`. A
    /// container's volume is `"volumes/NAME"`.
    exclude: Vec<PathBuf>,
    /// The directory within the state that has the program's log of changes, for the `replay` hook. It is written as in
    /// `exclude`.
    log: Option<PathBuf>,
    /// The maximum time for which the service is frozen for a snapshot, and at most a third of `watchdog`. A snapshot
    /// that needs longer is skipped. Default: 10 s.
    freeze_max: Option<Time>,
    /// The time between scheduled snapshots, or `"0s"` for none. The service is frozen for a moment for each.
    /// Default: 5 min.
    every: Option<Time>,
    /// How many other machines keep encrypted copies of the snapshots. Default: 2.
    copies: Option<u8>,
    /// Lets [a standby take over](../failover.md) when the machine is lost, as in `{ after = "1m", lose_at_most = "2m" }`.
    failover: Option<FailoverFile>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct HooksFile {
    /// Runs once for each release and environment, on one machine, before any machine switches, and after a
    /// snapshot of the state that it can reach. If either fails, the rollout stops.
    migrate: Option<Vec<String>>,
    /// Runs before each snapshot of the running service, for example to write a dump into its state.
    backup: Option<Vec<String>>,
    /// Runs before the new version starts.
    before_switch: Option<Vec<String>>,
    /// Runs once the new version is ready.
    after_switch: Option<Vec<String>>,
    /// Runs when the machine rolls back from this version, before the earlier one starts.
    before_rollback: Option<Vec<String>>,
    /// Runs when the machine rolls back from this version, once the earlier one is ready.
    after_rollback: Option<Vec<String>>,
    /// Runs in a [restore to a time](../state.md#restore-to-any-second), before the service starts. It brings the
    /// snapshot forward to that time, and needs `state.log`.
    replay: Option<Vec<String>>,
    /// How long each hook may take, at most a day. Default: 60 s, and 30 min for `migrate`.
    timeout: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct HealFile {
    /// How many times in a row the service is restarted, after pauses from 0.1 to 30 s, before `"previous"` or
    /// `"stop"` follows. Without those it is restarted for ever. Default: 10.
    restarts: Option<u16>,
    /// The further steps, in this order. Default: `["repair"]`.
    then: Option<Vec<HealStep>>,
}

impl DefinitionFile {
    /// Fills in the defaults, and adds what cannot be used to `mistakes`. See [`ImageSource::of`] for `folder`.
    pub(super) fn into_definition(
        mut self,
        folder: Option<&Path>,
        mistakes: &mut Vec<Mistake>,
    ) -> Definition {
        if self.host.is_some() || self.https.is_some() {
            self.trusted_proxies.get_or_insert_default();
        }
        let hosts = self.host.unwrap_or_default();
        let https = self.https.unwrap_or_default();
        let host_port = if hosts.is_empty() { None } else { Some(https.port_name()) };
        if let Some(name) = host_port {
            self.ports.add_if_empty(name);
        }

        let image = self.image.map(|written| ImageSource::of(&written, folder));
        let implies_container = image
            .as_ref()
            .is_some_and(|image| matches!(image, ImageSource::Named(_)) || self.ports.ask_for_own_network());
        let keys = KindKeys {
            kind: self.kind,
            run: self.run,
            unit: self.unit.as_deref().map(unit_name),
            image,
            container: self.container.or_else(|| implies_container.then(Container::default)),
            serve: self.serve,
            removed: self.removed,
            model: self.model,
            packages: self.packages,
            settings: Settings { flags: self.flags, judged_by: self.judged_by },
            boot: self.boot,
            upgrade: self.upgrade,
        };
        let (kind, installs, mut runs) = keys.choose(mistakes);

        let opener = default_opener(&installs, &runs);
        let checks_headers = self.trusted_proxies.is_some();
        let clients = self.ports.clients();
        let (ports, proxied) =
            self.ports.into_ports(opener, host_port, checks_headers, runs.container_mut(), mistakes);
        let has_proxy = !proxied.is_empty();
        let container = runs.container();
        let state =
            self.state.or_else(|| container.is_some_and(Container::has_own_volume).then(StateFile::default));
        let ready = self.ready.or_else(|| (has_proxy || container.is_some()).then(ReadyFile::default));
        let default_ready =
            if has_proxy { DefaultReady::Proxy } else { default_ready_without_proxy(container) };

        if self.scaling.as_ref().is_some_and(|scaling| scaling.targets().is_empty()) {
            let why = "`scaling` needs a target for each instance: cpu, memory, requests or queue";
            mistakes.push(("scaling".to_owned(), why.to_owned()));
        }
        let ready =
            ready.and_then(|ready| ok_or_note(ready.into_ready(&ports, default_ready), "ready", mistakes));
        let live =
            self.live.and_then(|live| ok_or_note(live.into_probe(&ports, LIVE_PERIOD_MS), "live", mistakes));
        let metrics =
            self.metrics.and_then(|metrics| ok_or_note(name_port(metrics, &ports), "metrics", mistakes));

        Definition {
            name: self.name,
            application: self.application,
            shares_state: self.shares_state,
            processes: BTreeMap::new(),
            build: self.build,
            schedules: tasks::schedules(&self.tasks, mistakes),
            tasks: tasks::commands(self.tasks),
            kind,
            installs,
            runs,
            environment: self.environment,
            instances: self.instances.map(|count| count.0).unwrap_or_default(),
            resources: self.resources.over(Resources::default()),
            user: self.user,
            group: self.group,
            no_new_privileges: self.no_new_privileges,
            sandbox: Sandbox {
                capabilities: self.capabilities.map(Capability::names),
                read_only_root: self.read_only_root,
                writable: self.writable,
            },
            ready: ready.unwrap_or_default(),
            live,
            metrics,
            scaling: self.scaling,
            is_on_each_machine: self.replicas.as_ref().is_some_and(|count| count.is_all),
            replicas: self
                .replicas
                .or_else(|| self.exclusive.then(ReplicaCount::default))
                .filter(|count| !count.is_all),
            placement: self.placement,
            is_exclusive: self.exclusive,
            ports,
            proxied,
            clients,
            hosts,
            https,
            trusted_proxies: self.trusted_proxies,
            fallback: self.fallback,
            watchdog: self.watchdog.map(|time| time.0),
            grace: self.grace.map(|time| time.0),
            switch: self.switch,
            retries_on_old: self.retry_on_old_version,
            needs: self.needs.into_needs(),
            needs_programs: self.needs_programs,
            config: self.config,
            secrets: self.secrets,
            reload: self.reload,
            state: state.map(StateFile::into_state),
            has_disposable_state: self.disposable_state,
            closes_state_directory: false,
            hooks: self.hooks.into_hooks(),
            heal: Some(self.heal.into_heal()),
        }
    }
}

/// Returns the value, or adds the error to `mistakes` under `key`.
fn ok_or_note<T>(result: Result<T, BadProbe>, key: &str, mistakes: &mut Vec<Mistake>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(why) => {
            mistakes.push((key.to_owned(), why.to_string()));
            None
        }
    }
}

fn default_ready_without_proxy(container: Option<&Container>) -> DefaultReady {
    match container {
        Some(Container { completes: Completes::Must, .. }) => {
            DefaultReady::Container(Hooks::default().migrate_timeout)
        }
        Some(_) => DefaultReady::Container(Ready::WITHIN),
        None => DefaultReady::Nothing,
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table like { after = \"1m\", lose_at_most = \"2m\" }")]
struct FailoverFile {
    /// How long the owner must be silent before a standby takes over, and at least 30 s. Default: 1 min.
    after: Option<Time>,
    /// The longest time of writes that a takeover may lose. With an older copy, the service stays down. By default,
    /// `every` is a quarter of this, and at most 5 min.
    lose_at_most: Time,
}

impl FailoverFile {
    fn into_failover(self) -> Failover {
        Failover {
            after: self.after.map_or(Failover::DEFAULT_AFTER, |time| time.0),
            lose_at_most: self.lose_at_most.0,
        }
    }
}

impl StateFile {
    fn into_state(self) -> State {
        State {
            folders: self.folders,
            project_folders: self.project_folders.iter().map(|path| without_dots(path)).collect(),
            project_files: self.project_files.iter().map(|path| without_dots(path)).collect(),
            restore_on_rollback: self.restore_on_rollback,
            snapshots: self.snapshots.unwrap_or(DEFAULT_SNAPSHOTS),
            every: self.every.map(|time| time.0),
            copies: self.copies.unwrap_or(DEFAULT_COPIES),
            exclude: self.exclude,
            log: self.log,
            freeze_max: self.freeze_max.map(|time| time.0),
            failover: self.failover.map(FailoverFile::into_failover),
            is_live: false,
        }
    }
}

impl HealFile {
    fn into_heal(self) -> Heal {
        Heal {
            restarts: self.restarts.unwrap_or(DEFAULT_RESTARTS).into(),
            // What fails a version that has passed its trial is seldom the version, and may be back any moment.
            then: self.then.unwrap_or_else(|| vec![HealStep::Repair]),
        }
    }
}

impl HooksFile {
    fn into_hooks(self) -> Hooks {
        let hooks = [
            (Hook::Migrate, self.migrate),
            (Hook::Backup, self.backup),
            (Hook::BeforeSwitch, self.before_switch),
            (Hook::AfterSwitch, self.after_switch),
            (Hook::BeforeRollback, self.before_rollback),
            (Hook::AfterRollback, self.after_rollback),
            (Hook::Replay, self.replay),
        ];
        let commands = hooks.into_iter().filter_map(|(hook, command)| Some((hook, command?))).collect();
        let usual = Hooks::default();
        let written = self.timeout.map(|time| time.0);
        Hooks {
            commands,
            timeout: written.unwrap_or(usual.timeout),
            migrate_timeout: written.unwrap_or(usual.migrate_timeout),
        }
    }
}

/// Replaces the endpoint's port by its name in `[ports]`, so that it follows a machine's overrides. A release may
/// name only a port of its own.
fn name_port(mut metrics: MetricsEndpoint, ports: &[Port]) -> Result<MetricsEndpoint, BadProbe> {
    match &mut metrics.port {
        None if ports.is_empty() => return Err(BadProbe::NoMetricsPort),
        None => {}
        Some(port) => match find_port(Some(port), ports) {
            Ok(found) => port.clone_from(&found.name),
            Err(why) if port.parse::<u16>().is_ok() => {
                return Err(BadProbe::UnknownMetricsPort { why: Box::new(why), port: port.clone() });
            }
            Err(why) => return Err(why),
        },
    }
    Ok(metrics)
}
