//! Turns a [`Program`] into the settings that the units of instances and hooks have in common.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use groundswell_release::definition::Resources;

use super::names::Names;
use super::slices::WEIGHT_MAX;
use super::syntax::{UnitText, environment_file, path_text, quote};
use super::units::{private_folder, write_error, write_file};
use crate::service::runner::Program;
use crate::service::sandbox::secrets;
use crate::service::{Account, ServiceError, base_environment, image};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Writes the unit's environment, and returns its text with the `[Service]` section open.
pub(super) fn prepare(
    names: &Names,
    unit: &str,
    description: &str,
    program: &Program,
) -> Result<UnitText, ServiceError> {
    program.check_permitted()?;
    // Any user could read `Environment=`.
    let variables = private_folder(unit).join("environment");
    let mut all = environment(program);
    let filled = secrets::fill_in(&program.secret_variables, &program.secrets);
    all.extend(filled.map_err(|error| ServiceError::Machine { what: error.to_string() })?);
    write_file(&variables, &environment_file(&all)?)?;
    let mut text = UnitText::new(description);
    text.set("After", "network.target");
    let cleanup = image::cleanup_command(program);
    if cleanup.is_some() {
        text.set("After", image::ENGINE_UNITS);
    }
    text.section("Service");
    if let Some(cleanup) = cleanup {
        // A container may live outside the unit's control group.
        text.command("ExecStopPost", &cleanup);
    }
    text.set("Slice", names.slice()).set("SyslogIdentifier", names.syslog_identifier());
    text.set("StandardOutput", "journal").set("StandardError", "inherit").set("IgnoreSIGPIPE", false);
    text.set("WorkingDirectory", path_text(&program.slot)?).set("EnvironmentFile", variables.display());
    text.time("TimeoutStopSec", program.grace);
    if let Some(account) = &program.account {
        text.set("User", account.uid())
            .set("Group", account.gid())
            .set("NoNewPrivileges", account.no_new_privileges());
    }
    for (index, (name, file)) in program.secrets.iter().enumerate() {
        // systemd 257 fails on a path with a space.
        let link = private_folder(unit).join(format!("secret-{index}"));
        symlink(existing_path(file, "secrets")?, &link).map_err(|error| write_error(&link, &error))?;
        text.set("LoadCredential", format_args!("{name}:{}", link.display()));
    }
    limit(&mut text, program.resources);
    confine(&mut text, program)?;
    Ok(text)
}

/// The command with its program as an absolute path. systemd itself would ignore `PATH`.
pub(super) fn command(program: &Program) -> Result<Vec<String>, ServiceError> {
    let mut words = program.command.clone();
    if words.is_empty() || words.iter().any(|word| word.contains('\0')) {
        return Err(ServiceError::Settings { what: "the command is empty or contains NUL".to_owned() });
    }
    let file =
        if words[0].contains('/') { program.slot.join(&words[0]) } else { look_up(&words[0], program)? };
    words[0] = file.to_string_lossy().into_owned();
    Ok(words)
}

fn look_up(name: &str, program: &Program) -> Result<PathBuf, ServiceError> {
    let path = environment(program).remove("PATH").unwrap_or_else(|| DEFAULT_PATH.to_owned());
    let is_executable = |file: &PathBuf| {
        file.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    path.split(':').map(|folder| program.slot.join(folder).join(name)).find(is_executable).ok_or_else(|| {
        ServiceError::Program {
            program: name.into(),
            source: io::Error::new(io::ErrorKind::NotFound, "it is not in PATH"),
        }
    })
}

fn environment(program: &Program) -> BTreeMap<String, String> {
    base_environment()
        .chain(program.account.iter().flat_map(Account::variables))
        .filter_map(|(name, value)| Some((name.to_owned(), value.into_string().ok()?)))
        .chain(program.environment.clone())
        .collect()
}

fn limit(text: &mut UnitText, resources: Resources) {
    if let Some(thousandths) = resources.cpu {
        // One core weighs as much as a unit without the setting.
        text.set("CPUWeight", (thousandths / 10).clamp(1, WEIGHT_MAX));
    }
    if let Some(thousandths) = resources.cpu_max {
        text.permille("CPUQuota", thousandths);
    }
    if let Some(bytes) = resources.memory {
        text.set("MemoryLow", bytes);
    }
    if let Some(bytes) = resources.memory_max {
        text.set("MemoryMax", bytes);
    }
}

fn confine(text: &mut UnitText, program: &Program) -> Result<(), ServiceError> {
    let sandbox = &program.sandbox;
    if let Some(capabilities) = &sandbox.capabilities {
        text.set("CapabilityBoundingSet", capabilities.join(" "))
            .set("AmbientCapabilities", capabilities.join(" "));
    }
    if sandbox.read_only_root {
        text.set("ProtectSystem", "strict").set("ProtectHome", "read-only");
        if needs_shared_tmp(program) {
            text.set("ReadWritePaths", "-/tmp -/var/tmp");
        } else {
            text.set("PrivateTmp", true);
        }
        for path in &sandbox.writable {
            text.set("ReadWritePaths", quote(existing_path(path, "writable")?));
        }
    }
    Ok(())
}

/// Whether `PrivateTmp=` would hide the program's own files.
fn needs_shared_tmp(program: &Program) -> bool {
    let executable = program.command.first().map(PathBuf::from);
    let mut paths = program.sandbox.writable.iter().chain([&program.slot]).chain(&executable);
    paths.any(|path| path.starts_with("/tmp") || path.starts_with("/var/tmp"))
}

/// A missing path is the machine's fault, but as a failed start it would count against the release.
fn existing_path<'a>(path: &'a Path, setting: &str) -> Result<&'a str, ServiceError> {
    match path.try_exists() {
        Ok(false) => Err(ServiceError::Machine {
            what: format!("{} does not exist: create it, or change `{setting}`", path.display()),
        }),
        _ => path_text(path),
    }
}
