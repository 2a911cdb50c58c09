//! Translates a [`Program`] into the options of `podman create` and `docker create`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::definition::Resources;
use tokio::process::Command;

use super::engine::Engine;
use super::setup::{Role, Setup};
use super::volumes::{self, Mount};
use crate::service::runner::Program;
use crate::service::sandbox::config_folders;
use crate::service::sandbox::secrets::{self, PrivateFolder, Reader};

const SECRETS_INSIDE: &str = "/run/swell/secrets";
const NOTIFY_INSIDE: &str = "/run/swell/notify";
/// The engines read lines of up to 64 KiB from a file of variables.
const LINE_MAX: usize = 60_000;
/// Variables that begin so act on an engine's client, or on any program.
const OF_CLIENTS: [&str; 8] = ["LD_", "DOCKER", "CONTAINER", "PODMAN", "XDG_", "GCONV", "HOME", "TMP"];

/// By this label, probes find the container that serves a version.
pub(super) fn version_label(program: &Program) -> String {
    format!("swell.serves={}", program.slot.file_name().unwrap_or_default().display())
}

/// The words, with the secrets that they name.
pub(super) fn fill_in(words: &[String], program: &Program) -> io::Result<Vec<String>> {
    words.iter().map(|word| secrets::fill_in_text(word, &program.secrets)).collect()
}

/// Adds the options, the image and the command. Writes the files that they refer to into `private`.
pub(super) fn add_all(
    command: &mut Command,
    (engine, image): (&Engine, &str),
    program: &Program,
    private: &PrivateFolder,
    notify: &Path,
) -> io::Result<()> {
    let mut environment = program.environment.clone();
    let setup = program.container.as_deref();
    let mut mounts = folders(program);
    // The runner's copies are readable only by root, and under systemd invisible to the engine.
    let copies =
        (!program.secrets.is_empty()).then(|| private.copy_secrets(&program.secrets, Reader::Container));
    match (setup, copies.transpose()?) {
        (Some(setup), copies) => {
            mounts.extend(volumes::mounts(setup, &program.slot, &copies.unwrap_or_default())?);
            let has_files = !setup.secret_files.is_empty();
            environment
                .extend(has_files.then(|| (secrets::VARIABLE.to_owned(), volumes::SECRETS.to_owned())));
        }
        (None, Some(copies)) => {
            mounts.push(Mount::own(copies, SECRETS_INSIDE, false));
            environment.insert(secrets::VARIABLE.to_owned(), SECRETS_INSIDE.to_owned());
        }
        (None, None) => {}
    }
    if program.notify_within.is_some() || program.watchdog.is_some() {
        mounts.push(Mount::own(notify.to_owned(), NOTIFY_INSIDE, true));
        environment.insert("NOTIFY_SOCKET".to_owned(), NOTIFY_INSIDE.to_owned());
    }
    if let Some(interval) = program.watchdog {
        environment.insert("WATCHDOG_USEC".to_owned(), interval.as_micros().to_string());
    }
    // The runner keeps the output. The engine needs the grace when it is stopped itself.
    command.args(["--pull=never", "--log-driver=none", &format!("--stop-timeout={}", seconds(program))]);
    command.args(mounts.iter().map(|mount| mount.option(engine)));
    command.args([read_only_root(program, &mounts), privileges(program), limits(program.resources)].concat());
    let hidden = secrets::fill_in(&program.secret_variables, &program.secrets)?;
    add_variables(command, &environment, &hidden, &private.path().join("environment"))?;
    let Some(setup) = setup else {
        command.args(["--network=host", "--", image]).args(&program.command);
        return Ok(());
    };
    command.args(fill_in(&of_its_own(engine, setup, program), program)?);
    // A hook names its program itself.
    let replaced = if setup.role == Role::Once { Some(&[][..]) } else { setup.own.entrypoint.as_deref() };
    let mut words = fill_in(&[replaced.unwrap_or_default(), &program.command].concat(), program)?.into_iter();
    command.args(replaced.map(|_| format!("--entrypoint={}", words.next().unwrap_or_default())));
    command.args(["--", image]).args(words);
    Ok(())
}

pub(super) fn seconds(program: &Program) -> u128 {
    program.grace.as_millis().div_ceil(1000)
}

fn of_its_own(engine: &Engine, setup: &Setup, program: &Program) -> Vec<String> {
    let is_service = setup.serving().is_some();
    let given = setup.own.options.iter().filter(|option| is_service || !option.starts_with("--publish="));
    let mut options: Vec<String> = given.flat_map(|option| spelled_for(engine, option)).collect();
    // The agent asks for itself.
    options.push("--no-healthcheck".to_owned());
    options.extend(setup.user.iter().map(|user| format!("--user={user}")));
    options.extend(setup.no_new_privileges.then(|| "--security-opt=no-new-privileges".to_owned()));
    if let Some(serving) = setup.serving() {
        options.push(format!("--label={}", version_label(program)));
        let for_proxy =
            serving.proxied.iter().filter(|_| !reaches_containers()).map(|port| format!("127.0.0.1::{port}"));
        options.extend(
            serving.published.iter().cloned().chain(for_proxy).map(|ports| format!("--publish={ports}")),
        );
    }
    options
}

/// Whether the machine can connect to a container's own address. That of a rootless engine lies in a namespace.
pub(super) fn reaches_containers() -> bool {
    rustix::process::geteuid().is_root()
}

/// Podman finds GPUs by the Container Device Interface.
fn spelled_for(engine: &Engine, option: &str) -> Vec<String> {
    let Some(gpus) = option.strip_prefix("--gpus=") else { return vec![option.to_owned()] };
    let listed = gpus.trim_matches('"').strip_prefix("device=");
    let ids: Vec<String> = match (listed, gpus.parse::<u8>()) {
        (Some(ids), _) if !engine.is_podman() => return vec![format!("--gpus=\"device={ids}\"")],
        _ if !engine.is_podman() => return vec![option.to_owned()],
        (Some(ids), _) => ids.split(',').map(str::to_owned).collect(),
        (None, Ok(count)) => (0..count).map(|index| index.to_string()).collect(),
        (None, Err(_)) => vec!["all".to_owned()],
    };
    ids.iter().map(|id| format!("--device=nvidia.com/gpu={id}")).collect()
}

/// Every user can read a command line, so it gets only plain values that the file's format cannot hold. Such a secret
/// goes through the client's own environment.
fn add_variables(
    command: &mut Command,
    plain: &BTreeMap<String, String>,
    hidden: &BTreeMap<String, String>,
    file: &Path,
) -> io::Result<()> {
    let mut lines = String::new();
    for (name, value) in plain.iter().chain(hidden) {
        let line = format!("{name}={value}");
        if line.len() <= LINE_MAX && !line.contains(['\n', '\r']) {
            lines.extend([&line, "\n"]);
        } else if !hidden.contains_key(name) {
            command.arg(format!("--env={line}"));
        } else if name.ends_with("PATH") || OF_CLIENTS.iter().any(|start| name.starts_with(start)) {
            return Err(io::Error::other(format!(
                "a container takes the secret in {name} only as a file: it is long, or has line ends"
            )));
        } else {
            command.arg(format!("--env={name}")).env(name, value);
        }
    }
    command.arg(format!("--env-file={}", file.display()));
    std::fs::write(file, lines)
}

/// These have the same path inside as outside, so the variables that name them hold.
fn folders(program: &Program) -> Vec<Mount> {
    let version = program.container.is_none().then(|| program.slot.clone());
    let readable = config_folders(&program.environment).chain(version).map(|path| (path, false));
    let writable = program.sandbox.writable.iter().map(|path| (path.clone(), true));
    let all: BTreeMap<PathBuf, bool> = readable.chain(writable).collect();
    // The version lies in components/NAME/slots of the agent's data.
    let data = program.slot.ancestors().nth(4).unwrap_or(&program.slot);
    let mount = |(path, is_writable): (PathBuf, bool)| Mount {
        relabels: path.starts_with(data),
        ..Mount::own(path.clone(), &path.to_string_lossy(), is_writable)
    };
    all.into_iter().map(mount).collect()
}

fn read_only_root(program: &Program, mounts: &[Mount]) -> Vec<String> {
    let given = || program.container.iter().flat_map(|setup| setup.own.option_values("--tmpfs"));
    let is_free = |path: &&str| {
        mounts.iter().all(|mount| mount.target != *path)
            && given().all(|one| one.split(':').next() != Some(path))
    };
    let temporary =
        ["/tmp", "/var/tmp"].into_iter().filter(is_free).map(|path| format!("--tmpfs={path}:exec,mode=1777"));
    std::iter::once("--read-only".to_owned())
        .chain(temporary)
        .filter(|_| program.sandbox.read_only_root)
        .collect()
}

fn privileges(program: &Program) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(account) = &program.account {
        options.push(format!("--user={}:{}", account.uid(), account.gid()));
        options.extend(account.groups().iter().map(|group| format!("--group-add={group}")));
        if account.no_new_privileges() {
            options.push("--security-opt=no-new-privileges".to_owned());
        }
    }
    if let Some(names) = &program.sandbox.capabilities {
        options.push("--cap-drop=ALL".to_owned());
        options.extend(names.iter().map(|name| format!("--cap-add={name}")));
    }
    options
}

fn limits(resources: Resources) -> Vec<String> {
    let options = [
        // The kernel takes these shares, and no quota below a hundredth of a core.
        resources.cpu.map(|cpu| format!("--cpu-shares={}", (u64::from(cpu) * 1024 / 1000).clamp(2, 262_144))),
        resources.cpu_max.map(|cpu| format!("--cpu-quota={}", u64::from(cpu.max(10)) * 100)),
        resources.cpu_max.map(|_| "--cpu-period=100000".to_owned()),
        resources.memory.map(|bytes| format!("--memory-reservation={bytes}")),
        resources.memory_max.map(|bytes| format!("--memory={bytes}")),
    ];
    options.into_iter().flatten().collect()
}
