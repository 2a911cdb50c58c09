//! Translates a [`Program`] into the options of `podman create` and `docker create`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::definition::Resources;

use crate::service::runner::Program;
use crate::service::sandbox::config_folders;
use crate::service::sandbox::secrets::{self, PrivateFolder, Reader};

const SECRETS_INSIDE: &str = "/run/swell/secrets";
const NOTIFY_INSIDE: &str = "/run/swell/notify";
/// The engines read lines of up to 64 KiB from a file of variables.
const LINE_MAX: usize = 60_000;

/// Writes the files that the options refer to into `private`.
pub(super) fn prepare(program: &Program, private: &PrivateFolder, notify: &Path) -> io::Result<Vec<String>> {
    // The runner keeps the output.
    let mut options: Vec<String> =
        ["--pull=never", "--network=host", "--log-driver=none"].map(String::from).into();
    options.extend([folders(program), privileges(program), limits(program.resources)].concat());
    let mut environment = program.environment.clone();
    for (name, value) in secrets::fill_in(&program.secret_variables, &program.secrets)? {
        if !fits_a_line(&format!("{name}={value}")) {
            return Err(io::Error::other(format!(
                "a container takes the secret in {name} only as a file: it is long, or has line ends"
            )));
        }
        environment.insert(name, value);
    }
    if !program.secrets.is_empty() {
        // The runner's copies are readable only by root, and under systemd invisible to the engine.
        let copies = private.copy_secrets(&program.secrets, Reader::Container)?;
        options.push(mount(&copies, SECRETS_INSIDE.as_ref(), false));
        environment.insert(secrets::VARIABLE.to_owned(), SECRETS_INSIDE.to_owned());
    }
    if program.notify_within.is_some() || program.watchdog.is_some() {
        options.push(mount(notify, NOTIFY_INSIDE.as_ref(), true));
        environment.insert("NOTIFY_SOCKET".to_owned(), NOTIFY_INSIDE.to_owned());
    }
    if let Some(interval) = program.watchdog {
        environment.insert("WATCHDOG_USEC".to_owned(), interval.as_micros().to_string());
    }
    options.extend(variables(&environment, &private.path().join("environment"))?);
    Ok(options)
}

fn fits_a_line(variable: &str) -> bool {
    variable.len() <= LINE_MAX && !variable.contains(['\n', '\r'])
}

/// Every user can read a command line, so it gets only the values that the file's format cannot hold.
fn variables(environment: &BTreeMap<String, String>, file: &Path) -> io::Result<Vec<String>> {
    let (lines, others): (Vec<String>, Vec<String>) =
        environment.iter().map(|(name, value)| format!("{name}={value}")).partition(|line| fits_a_line(line));
    std::fs::write(file, lines.join("\n") + "\n")?;
    let others = others.iter().map(|variable| format!("--env={variable}"));
    Ok(others.chain([format!("--env-file={}", file.display())]).collect())
}

/// Folders have the same path inside as outside, so the variables that name them hold.
fn folders(program: &Program) -> Vec<String> {
    let readable =
        config_folders(&program.environment).chain([program.slot.clone()]).map(|path| (path, false));
    let writable = program.sandbox.writable.iter().map(|path| (path.clone(), true));
    let all: BTreeMap<PathBuf, bool> = readable.chain(writable).collect();
    let mut options: Vec<String> = all.iter().map(|(path, writable)| mount(path, path, *writable)).collect();
    if program.sandbox.read_only_root {
        options.push("--read-only".to_owned());
        let temporary = ["/tmp", "/var/tmp"].into_iter().filter(|path| !all.contains_key(Path::new(path)));
        options.extend(temporary.map(|path| format!("--tmpfs={path}:exec,mode=1777")));
    }
    options
}

/// The value is a line of CSV; quoting keeps a comma in a path from adding options.
fn mount(source: &Path, target: &Path, is_writable: bool) -> String {
    let [source, target] = [source, target].map(|path| path.to_string_lossy().replace('"', "\"\""));
    let access = if is_writable { "" } else { ",readonly" };
    format!("--mount=type=bind,\"source={source}\",\"target={target}\"{access}")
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
