//! Checks that the parts of a definition fit together, and fit its tree.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};
use std::time::Duration;

use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::probe::ProbeAction;

use super::measuring::Scaling;
use super::model::*;
use super::{BootEntry, Reload, ReloadBy, ValidationBy};
use crate::contents::ignoring::{IGNORE_FILE, Ignoring};
use crate::nearest::nearest;
use crate::placeholders::secret_names;
use crate::problem::Problem;
use crate::tree_files::is_executable;
use crate::validation::read_cases;

const PORTS_MAX: usize = 16;
const TIME_MAX: Duration = Duration::from_secs(86_400);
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

/// A dotted key, and what is wrong with it.
pub type Mistake = (String, String);

/// Such as `SWELL_PORT_HTTP`.
pub fn variable_name(prefix: &str, name: &str) -> String {
    format!(
        "{prefix}_{}",
        name.to_ascii_uppercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
    )
}

fn is_name(name: &str, more: &str) -> bool {
    (1..=128).contains(&name.len())
        && !name.starts_with(['.', '-'])
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || more.contains(letter))
}

pub fn is_secret_name(name: &str) -> bool {
    is_name(name, "_-.") && !name.ends_with(".previous")
}

fn goes_up(path: &Path) -> bool {
    path.components().any(|part| part == Component::ParentDir)
}

fn broken(rules: &[(bool, &str, &str)]) -> Vec<Mistake> {
    rules
        .iter()
        .filter(|(is_broken, ..)| *is_broken)
        .map(|(_, key, why)| ((*key).to_owned(), (*why).to_owned()))
        .collect()
}

impl Definition {
    /// Checked again after a machine's overrides.
    pub fn contradictions(&self) -> Vec<Mistake> {
        let opens = |who| self.ports.iter().any(|port| port.opened_by == who);
        let (overlaps, has_unit) = (self.switch_mode() == SwitchMode::Overlap, self.unit.is_some());
        let is_single = self.is_single();
        let is_confined = self.resources != Resources::default()
            || self.sandbox != Sandbox::default()
            || self.watchdog.is_some();
        let Resources { cpu, cpu_max, memory, memory_max, gpu_memory } = self.resources;
        let clashes = |(index, port): (usize, &Port)| {
            self.ports[..index].iter().any(|other| other.address == port.address && port.address.port() > 0)
        };
        broken(&[
            (
                has_unit && (!self.run.is_empty() || self.image.is_some()),
                "unit",
                "`unit` takes the place of `run` and `image`",
            ),
            (
                has_unit && is_confined,
                "unit",
                "limits, sandbox and watchdog of an existing unit belong in that unit",
            ),
            (
                (has_unit || self.image.is_some()) && opens(OpenedBy::Agent),
                "ports",
                "a unit or a container opens its ports itself",
            ),
            (
                !self.has_process() && (opens(OpenedBy::Agent) || self.live.is_some()),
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
                self.instances.max > 1 && is_single,
                "instances",
                "several instances need ports that the agent opens",
            ),
            (cpu_max.is_some() && cpu > cpu_max, "resources.cpu", "`cpu` is above `cpu_max`"),
            (
                memory_max.is_some() && memory > memory_max,
                "resources.memory",
                "`memory` is above `memory_max`",
            ),
            (
                memory.iter().chain(&memory_max).chain(&gpu_memory).any(|bytes| *bytes < 1_000_000),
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
                self.image.is_some() && self.reload.by != ReloadBy::Restart,
                "reload",
                "a container sees new settings only after a restart",
            ),
            (self.flags.is_some() && !self.is_settings(), "flags", "`flags` needs kind = \"config\""),
            (
                self.judged_by.is_some() && !self.is_settings(),
                "judged_by",
                "`judged_by` needs kind = \"config\"",
            ),
            (
                self.model.is_some()
                    && (self.run.is_empty() || self.image.is_some() || self.ports.is_empty()),
                "model",
                "[model] needs a server in `run`, and its port in [ports]",
            ),
            (
                self.model.is_some() && self.ready_path().is_none() && !self.is_ready_by_command(),
                "model",
                "[model] needs [ready] with an `http` path on the first port, or with `exec`, which passes once the weights are loaded",
            ),
            (
                self.proxied_model().is_some() && opens(OpenedBy::Program),
                "ports",
                "a model's proxy opens its ports: take `opened_by` out, and let the server listen on ${SWELL_PORT_…}",
            ),
            (
                !overlaps
                    && self.model.as_ref().is_some_and(|model| model.shadow.is_some() || model.ab.is_some()),
                "model",
                "`shadow` and `ab` need two versions side by side: write switch = \"overlap\"",
            ),
            (
                self.boot.is_some() && self.kind != Some(ComponentKind::Kernel),
                "kind",
                "with [boot], the kind is \"kernel\" or \"system\"",
            ),
            (
                self.boot.is_some()
                    && (self.has_process()
                        || self.user.is_some()
                        || !self.packages.is_empty()
                        || !self.hooks.commands.is_empty()),
                "boot",
                "[boot] has its own hooks, and no `run`, `unit`, `image`, `packages` or `user`",
            ),
            (self.ports.len() > PORTS_MAX, "ports", "there are more than 16 ports"),
            (self.ports.iter().enumerate().any(clashes), "ports", "two ports have the same address"),
        ])
    }

    /// The path of the readiness probe, if that goes to the first port.
    pub fn ready_path(&self) -> Option<&str> {
        let Ready::Probe { probe, .. } = &self.ready else { return None };
        let ProbeAction::Http { port, path } = &probe.action else { return None };
        (self.ports.first()?.address.port() == *port).then_some(path)
    }

    fn is_ready_by_command(&self) -> bool {
        matches!(&self.ready, Ready::Probe { probe, .. } if matches!(probe.action, ProbeAction::Exec { .. }))
    }

    fn validation_by(&self) -> Option<&ValidationBy> {
        Some(&self.model.as_ref()?.validation.as_ref()?.by)
    }

    fn validation_file(&self) -> Option<&Path> {
        if let ValidationBy::File(file) = self.validation_by()? { Some(file) } else { None }
    }

    fn boot_entry(&self) -> Option<&BootEntry> {
        self.boot.as_ref()?.entry.as_ref()
    }

    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let (Ready::Settle(ready) | Ready::Notify { within: ready } | Ready::Probe { within: ready, .. }) =
            self.ready;
        let is_outside = |file: &Path| file.is_absolute() || goes_up(file);
        let mut folders = self.state.iter().flat_map(|state| &state.folders);
        let mut found = broken(&[
            (
                self.unit.as_ref().is_some_and(|unit| !is_name(unit, "_-.@:\\")),
                "unit",
                "this is not a unit's name, like \"nginx.service\"",
            ),
            (
                !self.ports.iter().all(|port| is_name(&port.name, "_-")),
                "ports",
                "a port's name has only letters, digits, _ and -",
            ),
            (
                !self.all_secrets().into_iter().all(is_secret_name),
                "secrets",
                "write names like \"db-password\", and no paths or values",
            ),
            (self.flags.as_deref().is_some_and(is_outside), "flags", "the file must be inside the tree"),
            (
                self.packages.iter().any(|file| is_outside(file)),
                "packages",
                "a package must be inside the tree",
            ),
            (self.image.as_deref().is_some_and(is_outside), "image", "an image must be inside the tree"),
            (
                self.validation_file().is_some_and(is_outside),
                "model.validation",
                "the file must be inside the tree",
            ),
            (
                self.boot_entry()
                    .is_some_and(|entry| entry.files().chain(entry.modules.as_deref()).any(is_outside)),
                "boot",
                "kernel, initrd and modules must be inside the tree",
            ),
            (
                self.sandbox.writable.iter().any(|path| path.is_relative() || goes_up(path)),
                "writable",
                "these paths begin with / and have no `..`",
            ),
            (
                folders.any(|path| goes_up(path) || path.to_string_lossy().starts_with(['$', '~'])),
                "state.folders",
                "write a folder inside $STATE_DIRECTORY, like \"db\", or a whole path",
            ),
            (
                self.heal.as_ref().is_some_and(|heal| !heal.then.is_sorted_by(|one, next| one < next)),
                "heal.then",
                "the order is repair, previous, stop, each at most once",
            ),
        ]);
        let times = [
            ("grace", self.grace),
            ("watchdog", self.watchdog),
            ("ready", Some(ready)),
            ("hooks.timeout", Some(self.hooks.timeout)),
            ("boot.timeout", self.boot.as_ref().map(|boot| boot.timeout)),
            (
                "model.validation",
                self.model.as_ref().and_then(|model| Some(model.validation.as_ref()?.timeout)),
            ),
            ("model.drift", self.model.as_ref().and_then(|model| Some(model.drift?.lasts))),
        ];
        for (key, _) in
            times.iter().filter(|(_, time)| time.is_some_and(|time| time.is_zero() || time > TIME_MAX))
        {
            found.push(((*key).to_owned(), "the time must be from 1 ms to a day".to_owned()));
        }
        for (name, value) in &self.environment {
            let is_reserved = name.starts_with("SWELL_")
                || FOLDER_VARIABLES.iter().chain(&RUNNER_VARIABLES).any(|own| own == name);
            let why = match () {
                () if is_reserved => Some(format!("{name} is set by the agent")),
                () if !is_name(name, "_") || name.starts_with(char::is_numeric) => {
                    Some(format!("{name:?} is not a variable's name"))
                }
                // Releases that are older than these headings may have such variables.
                () if super::file::is_top_level_key(name)
                    && !["metrics", "scaling", "model", "boot"].contains(&name.as_str()) =>
                {
                    Some(format!("`{name}` belongs above the first heading in brackets"))
                }
                () => self.bad_word(value),
            };
            found.extend(why.map(|why| (format!("environment.{name}"), why)));
        }
        for (key, words) in self.commands() {
            let why = bad_command(words).or_else(|| words.iter().find_map(|word| self.bad_word(word)));
            found.extend(why.map(|why| (key, why)));
        }
        found
    }

    /// Finds variables that look like the agent's and would reach the program unexpanded.
    fn bad_word(&self, word: &str) -> Option<String> {
        let fixed = [
            "SWELL_COMPONENT",
            "SWELL_SLOT",
            "SWELL_VERSION",
            "SWELL_FROM_VERSION",
            "SWELL_TO_VERSION",
            "SWELL_MODEL_URL",
        ];
        let ports = self
            .ports
            .iter()
            .flat_map(|port| ["SWELL_PORT", "SWELL_ADDRESS"].map(|prefix| variable_name(prefix, &port.name)));
        let named: Vec<String> = ports
            .chain(self.config.iter().map(|name| variable_name("SWELL_CONFIG", name.as_str())))
            .collect();
        let known: Vec<&str> =
            named.iter().map(String::as_str).chain(fixed).chain(FOLDER_VARIABLES).collect();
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

    /// All that run on the machine itself, by key.
    pub(crate) fn commands(&self) -> Vec<(String, &[String])> {
        let mut all: Vec<_> = self
            .hooks
            .commands
            .iter()
            .map(|(hook, words)| (format!("hooks.{}", hook.name()), &words[..]))
            .collect();
        all.extend((!self.run.is_empty() && self.image.is_none()).then(|| ("run".to_owned(), &self.run[..])));
        all.extend(self.reload.check.iter().map(|words| ("reload.check".to_owned(), &words[..])));
        if let ReloadBy::Command(words) = &self.reload.by {
            all.push(("reload.command".to_owned(), words));
        }
        let ready = if let Ready::Probe { probe, .. } = &self.ready { Some(probe) } else { None };
        for (key, probe) in [("ready.exec", ready), ("live.exec", self.live.as_ref())] {
            if let Some(ProbeAction::Exec { command }) = probe.map(|probe| &probe.action) {
                all.push((key.to_owned(), command));
            }
        }
        if let Some(Metric::Command { command, .. }) = self.scaling.as_ref().and_then(Scaling::queue) {
            all.push(("scaling.queue".to_owned(), command));
        }
        if let Some(ValidationBy::Command(command)) = self.validation_by() {
            all.push(("model.validation".to_owned(), command));
        }
        let of_boot = self.boot.iter().flat_map(|boot| &boot.hooks);
        all.extend(of_boot.map(|(hook, words)| (format!("boot.{}", hook.name()), &words[..])));
        all
    }

    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        let archives = self
            .packages
            .iter()
            .map(|file| ("packages", file.as_path()))
            .chain(self.image.as_deref().map(|file| ("image", file)))
            .chain(self.boot_entry().into_iter().flat_map(BootEntry::files).map(|file| ("boot", file)));
        let mut found: Vec<Mistake> = archives
            .filter_map(|(key, file)| Some((key.to_owned(), check_file(tree, file).err()?)))
            .collect();
        found.extend(
            self.commands()
                .into_iter()
                .filter_map(|(key, words)| Some((key, check_program(tree, words.first()?).err()?))),
        );
        if let (Some(model), Some(file)) = (&self.model, self.validation_file()) {
            let read = check_file(tree, file).map_err(|why| vec![why]).and_then(|()| {
                let named = |why| format!("{}: {why}", file.display());
                let cases = read_cases(&tree.join(file), &model.answers)
                    .map_err(|all| all.into_iter().map(named).collect::<Vec<_>>())?;
                let has_limit = model.validation.as_ref().is_some_and(|one| one.at_least.is_some());
                match has_limit && cases.iter().all(|case| case.expect.is_none()) {
                    true => Err(vec![named(
                        "no line has `expect`, so there is no score for `at_least`".to_owned(),
                    )]),
                    false => Ok(()),
                }
            });
            found.extend(read.err().into_iter().flatten().map(|why| ("model.validation".to_owned(), why)));
        }
        if let Some(modules) = self.boot_entry().and_then(|entry| entry.modules.as_ref())
            && !tree.join(modules).join("modules.dep").is_file()
        {
            let why = "has no modules.dep: name the folder of one kernel, like \"modules/6.12.0\", and run depmod on it";
            found.push(("boot.modules".to_owned(), format!("{} {why}", modules.display())));
        }
        found
    }
}

fn bad_command(words: &[String]) -> Option<String> {
    let program = words.first().map_or("", |program| program.trim());
    let needs_shell = words.iter().any(|word| ["&&", "||", "|", ">", ">>", "2>&1"].contains(&word.as_str()));
    match () {
        () if words.iter().any(|word| secret_names(word).next().is_some()) => Some(
            "every user can read a command line: put the secret into [environment], or read it from $CREDENTIALS_DIRECTORY"
                .to_owned(),
        ),
        () if program.is_empty() => Some("it must name a program".to_owned()),
        () if needs_shell => Some(format!("no shell reads this: write {:?}", ["sh", "-c", &words.join(" ")])),
        () if program.contains(" -") || program.contains(' ') && !program.starts_with(['.', '/']) => {
            Some(format!(
                "write each word by itself, as in {:?}",
                words.join(" ").split_whitespace().collect::<Vec<_>>()
            ))
        }
        () => None,
    }
}

/// Otherwise the mistake would show only after the whole ring has the release.
pub(crate) fn check_ring_programs(plan: &Plan, tree: &Path) -> Result<(), Problem> {
    for ring in &plan.rings {
        let Some(program) = ring.check.as_ref().and_then(|check| check.command.first()) else { continue };
        check_program(tree, program).map_err(|why| {
            let what = format!("the check of ring {} cannot run", ring.name);
            Problem::bad_input(what, why, "correct `check` in the plan, or the file in the tree")
        })?;
    }
    Ok(())
}

fn check_program(tree: &Path, program: &str) -> Result<(), String> {
    let (name, file) = (program.trim_start_matches("${SWELL_SLOT}/"), |name| tree.join(name));
    if !program.contains('/') && file(name).is_file() {
        return Err(format!("{name} would be looked up in PATH: write ./{name} for the file in the tree"));
    }
    if !program.contains('/') || name.starts_with(['/', '$']) {
        return Ok(());
    }
    check_file(tree, Path::new(name))?;
    if !file(name).metadata().is_ok_and(|found| is_executable(found.permissions().mode())) {
        return Err(format!("{name} is not executable: run `chmod +x` on it"));
    }
    let mut head = Vec::new();
    std::fs::File::open(file(name))
        .and_then(|file| file.take(256).read_to_end(&mut head))
        .map_err(|error| format!("{name}: {error}"))?;
    match head.split(|byte| *byte == b'\n').next() {
        Some([b'#', b'!', .., b'\r']) => {
            Err(format!("{name} has Windows line ends, so its interpreter would not be found"))
        }
        _ => Ok(()),
    }
}

fn check_file(tree: &Path, file: &Path) -> Result<(), String> {
    let (shown, path) = (file.display(), tree.join(file));
    match (path.canonicalize(), tree.canonicalize()) {
        (Ok(real), Ok(root))
            if !real.starts_with(&root) || path.read_link().is_ok_and(|target| target.is_absolute()) =>
        {
            Err(format!(
                "{shown} leads out of the tree, to {}: put the file there, or name it by its whole path",
                real.display()
            ))
        }
        (Ok(real), Ok(root))
            if [file, real.strip_prefix(&root).unwrap_or(file)]
                .iter()
                .any(|one| Ignoring::new(tree).hides(one)) =>
        {
            Err(format!("{shown} would be left out of the release: take it out of {IGNORE_FILE}"))
        }
        (Ok(real), _) if real.is_file() => Ok(()),
        _ => {
            let beside =
                path.parent().and_then(|folder| folder.read_dir().ok()).into_iter().flatten().flatten();
            let names: Vec<String> = beside
                .filter(|entry| entry.path().is_file())
                .filter_map(|entry| entry.file_name().into_string().ok())
                .collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let near = nearest(&file.file_name().unwrap_or_default().to_string_lossy(), &names);
            Err(format!(
                "the tree has no file {shown}{}",
                near.map(|near| format!(": did you mean {near}?")).unwrap_or_default()
            ))
        }
    }
}
