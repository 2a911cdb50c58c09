//! The syntax of `component.toml`, and its defaults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use serde::{Deserialize, de};
use toml::Value;

use super::ai_model::Model;
use super::boot::Boot;
use super::building::Build;
use super::container::{Completes, Container, ImageSource};
use super::kinds::{KindKeys, Removed, Settings, default_opener};
use super::measuring::{MetricsEndpoint, Scaling};
use super::mistakes::Mistake;
use super::needs::{HOW_TO_WRITE, least_version};
use super::ports::PortsFile;
use super::reload::Reload;
use super::replicas::{PlacementRules, ReplicaCount};
use super::types::*;
use super::values::{Capability, Count, ResourcesFile, Time, command_line, name_or_number, unit_name};
use crate::fields::check_fields;
use crate::nearest::nearest;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct DefinitionFile {
    name: Option<ComponentName>,
    build: Option<Build>,
    kind: Option<ComponentKind>,
    #[serde(deserialize_with = "command_line")]
    run: Vec<String>,
    unit: Option<String>,
    packages: Vec<PathBuf>,
    image: Option<String>,
    container: Option<Container>,
    serve: Option<PathBuf>,
    removed: Option<Removed>,
    environment: BTreeMap<String, String>,
    ports: PortsFile,
    instances: Option<Count>,
    resources: ResourcesFile,
    #[serde(deserialize_with = "name_or_number")]
    user: Option<String>,
    #[serde(deserialize_with = "name_or_number")]
    group: Option<String>,
    no_new_privileges: Option<bool>,
    capabilities: Option<Vec<Capability>>,
    read_only_root: bool,
    writable: Vec<PathBuf>,
    ready: Option<ReadyFile>,
    live: Option<ProbeFile>,
    watchdog: Option<Time>,
    grace: Option<Time>,
    switch: Option<SwitchMode>,
    needs: NeedsFile,
    config: Vec<ComponentName>,
    secrets: Vec<String>,
    reload: Reload,
    flags: Option<PathBuf>,
    judged_by: Option<ComponentName>,
    state: Option<StateFile>,
    hooks: HooksFile,
    tasks: BTreeMap<String, Vec<String>>,
    heal: HealFile,
    metrics: Option<MetricsEndpoint>,
    scaling: Option<Scaling>,
    replicas: Option<ReplicaCount>,
    placement: Option<PlacementRules>,
    exclusive: bool,
    model: Option<Model>,
    boot: Option<Boot>,
}

#[derive(Deserialize)]
#[serde(try_from = "Value")]
struct NeedFile {
    min_version: Option<String>,
    optional: bool,
}

impl TryFrom<Value> for NeedFile {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        value
            .as_table()
            .map_or(Ok(()), |table| check_fields(table, "a need", &["min_version", "optional"]))?;
        let optional = value
            .get("optional")
            .map_or(Some(false), Value::as_bool)
            .ok_or("`optional` is true or false, without quotes")?;
        let written = if value.is_table() { value.get("min_version") } else { Some(&value) };
        let min_version = match written {
            None => None,
            Some(Value::String(text)) => least_version(text)?,
            // Not a float: 1.10 would become 1.1.
            Some(Value::Integer(number)) => least_version(&number.to_string())?,
            Some(_) => return Err(HOW_TO_WRITE.to_owned()),
        };
        Ok(Self { min_version, optional })
    }
}

/// A table, or lines like `"schema >= 12"`.
#[derive(Default)]
struct NeedsFile(BTreeMap<ComponentName, NeedFile>);

impl NeedsFile {
    fn add<E: de::Error>(&mut self, line: &str) -> Result<(), E> {
        for text in line.split([',', ';']).filter(|text| !text.trim().is_empty()) {
            let Need { component, min_version, optional } = text.parse().map_err(E::custom)?;
            if self.0.insert(component.clone(), NeedFile { min_version, optional }).is_some() {
                return Err(E::custom(format!("{component} is needed twice: keep the higher version")));
            }
        }
        Ok(())
    }
}

impl<'de> Deserialize<'de> for NeedsFile {
    fn deserialize<D: de::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self::default())
    }
}

impl<'de> de::Visitor<'de> for NeedsFile {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a table, or a list like [\"db >= 1.4\"]")
    }

    fn visit_str<E: de::Error>(mut self, line: &str) -> Result<Self, E> {
        self.add(line).map(|()| self)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(mut self, mut lines: A) -> Result<Self, A::Error> {
        while let Some(line) = lines.next_element::<String>()? {
            self.add::<A::Error>(&line)?;
        }
        Ok(self)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, table: A) -> Result<Self, A::Error> {
        Deserialize::deserialize(de::value::MapAccessDeserializer::new(table)).map(Self)
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ProbeFile {
    http: Option<String>,
    tcp: bool,
    exec: Option<Vec<String>>,
    port: Option<String>,
    delay: Option<Time>,
    period: Option<Time>,
    timeout: Option<Time>,
    failures: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ReadyFile {
    settle: Option<Time>,
    notify: bool,
    http: Option<String>,
    tcp: bool,
    exec: Option<Vec<String>>,
    port: Option<String>,
    within: Option<Time>,
    period: Option<Time>,
    timeout: Option<Time>,
    failures: Option<u32>,
}

/// What shows that it is ready, if `[ready]` names nothing.
#[derive(Clone, Copy)]
enum Usual {
    Nothing,
    Proxy,
    /// With the time that it may take.
    Container(Duration),
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct StateFile {
    folders: Vec<PathBuf>,
    restore_on_rollback: bool,
    snapshots: Option<u16>,
    every: Option<Time>,
    copies: Option<u8>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct HooksFile {
    migrate: Option<Vec<String>>,
    backup: Option<Vec<String>>,
    before_switch: Option<Vec<String>>,
    after_switch: Option<Vec<String>>,
    before_rollback: Option<Vec<String>>,
    after_rollback: Option<Vec<String>>,
    timeout: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct HealFile {
    restarts: Option<u16>,
    then: Option<Vec<HealStep>>,
}

impl DefinitionFile {
    /// See [`ImageSource::of`] for `folder`.
    pub(super) fn into_definition(self, folder: Option<&Path>, mistakes: &mut Vec<Mistake>) -> Definition {
        let image = self.image.map(|written| ImageSource::of(&written, folder));
        let is_own = image
            .as_ref()
            .is_some_and(|image| matches!(image, ImageSource::Named(_)) || self.ports.ask_for_own_network());
        let keys = KindKeys {
            kind: self.kind,
            run: self.run,
            unit: self.unit.as_deref().map(unit_name),
            image,
            container: self.container.or_else(|| is_own.then(Container::default)),
            serve: self.serve,
            removed: self.removed,
            model: self.model,
            packages: self.packages,
            settings: Settings { flags: self.flags, judged_by: self.judged_by },
            boot: self.boot,
        };
        let (kind, installs, mut runs) = keys.choose(mistakes);
        let opener = default_opener(&installs, &runs);
        let (ports, proxied) = self.ports.into_ports(opener, runs.container_mut(), mistakes);
        let (has_proxy, container) = (!proxied.is_empty(), runs.container());
        let state =
            self.state.or_else(|| container.is_some_and(Container::has_own_volume).then(StateFile::default));
        let ready = self.ready.or_else(|| (has_proxy || container.is_some()).then(ReadyFile::default));
        let usual = match container {
            _ if has_proxy => Usual::Proxy,
            Some(Container { completes: Completes::Must, .. }) => {
                Usual::Container(Hooks::default().migrate_timeout)
            }
            Some(_) => Usual::Container(Ready::WITHIN),
            None => Usual::Nothing,
        };
        let mut note = |key: &str, why| mistakes.push((key.to_owned(), why));
        if self.scaling.as_ref().is_some_and(|scaling| scaling.targets().is_empty()) {
            note(
                "scaling",
                "`scaling` needs a target for each instance: cpu, memory, requests or queue".to_owned(),
            );
        }
        let hooks = self.hooks.into_hooks();
        // Going back by itself, weeks later, must not surprise anybody whose data has moved on.
        let may_go_back = state.is_none() && hooks.commands.is_empty();
        let steps = [Some(HealStep::Repair), may_go_back.then_some(HealStep::Previous), Some(HealStep::Stop)];
        Definition {
            name: self.name,
            build: self.build,
            tasks: self.tasks,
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
            ready: ready
                .and_then(|ready| ready.into_ready(&ports, usual).map_err(|why| note("ready", why)).ok())
                .unwrap_or_default(),
            live: self
                .live
                .and_then(|live| live.into_probe(&ports, 10_000).map_err(|why| note("live", why)).ok()),
            metrics: self
                .metrics
                .and_then(|metrics| name_port(metrics, &ports).map_err(|why| note("metrics", why)).ok()),
            scaling: self.scaling,
            replicas: self.replicas.or_else(|| self.exclusive.then(ReplicaCount::default)),
            placement: self.placement,
            is_exclusive: self.exclusive,
            ports,
            proxied,
            watchdog: self.watchdog.map(|time| time.0),
            grace: self.grace.map(|time| time.0),
            switch: self.switch,
            needs: self
                .needs
                .0
                .into_iter()
                .map(|(component, NeedFile { min_version, optional })| Need {
                    component,
                    min_version,
                    optional,
                })
                .collect(),
            config: self.config,
            secrets: self.secrets,
            reload: self.reload,
            state: state.map(|StateFile { folders, restore_on_rollback, snapshots, every, copies }| State {
                folders,
                restore_on_rollback,
                snapshots: snapshots.unwrap_or(3),
                every: every.map(|time| time.0),
                copies: copies.unwrap_or(2),
            }),
            hooks,
            heal: Some(Heal {
                restarts: self.heal.restarts.unwrap_or(10).into(),
                then: self.heal.then.unwrap_or_else(|| steps.into_iter().flatten().collect()),
            }),
        }
    }
}

impl HooksFile {
    fn into_hooks(self) -> Hooks {
        let all = [
            (Hook::Migrate, self.migrate),
            (Hook::Backup, self.backup),
            (Hook::BeforeSwitch, self.before_switch),
            (Hook::AfterSwitch, self.after_switch),
            (Hook::BeforeRollback, self.before_rollback),
            (Hook::AfterRollback, self.after_rollback),
        ];
        let commands = all.into_iter().filter_map(|(hook, command)| Some((hook, command?))).collect();
        let (usual, written) = (Hooks::default(), self.timeout.map(|time| time.0));
        Hooks {
            commands,
            timeout: written.unwrap_or(usual.timeout),
            migrate_timeout: written.unwrap_or(usual.migrate_timeout),
        }
    }
}

impl ReadyFile {
    fn into_ready(self, ports: &[Port], usual: Usual) -> Result<Ready, String> {
        let Self { settle, notify, http, tcp, exec, port, within, period, timeout, failures } = self;
        if let (Usual::Container(usual), None, false) =
            (usual, settle, notify || http.is_some() || tcp || exec.is_some())
        {
            return Ok(Ready::Container { within: within.map_or(usual, |time| time.0) });
        }
        let has_proxy = matches!(usual, Usual::Proxy);
        let within = within.map_or(Ready::WITHIN, |time| time.0);
        match (settle, notify, http.is_some() || tcp || exec.is_some()) {
            (Some(time), false, false) => Ok(Ready::Settle(time.0)),
            (None, true, false) => Ok(Ready::Notify { within }),
            (None, false, _) if has_proxy && http.is_none() && exec.is_none() => {
                Ok(Ready::Proxy { must_answer: !tcp, within })
            }
            (None, false, true) => {
                let probe = ProbeFile { http, tcp, exec, port, period, timeout, delay: None, failures };
                Ok(Ready::Probe { probe: probe.into_probe(ports, 100)?, within })
            }
            _ => Err("`ready` needs exactly one of settle, notify, http, tcp and exec".to_owned()),
        }
    }
}

impl ProbeFile {
    fn into_probe(self, ports: &[Port], period_ms: u32) -> Result<Probe, String> {
        let port = || find_port(self.port.as_deref(), ports);
        let action = match (self.http, self.tcp, self.exec) {
            (Some(path), false, None) => ProbeAction::Http { port: port()?.address.port(), path },
            (None, true, None) if port()?.opened_by == OpenedBy::Agent => {
                return Err("`tcp` always passes on a port that the agent or its proxy opens: use `http` or `exec`, or opened_by = \"program\"".to_owned());
            }
            (None, true, None) => ProbeAction::Tcp { port: port()?.address.port() },
            (None, false, Some(command)) => ProbeAction::Exec { command },
            _ => return Err("a probe needs exactly one of http, tcp and exec".to_owned()),
        };
        let milliseconds = |time: Time| u32::try_from(time.0.as_millis()).unwrap_or(u32::MAX);
        let defaults = Probe::new(action);
        let probe = Probe {
            initial_delay_ms: self.delay.map_or(0, milliseconds),
            period_ms: self.period.map_or(period_ms, milliseconds),
            timeout_ms: self.timeout.map_or(defaults.timeout_ms, milliseconds),
            failure_threshold: self.failures.unwrap_or(defaults.failure_threshold),
            ..defaults
        };
        probe.check().map(|()| probe).map_err(|fault| fault.to_string())
    }
}

/// A release may name only a port of its own. By its name, it follows a machine's overrides.
fn name_port(mut metrics: MetricsEndpoint, ports: &[Port]) -> Result<MetricsEndpoint, String> {
    let advice =
        |port: &str| format!("add metrics = {{ address = {port}, opened_by = \"program\" }} to [ports]");
    match &mut metrics.port {
        None if ports.is_empty() => return Err(format!("`metrics` needs a port: {}", advice("9100"))),
        None => {}
        Some(port) => match find_port(Some(port), ports) {
            Ok(found) => port.clone_from(&found.name),
            Err(why) if port.parse::<u16>().is_ok() => return Err(format!("{why}: {}", advice(port))),
            Err(why) => return Err(why),
        },
    }
    Ok(metrics)
}

fn find_port<'a>(name: Option<&str>, ports: &'a [Port]) -> Result<&'a Port, String> {
    let Some(name) = name else {
        return ports.first().ok_or_else(|| "the probe needs a port: add one to [ports]".to_owned());
    };
    ports.iter().find(|port| port.name == name || port.address.port().to_string() == name).ok_or_else(|| {
        let names: Vec<&str> = ports.iter().map(|port| port.name.as_str()).collect();
        let hint = nearest(name, &names).map(|near| format!(": did you mean `{near}`?")).unwrap_or_default();
        format!("[ports] has no `{name}`{hint}")
    })
}

/// For keys that are below the wrong heading, or come from systemd, Compose or Kubernetes.
pub(super) fn key_hint(unknown: &str, known: &[&str], _absent: &[&str]) -> Option<String> {
    if known.contains(&"up_after") && (unknown.starts_with("min") || unknown.starts_with("max")) {
        return Some("write instances = { min = 1, max = 4 } above the first heading in brackets".to_owned());
    }
    if !known.contains(&"run") {
        return is_top_level_key(unknown)
            .then(|| "it belongs above the first heading in brackets".to_owned());
    }
    let hint = match unknown.to_lowercase().replace(['_', '-'], "").as_str() {
        "version" => "the version comes from git, or from --release-version",
        "component" | "app" | "service" => "use `name`",
        "static" | "statics" | "root" => "write serve = \"public\"",
        "command" | "cmd" | "exec" | "execstart" | "entrypoint" | "program" | "args" | "arguments" => {
            "write run = [\"./server\", \"--quiet\"]"
        }
        "execreload" | "reloadsignal" | "onchange" | "sighup" => "write reload = { signal = \"HUP\" }",
        "env" => "use [environment]",
        "port" | "listen" | "expose" | "listenstream" => "use [ports], as in http = 8080",
        "count" | "scale" | "replica" => "use `replicas` for machines, or `instances` for processes on each",
        "constraints" | "affinity" | "nodeselector" | "tolerations" | "spread" | "require" | "prefer" => {
            "use [placement], with require, prefer, beside, apart, tolerate and spread"
        }
        "singleton" => "write exclusive = true",
        "memory" | "memorymax" | "memlimit" | "cpu" | "cpus" | "cpumax" | "cpuquota" | "limits" => {
            "use [resources], with cpu, cpu_max, memory and memory_max"
        }
        "health" | "healthcheck" | "probes" | "readiness" | "readinessprobe" | "liveness"
        | "livenessprobe" => "use [ready] and [live]",
        "dependson" | "requires" | "after" | "wants" | "dependencies" => "use [needs], as in db = \"1.4\"",
        "volumes" | "statedirectory" | "data" => {
            "use $STATE_DIRECTORY, and [state] for snapshots; an image has `volumes` in [container]"
        }
        "dockerfile" | "containerfile" => "write image = \"Dockerfile\"",
        "restart" | "restartpolicy" => "use [heal]",
        "execstartpre" => "use `before_switch` in [hooks]",
        "migrate" | "migrations" | "release" | "releasecommand" => "use `migrate` in [hooks]",
        "autoscale" | "autoscaling" | "hpa" => {
            "use [replicas] for machines or [scaling] for instances, as in cpu = 0.5"
        }
        "prometheus" | "scrape" => "use [metrics], with port and path",
        "traffic" | "rules" | "objective" | "without" | "judge" => "it belongs in the plan",
        "shadow" | "ab" | "drift" | "validation" => "it belongs under [model]",
        "kernel" | "initrd" => "it belongs under [boot]",
        "allow" | "keep" | "runner" => "it belongs in a machine's agent.toml",
        _ => return None,
    };
    Some(hint.to_owned())
}

/// Whether the first definitions had it. The later keys are words that variables and other tools' files have too.
pub(super) fn is_first_key(key: &str) -> bool {
    is_top_level_key(key)
        && !["name", "build", "serve", "removed", "tasks", "container", "replicas", "placement", "exclusive"]
            .contains(&key)
}

/// An empty string is no valid value for most keys, so only the error's kind counts.
fn is_top_level_key(key: &str) -> bool {
    let read = toml::Table::from_iter([(key.to_owned(), Value::from(""))]).try_into::<DefinitionFile>();
    !read.is_err_and(|error| error.message().starts_with("unknown field"))
}
