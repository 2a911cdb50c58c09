//! Checks that the parts of a definition fit together, and fit its tree.

use std::path::Path;

use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::probe::ProbeAction;

use super::key_hints::is_original_key;
use super::measuring::Scaling;
use super::mistakes::{
    Mistake, bad_times, check_program, goes_up, is_name, is_outside, missing_file, mistakes_if,
};
use super::types::*;
use super::values::MEMORY_BYTES_MIN;
use super::{Build, Reload, ReloadBy, Runs};
use crate::nearest::nearest;
use crate::placeholders::secret_names;
use crate::problem::Problem;

const PORTS_MAX: usize = 16;
const RELEASE_VARIABLES: [&str; 9] = [
    "SWELL_COMPONENT",
    "SWELL_SLOT",
    "SWELL_VERSION",
    "SWELL_FROM_VERSION",
    "SWELL_TO_VERSION",
    "SWELL_REPLAY_UNIX_MS",
    "SWELL_REPLAY_BASE_UNIX_MS",
    "SWELL_REPLAY_LATER_UNIX_MS",
    "SWELL_MODEL_URL",
];
const FOLDER_VARIABLES: [&str; 3] = ["STATE_DIRECTORY", "CACHE_DIRECTORY", "LOGS_DIRECTORY"];
const RUNNER_VARIABLES: [&str; 7] = [
    "LISTEN_FDS",
    "LISTEN_PID",
    "LISTEN_FDNAMES",
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "CREDENTIALS_DIRECTORY",
];

/// Joins a prefix and a name into a variable's name, such as `SWELL_PORT_HTTP`.
pub fn variable_name(prefix: &str, name: &str) -> String {
    format!(
        "{prefix}_{}",
        name.to_ascii_uppercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
    )
}

pub fn is_secret_name(name: &str) -> bool {
    is_name(name, "_-.") && !name.ends_with(".previous")
}

impl Definition {
    /// Finds keys that do not go together. A machine checks this again after its overrides.
    pub fn contradictions(&self) -> Vec<Mistake> {
        let agent_opens = self.ports.iter().any(|port| port.opened_by == OpenedBy::Agent);
        let overlaps = self.switch_mode() == SwitchMode::Overlap;
        let is_single = self.is_single();
        let Resources { cpu, cpu_max, memory, memory_max, gpu_memory, .. } = self.resources;
        let clashes = |(index, port): (usize, &Port)| {
            self.ports[..index].iter().any(|other| other.address == port.address && port.address.port() > 0)
        };
        let mut found = mistakes_if(&[
            (
                self.runs.opens_own_ports() && agent_opens,
                "ports",
                "a unit or a container opens its ports itself",
            ),
            (
                !self.has_process() && (agent_opens || self.live.is_some()),
                "run",
                "ports and probes need `run`, `unit` or `image`",
            ),
            (overlaps && is_single, "switch", "versions that open a port or are a unit cannot overlap"),
            (
                overlaps && self.state.is_some() && !self.hooks.commands.contains_key(&Hook::Backup),
                "switch",
                "versions with [state] overlap only with a `backup` hook",
            ),
            (
                self.hooks.commands.contains_key(&Hook::Replay) != self.replayed_log().is_some(),
                "state.log",
                "`state.log` and the `replay` hook need each other",
            ),
            (
                self.instances.max > 1 && is_single,
                "instances",
                "several instances need ports that the agent opens, or opened_by = \"proxy\"",
            ),
            (cpu_max.is_some() && cpu > cpu_max, "resources.cpu", "`cpu` is above `cpu_max`"),
            (
                memory_max.is_some() && memory > memory_max,
                "resources.memory",
                "`memory` is above `memory_max`",
            ),
            (
                memory.iter().chain(&memory_max).chain(&gpu_memory).any(|bytes| *bytes < MEMORY_BYTES_MIN),
                "resources",
                "memory below 1 MB is too little: add a unit, like \"256 MiB\"",
            ),
            (
                self.scaling.as_ref().is_some_and(Scaling::has_tiny_memory),
                "scaling.memory",
                "memory below 1 MB is too little: add a unit, like \"256 MiB\"",
            ),
            (
                self.reload != Reload::default() && (self.config.is_empty() || !self.has_process()),
                "reload",
                "`reload` belongs to the service that reads the settings, beside config = [\"NAME\"]",
            ),
            (
                self.has_network_policy() && !self.has_process() && !self.installs.is_machine_wide(),
                "ports",
                "`from` is for the release's own ports, and it runs nothing",
            ),
            (self.ports.len() > PORTS_MAX, "ports", "there are more than 16 ports"),
            (self.ports.iter().enumerate().any(clashes), "ports", "two ports have the same address"),
        ]);
        found.extend(self.proxy_contradictions());
        found.extend(self.host_contradictions());
        found.extend(self.replica_contradictions());
        found.extend(self.failover_mistakes());
        found.extend(self.disposable_state_contradictions());
        found.extend(self.runs.contradictions(self));
        found.extend(self.installs.contradictions(self));
        found
    }

    /// The path of the readiness probe, if that goes to the first port that the agent opens.
    pub fn ready_path(&self) -> Option<&str> {
        let Ready::Probe { probe, .. } = &self.ready else { return None };
        let ProbeAction::Http { port, path } = &probe.action else { return None };
        (self.ports.iter().find(|port| port.opened_by == OpenedBy::Agent)?.address.port() == *port)
            .then_some(path)
    }

    /// Finds values that are wrong by themselves.
    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let ready = if let Ready::Settle(time) = self.ready { time } else { self.ready.within() };
        let mut folders = self.state.iter().flat_map(|state| &state.folders);
        let mut found = mistakes_if(&[
            (
                !self.ports.iter().all(|port| is_name(&port.name, "_-")),
                "ports",
                "a port's name has only letters, digits, _ and -",
            ),
            (
                !self.needs_programs.iter().all(|program| is_name_or_absolute(program)),
                "needs_programs",
                "write names like \"ffmpeg\", or paths that begin with /",
            ),
            (
                !self.all_secrets().into_iter().all(is_secret_name),
                "secrets",
                "write names like \"db-password\", and no paths or values",
            ),
            (
                self.sandbox.writable.iter().any(|path| path.is_relative() || goes_up(path)),
                "writable",
                "these paths begin with / and have no `..`",
            ),
            (
                folders.any(|path| goes_up(path) || path.to_string_lossy().starts_with(['$', '~'])),
                "state.folders",
                "write a directory inside $STATE_DIRECTORY, like \"db\", or an absolute path",
            ),
            (
                self.heal.as_ref().is_some_and(|heal| !heal.then.is_sorted_by(|step, next| step < next)),
                "heal.then",
                "the order is repair, previous, stop, each at most once",
            ),
            (
                self.fallback
                    .as_deref()
                    .is_some_and(|page| is_outside(page) || !matches!(self.runs, Runs::Folder(_))),
                "fallback",
                "`fallback` is a page inside the directory of `serve`, like \"index.html\"",
            ),
            (
                !self.tasks.keys().all(|name| is_name(name, "_-:")),
                "tasks",
                "a task's name has only letters, digits, _, - and :",
            ),
        ]);
        found.extend(self.build.iter().flat_map(Build::bad_values));
        found.extend(self.state.iter().flat_map(State::bad_values));
        found.extend(self.bad_project_state());
        found.extend(self.bad_host_values());
        found.extend(self.installs.bad_values());
        found.extend(self.runs.bad_values());
        found.extend(bad_times(&[
            ("grace", self.grace),
            ("watchdog", self.watchdog),
            ("ready", Some(ready)),
            ("hooks.timeout", Some(self.hooks.timeout)),
        ]));
        for (name, value) in &self.environment {
            if let Some(why) = self.bad_variable(name, value) {
                found.push((format!("environment.{name}"), why));
            }
        }
        for (key, words) in self.commands() {
            if let Some(why) = self.bad_command(words) {
                found.push((key, why));
            }
        }
        found
    }

    /// Says what is wrong with an entry of `[environment]`, if anything.
    fn bad_variable(&self, name: &str, value: &str) -> Option<String> {
        if name.starts_with("SWELL_") || FOLDER_VARIABLES.contains(&name) || RUNNER_VARIABLES.contains(&name)
        {
            return Some(format!("{name} is set by the agent"));
        }
        // Containers take more names: Elasticsearch's image reads `discovery.type`.
        if self.container().is_some() && is_name(name.trim_start_matches('.'), "_-.:/") {
            return self.bad_word(value);
        }
        if !is_name(name, "_") || name.starts_with(char::is_numeric) {
            return Some(format!("{name:?} is not a variable's name"));
        }
        // Releases that are older than these headings may have such variables.
        if is_original_key(name) && !["metrics", "scaling", "model", "boot"].contains(&name) {
            return Some(format!("`{name}` belongs above the first heading in brackets"));
        }
        self.bad_word(value)
    }

    /// Says what is wrong with a command, if anything.
    fn bad_command(&self, words: &[String]) -> Option<String> {
        let runs_on_machine = self.container().is_none();
        if (runs_on_machine || words.is_empty())
            && let Some(why) = bad_command_line(words)
        {
            return Some(why);
        }
        words.iter().find_map(|word| self.bad_word(word))
    }

    /// Finds variables that look like the agent's and would reach the program unexpanded.
    fn bad_word(&self, word: &str) -> Option<String> {
        let ports = self
            .ports
            .iter()
            .flat_map(|port| ["SWELL_PORT", "SWELL_ADDRESS"].map(|prefix| variable_name(prefix, &port.name)));
        let named: Vec<String> = ports
            .chain(self.config.iter().map(|name| variable_name("SWELL_CONFIG", name.as_str())))
            .collect();
        let mut known: Vec<&str> =
            named.iter().map(String::as_str).chain(RELEASE_VARIABLES).chain(FOLDER_VARIABLES).collect();
        if self.container().is_some() {
            known.retain(|name| !FOLDER_VARIABLES.contains(name) && *name != "SWELL_SLOT");
        }

        if let Some(name) = word.strip_prefix('$').filter(|name| known.contains(name)) {
            return Some(format!("no shell reads this: write ${{{name}}}"));
        }
        let mut used = word.split("${").skip(1).filter_map(|part| Some(part.split_once('}')?.0));
        let is_wrong = |name: &&str| {
            !known.contains(name)
                && is_name(name, "_")
                && (name.starts_with("SWELL_") || name.starts_with("STATE_DIR"))
        };
        match used.find(is_wrong).map(|name| (name, nearest(name, &known))) {
            Some((name, Some(near))) => Some(format!("there is no variable {name}: did you mean {near}?")),
            Some((name, None)) => Some(format!("there is no variable {name}, only {}", known.join(", "))),
            None => word.contains('\0').then(|| "it holds a NUL character".to_owned()),
        }
    }

    /// Returns every command with its key, except the one that starts a container.
    pub fn commands(&self) -> Vec<(String, &[String])> {
        let mut commands: Vec<_> = self
            .hooks
            .commands
            .iter()
            .map(|(hook, words)| (format!("hooks.{}", hook.name()), &words[..]))
            .collect();
        commands.extend(self.tasks.iter().map(|(name, words)| (format!("tasks.{name}"), &words[..])));
        commands.extend(self.runs.command().map(|words| ("run".to_owned(), words)));
        commands.extend(self.reload.check.iter().map(|words| ("reload.check".to_owned(), &words[..])));
        if let ReloadBy::Command(words) = &self.reload.by {
            commands.push(("reload.command".to_owned(), words));
        }
        let ready = if let Ready::Probe { probe, .. } = &self.ready { Some(probe) } else { None };
        for (key, probe) in [("ready.exec", ready), ("live.exec", self.live.as_ref())] {
            if let Some(ProbeAction::Exec { command }) = probe.map(|probe| &probe.action) {
                commands.push((key.to_owned(), command));
            }
        }
        if let Some(Metric::Command { command, .. }) = self.scaling.as_ref().and_then(Scaling::queue) {
            commands.push(("scaling.queue".to_owned(), command));
        }
        commands.extend(self.runs.commands());
        commands.extend(self.installs.commands());
        commands
    }

    /// Finds files and programs that it names, and that `tree` does not supply.
    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        let mut found = self.installs.missing_files(tree);
        // A container's programs are in its image.
        if self.container().is_none() {
            for (key, words) in self.commands() {
                if let Some(program) = words.first()
                    && let Err(why) = check_program(tree, program)
                {
                    found.push((key, why.to_string()));
                }
            }
        }
        found.extend(self.runs.missing_files(tree));
        if let Runs::Folder(folder) = &self.runs
            && let Some(page) = &self.fallback
        {
            found.extend(missing_file("fallback", tree, &folder.join(page)));
        }
        found
    }
}

/// Finds a secret in a command, a missing program, or syntax that only a shell would understand.
fn bad_command_line(words: &[String]) -> Option<String> {
    if words.iter().any(|word| secret_names(word).next().is_some()) {
        let why = "every user can read a command line: put the secret into [environment], or read it from $CREDENTIALS_DIRECTORY";
        return Some(why.to_owned());
    }
    let program = words.first().map_or("", |program| program.trim());
    if program.is_empty() {
        return Some("it must name a program".to_owned());
    }

    let line = words.join(" ");
    let needs_shell = words.iter().any(|word| ["&&", "||", "|", ">", ">>", "2>&1"].contains(&word.as_str()));
    if needs_shell {
        return Some(format!("no shell reads this: write {:?}", ["sh", "-c", &line]));
    }
    let holds_arguments = program.contains(" -") || program.contains(' ') && !program.starts_with(['.', '/']);
    if holds_arguments {
        let split: Vec<&str> = line.split_whitespace().collect();
        return Some(format!("write each word by itself, as in {split:?}"));
    }
    None
}

/// Checks that each `check` of the plan can run. Otherwise the mistake would show only after machines have the release.
pub(crate) fn check_gate_programs(plan: &Plan, tree: &Path) -> Result<(), Problem> {
    let of_rings = plan.rings.iter().map(|ring| (format!("environment {}", ring.name), &ring.check));
    for (whose, check) in of_rings.chain([("the canary".to_owned(), &plan.canary.check)]) {
        let Some(program) = check.as_ref().and_then(|check| check.command.first()) else { continue };
        check_program(tree, program).map_err(|why| {
            let what = format!("the check of {whose} cannot run");
            Problem::bad_input(what, why, "correct `check` in the plan, or the file in the tree")
        })?;
    }
    Ok(())
}

fn is_name_or_absolute(program: &str) -> bool {
    program.starts_with('/') || (!program.is_empty() && !program.contains(['/', '*', ' ']))
}
