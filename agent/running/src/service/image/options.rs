//! Translates a [`Program`] into the options of `podman create` and `docker create`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::definition::Resources;
use tokio::process::Command;

use super::engine::Engine;
use super::labels;
use super::setup::{Role, Setup};
use super::volumes::{self, Access, Mount};
use crate::service::runner::Program;
use crate::service::sandbox::config_folders;
use crate::service::sandbox::secrets::{self, PrivateFolder, Reader};

/// Only a service's container has this label, and not that of a hook.
pub(super) const SERVES_LABEL: &str = "swell.serves";
/// Names a folder of public certificates, which a container sees at the same path.
pub const ROOTS_VARIABLE: &str = "SWELL_DATABASE_ROOTS";
const SECRETS_INSIDE: &str = "/run/swell/secrets";
const NOTIFY_INSIDE: &str = "/run/swell/notify";
/// The engines read lines of up to 64 KiB from a file of variables.
const LINE_MAX: usize = 60_000;
/// Variables that begin so act on an engine's client, or on any program.
const CLIENT_VARIABLE_PREFIXES: [&str; 8] =
    ["LD_", "DOCKER", "CONTAINER", "PODMAN", "XDG_", "GCONV", "HOME", "TMP"];

/// Returns the label by which probes find the container that serves a version.
pub(super) fn version_label(program: &Program) -> String {
    format!("{SERVES_LABEL}={}", program.slot.file_name().unwrap_or_default().display())
}

/// Replaces each `${secret:NAME}` in the words by that secret.
pub(super) fn fill_in_secrets(words: &[String], program: &Program) -> io::Result<Vec<String>> {
    words.iter().map(|word| secrets::fill_in_text(word, &program.secrets)).collect()
}

/// Adds the options, the image and the command. Writes the files that they refer to into `private`.
pub(super) fn add_all(
    command: &mut Command,
    engine: &Engine,
    image: &str,
    program: &Program,
    private: &PrivateFolder,
    notify: &Path,
) -> io::Result<()> {
    let mut environment = program.environment.clone();

    let mut mounts = folders(program)?;
    mount_volumes_and_secrets(program, private, &mut mounts, &mut environment)?;
    if let Some(roots) = program.environment.get(ROOTS_VARIABLE) {
        mounts.push(Mount::relabelled(roots.into(), roots, Access::ReadOnly));
    }
    if program.notify_within.is_some() || program.watchdog.is_some() {
        mounts.push(Mount::relabelled(notify.to_owned(), NOTIFY_INSIDE, Access::Writable));
        environment.insert("NOTIFY_SOCKET".to_owned(), NOTIFY_INSIDE.to_owned());
    }
    if let Some(interval) = program.watchdog {
        environment.insert("WATCHDOG_USEC".to_owned(), interval.as_micros().to_string());
    }

    // The engine needs the grace when it is stopped itself.
    command.args(["--pull=never", &format!("--stop-timeout={}", grace_seconds(program))]);
    command.args(log_options(engine, program));
    command.args(mounts.iter().map(|mount| mount.option(engine)));
    command.args([read_only_root(program, &mounts), privileges(program), limits(program.resources)].concat());
    let secret = secrets::fill_in(&program.secret_variables, &program.secrets)?;
    add_variables(command, &environment, &secret, &private.path().join("environment"))?;

    match &program.container {
        Some(setup) => {
            command.args(fill_in_secrets(&setup_options(engine, setup, program), program)?);
            add_image_and_command(command, image, setup, program)?;
        }
        None => {
            command.args(["--network=host", "--", image]).args(&program.command);
        }
    }
    Ok(())
}

/// The runner keeps the output. For `docker logs`, the engine keeps up to 10 MB of a service's too.
fn log_options(engine: &Engine, program: &Program) -> &'static [&'static str] {
    if program.container.as_ref().is_some_and(|setup| setup.serving().is_none()) {
        &["--log-driver=none"]
    } else if engine.is_podman() {
        &["--log-driver=k8s-file", "--log-opt=max-size=10mb"]
    } else {
        &["--log-driver=json-file", "--log-opt=max-size=5m", "--log-opt=max-file=2"]
    }
}

/// Adds the mounts of the program's volumes and secrets, and the variable that says where the secrets are.
fn mount_volumes_and_secrets(
    program: &Program,
    private: &PrivateFolder,
    mounts: &mut Vec<Mount>,
    environment: &mut BTreeMap<String, String>,
) -> io::Result<()> {
    // The runner's copies are readable only by root, and under systemd invisible to the engine.
    let copies = if program.secrets.is_empty() {
        None
    } else {
        Some(private.copy_secrets(&program.secrets, Reader::Container)?)
    };

    if let Some(setup) = &program.container {
        mounts.extend(volumes::mounts(setup, program, &copies.unwrap_or_default())?);
        if !setup.secret_files.is_empty() {
            environment.insert(secrets::VARIABLE.to_owned(), volumes::SECRETS.to_owned());
        }
    } else if let Some(copies) = copies {
        mounts.push(Mount::relabelled(copies, SECRETS_INSIDE, Access::ReadOnly));
        environment.insert(secrets::VARIABLE.to_owned(), SECRETS_INSIDE.to_owned());
    }
    Ok(())
}

/// Ends the command line for a container of its own.
fn add_image_and_command(
    command: &mut Command,
    image: &str,
    setup: &Setup,
    program: &Program,
) -> io::Result<()> {
    // A hook names its program itself, so the image's entrypoint is replaced by an empty one.
    let entrypoint =
        if setup.role == Role::Once { Some(&[][..]) } else { setup.container.entrypoint.as_deref() };
    let words = [entrypoint.unwrap_or_default(), &program.command].concat();
    let mut words = fill_in_secrets(&words, program)?.into_iter();
    if entrypoint.is_some() {
        command.arg(format!("--entrypoint={}", words.next().unwrap_or_default()));
    }
    command.args(["--", image]).args(words);
    Ok(())
}

pub(super) fn grace_seconds(program: &Program) -> u128 {
    program.grace.as_millis().div_ceil(1000)
}

/// Returns the options that only a container of its own has: the definition's `options`, its user and its ports.
fn setup_options(engine: &Engine, setup: &Setup, program: &Program) -> Vec<String> {
    let is_service = setup.serving().is_some();
    let given =
        setup.container.options.iter().filter(|option| is_service || !option.starts_with("--publish="));
    let given = given.filter(|option| !option.starts_with("--label="));
    let mut options: Vec<String> = given.flat_map(|option| spelled_for(engine, option)).collect();
    options.extend(labels::options(setup));
    if let Some(user) = &setup.user {
        options.push(format!("--user={user}"));
    }
    if setup.no_new_privileges {
        options.push("--security-opt=no-new-privileges".to_owned());
    }

    if let Some(serving) = setup.serving() {
        options.push(format!("--label={}", version_label(program)));
        options.extend(serving.published.iter().map(|ports| format!("--publish={ports}")));
        // This opens nothing. Traefik and its like choose among these ports.
        if setup.container.option_values("--network").next().is_none() {
            let exposed = setup.container.expose.iter().chain(&serving.proxied).filter(|port| **port > 0);
            options.extend(exposed.map(|port| format!("--expose={port}")));
        }
        if !can_reach_containers() {
            // The proxy then connects through ports on loopback, which the engine chooses.
            let distinct: BTreeSet<&u16> = serving.proxied.iter().collect();
            options.extend(distinct.iter().map(|port| format!("--publish=127.0.0.1::{port}")));
        }
    }
    options
}

/// Whether the machine can connect to a container's own address. That of a rootless engine lies in a namespace.
pub(super) fn can_reach_containers() -> bool {
    rustix::process::geteuid().is_root()
}

/// Translates an option of the definition for this engine. Only `--gpus` differs: podman finds GPUs by the Container
/// Device Interface.
fn spelled_for(engine: &Engine, option: &str) -> Vec<String> {
    let Some(gpus) = option.strip_prefix("--gpus=") else { return vec![option.to_owned()] };
    let listed = gpus.trim_matches('"').strip_prefix("device=");
    if !engine.is_podman() {
        return match listed {
            Some(ids) => vec![format!("--gpus=\"device={ids}\"")],
            None => vec![option.to_owned()],
        };
    }

    let ids: Vec<String> = match (listed, gpus.parse::<u8>()) {
        (Some(ids), _) => ids.split(',').map(str::to_owned).collect(),
        (None, Ok(count)) => (0..count).map(|index| index.to_string()).collect(),
        (None, Err(_)) => vec!["all".to_owned()],
    };
    ids.iter().map(|id| format!("--device=nvidia.com/gpu={id}")).collect()
}

/// Passes the container its variables, through `file` wherever that format can hold them.
///
/// Every user can read a command line, so the others go through the environment of the engine's client, unless they
/// would act on that.
fn add_variables(
    command: &mut Command,
    plain: &BTreeMap<String, String>,
    secret: &BTreeMap<String, String>,
    file: &Path,
) -> io::Result<()> {
    let mut lines = String::new();
    for (name, value) in plain.iter().chain(secret) {
        let line = format!("{name}={value}");
        let acts_on_client =
            name.ends_with("PATH") || CLIENT_VARIABLE_PREFIXES.iter().any(|start| name.starts_with(start));
        if line.len() <= LINE_MAX && !line.contains(['\n', '\r']) {
            lines.extend([&line, "\n"]);
        } else if !acts_on_client {
            command.arg(format!("--env={name}")).env(name, value);
        } else if secret.contains_key(name) {
            return Err(io::Error::other(format!(
                "a container takes the secret in {name} only as a file: it is long, or has line ends"
            )));
        } else {
            command.arg(format!("--env={line}"));
        }
    }
    command.arg(format!("--env-file={}", file.display()));
    std::fs::write(file, lines)
}

/// Returns the mounts of the program's version, settings and writable folders. Each has the same path inside as outside,
/// so the variables that name them hold.
fn folders(program: &Program) -> io::Result<Vec<Mount>> {
    let mut readable: Vec<PathBuf> = config_folders(&program.environment).collect();
    if program.container.is_none() {
        readable.push(program.slot.clone());
    }
    let readable = readable.into_iter().map(|path| (path, Access::ReadOnly));
    let writable = program.sandbox.writable.iter().map(|path| (path.clone(), Access::Writable));
    let folders: BTreeMap<PathBuf, Access> = readable.chain(writable).collect();

    // The version lies in components/NAME/slots of the agent's data.
    let data = program.slot.ancestors().nth(4).unwrap_or(&program.slot);
    let bounds = volumes::mount_bounds(program);
    let mut mounts = Vec::new();
    for (path, access) in folders {
        let found = if access == Access::Writable { bounds.find(&path)? } else { None };
        let source = found.map_or_else(|| Ok(path.clone()), |found| found.real_path())?;
        let target = path.to_string_lossy().into_owned();
        mounts.push(Mount { source, target, access, relabels: path.starts_with(data) });
    }
    Ok(mounts)
}

/// Returns the options for `read_only_root`. Temporary folders get a tmpfs, unless something else is mounted there.
fn read_only_root(program: &Program, mounts: &[Mount]) -> Vec<String> {
    if !program.sandbox.read_only_root {
        return Vec::new();
    }

    let mut options = vec!["--read-only".to_owned()];
    for path in ["/tmp", "/var/tmp"] {
        let has_mount = mounts.iter().any(|mount| mount.target == path);
        let mut tmpfs_values =
            program.container.iter().flat_map(|setup| setup.container.option_values("--tmpfs"));
        let has_tmpfs = tmpfs_values.any(|value| value.split(':').next() == Some(path));
        if !has_mount && !has_tmpfs {
            options.push(format!("--tmpfs={path}:exec,mode=1777"));
        }
    }
    options
}

/// Returns the options for the program's user, groups and capabilities.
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

/// Returns the options for CPU and memory. `resources` counts CPU in thousandths of a core.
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
