//! Container images in a release, run by the machine's podman or docker. Nothing is ever pulled.
//!
//! A runner knows nothing of containers. It starts a *wrapper*, `swell exec-service --container`, which lives as long
//! as its container does. There are two ways to make one:
//!
//! - [`on_machine`] is for a *container of its own*, whose definition has `[container]` with its networks and volumes.
//! - [`wrap`] runs an ordinary program in an image, on the machine's network and with its version's folder mounted.
//!
//! | module | job |
//! |---|---|
//! | `engine` | runs the commands that both engines have |
//! | [`foreign`] | finds, stops and starts the containers of Compose |
//! | `loading` | loads images into the engine, and removes them |
//! | `setup`, `options` | the settings of a container of its own; the engine's options for a program |
//! | `container` | the wrapper |
//! | `kept` | keeps a stopped container, with its files, for the next start |
//! | `readiness`, `proxy_channel` | waits until a container can serve; tells the proxy so |
//! | `note` | gives the agent a warning to show |
//! | `labels`, `gate` | tell Traefik how to route to a container, and when |
//! | `naming` | gives it the name that its definition asks for |
//! | `serving`, `inside` | finds the container that serves; runs a probe in it |
//! | `volumes`, `network`, `links` | its folders; its networks; addresses that outlast an update |
//! | `endpoints` | its addresses, for the firewall |
//! | `unpacking` | fills a new volume with the image's files |

mod container;
mod endpoints;
mod engine;
mod error;
mod first_processes;
pub mod foreign;
mod gate;
mod inside;
mod kept;
mod labels;
mod links;
mod loading;
mod naming;
mod network;
mod note;
mod options;
mod proxy_channel;
mod readiness;
mod serving;
mod setup;
mod unpacking;
mod volumes;

use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::process::Pid;

use super::identity::identity;
use super::runner::Program;
use super::shim::{CLEANUP_FLAG, CONTAINER_FLAG, INSIDE_FLAG, SHIM_COMMAND, own_command};
pub(super) use container::{clean_up, run_container};
pub use endpoints::Endpoint;
pub use engine::Engine;
pub use error::{EngineError, LoadError};
pub(super) use first_processes::first_processes;
pub use first_processes::has_no_container;
pub(super) use inside::run_inside;
pub use links::can_steer;
pub use note::take_note;
pub use options::ROOTS_VARIABLE;
pub use proxy_channel::News;
pub use serving::ServingContainer;
pub use setup::{Role, Serving, Setup};
pub use volumes::{mount_bounds, open_volumes, volume_folder};

/// Passes the container's [`Program`] as data, so that its variables do not act on the engine, which runs as root.
const PROGRAM_VARIABLE: &str = "SWELL_CONTAINER";
/// Time for the engine itself, on top of the program's.
const START_ALLOWANCE: Duration = Duration::from_secs(60);
const STOP_ALLOWANCE: Duration = Duration::from_secs(15);
/// How long an engine that is down is waited for.
pub const ENGINE_WAIT: Duration = Duration::from_secs(600);
/// A unit of a container starts after these, and stops before them.
pub(super) const ENGINE_UNITS: &str = "docker.service containerd.service";

/// The program that runs `program` in a container of the loaded image `id`, on the machine's network. It reports
/// `READY=1` once the container runs or, if `program` notifies, once that has.
#[must_use]
pub fn wrap(engine: &Engine, id: &str, program: Program) -> Program {
    let mut wrapped = wrapper(engine, CONTAINER_FLAG, id, &program);
    wrapped.notify_within = Some(program.notify_within.unwrap_or_default().saturating_add(START_ALLOWANCE));
    Program {
        secrets: program.secrets,
        watchdog: program.watchdog,
        restarts_max: program.restarts_max,
        restarts_for_ever: program.restarts_for_ever,
        ..wrapped
    }
}

/// What a runner starts for `program`: itself, unless it belongs in a container of its own.
#[must_use]
pub fn on_machine(program: Program) -> Program {
    let Some(setup) = &program.container else { return program };
    let engine = Engine::of(&setup.component, &setup.data);
    let image = setup.image.to_string_lossy();
    match &setup.role {
        Role::Inside => wrapper(&engine, INSIDE_FLAG, &image, &program),
        Role::Once => wrapper(&engine, CONTAINER_FLAG, &image, &program),
        Role::Service(serving) => Program {
            notify_within: Some(serving.within.saturating_add(ENGINE_WAIT)),
            // Once for the proxy's clients, once for other containers, and once for the program.
            grace: program.grace.saturating_mul(3).saturating_add(STOP_ALLOWANCE),
            watchdog: program.watchdog,
            restarts_max: program.restarts_max,
            restarts_for_ever: program.restarts_for_ever,
            ..wrapper(&engine, CONTAINER_FLAG, &image, &program)
        },
    }
}

/// Returns the program `swell exec-service FLAG ENGINE SCOPE IMAGE`, which gets `program` in a variable.
fn wrapper(engine: &Engine, flag: &str, image: &str, program: &Program) -> Program {
    let mut environment = engine::settings();
    // Fails only for a path that is not UTF-8, which the start then reports.
    environment.insert(PROGRAM_VARIABLE.to_owned(), serde_json::to_string(program).unwrap_or_default());
    Program {
        command: own_command(flag, [engine.program.clone(), engine.scope.clone(), image.to_owned()]),
        environment,
        grace: program.grace.saturating_add(STOP_ALLOWANCE),
        version: program.version.clone(),
        slot: program.slot.clone(),
        forbidden: program.forbidden.clone(),
        ..Program::default()
    }
}

/// Reads the program that [`wrapper`] has passed to this process.
fn inherited_program() -> io::Result<Program> {
    serde_json::from_str(&std::env::var(PROGRAM_VARIABLE).unwrap_or_default()).map_err(|error| {
        io::Error::other(format!(
            "the container's settings cannot be read ({error}): its paths must be UTF-8"
        ))
    })
}

/// Returns what runs in the container, if `wrapper` is one.
pub(super) fn contained_program(wrapper: &Program) -> Option<Program> {
    serde_json::from_str(wrapper.environment.get(PROGRAM_VARIABLE)?).ok()
}

/// Whether both are wrappers whose containers must not run at once: because of their labels, or because the new one is
/// to start the very container that runs.
pub(super) fn must_take_turns(old: &Program, new: &Program) -> bool {
    let (Some(old), Some(new)) = (contained_program(old), contained_program(new)) else { return false };
    let (Some(old_setup), Some(new_setup)) = (&old.container, &new.container) else { return false };
    labels::routes_conflict(old_setup, new_setup) || kept::is_occupied(&new)
}

/// Returns the path of `swell` and the engine, if `command` ends in a wrapper's. A proxy or a watcher may stand before
/// that.
fn parse_wrapper_command(command: &[String]) -> Option<(&String, Engine)> {
    let [.., swell, verb, flag, program, scope, _] = command else { return None };
    if verb != SHIM_COMMAND || flag != CONTAINER_FLAG {
        return None;
    }
    Some((swell, Engine { program: program.clone(), scope: scope.clone() }))
}

/// Returns the command that removes a killed wrapper's container, or `None` if `program` is no wrapper.
///
/// A runner runs it with the same environment after each exit, and sends SIGTERM only to a wrapper's main process.
#[must_use]
pub fn cleanup_command(program: &Program) -> Option<Vec<String>> {
    if !program.environment.contains_key(PROGRAM_VARIABLE) {
        return None;
    }
    let (swell, engine) = parse_wrapper_command(&program.command)?;
    Some([swell, SHIM_COMMAND, CLEANUP_FLAG, &engine.program, &engine.scope].map(str::to_owned).into())
}

/// Removes the container of `command`, if it has one. Killing the command's processes does not end that.
pub(super) async fn remove_after_kill(command: &[String]) {
    if let Some((_, engine)) = parse_wrapper_command(command)
        && std::env::var_os(PROGRAM_VARIABLE).is_some()
    {
        container::warn_if_not_removed(engine.remove_abandoned().await);
    }
}

/// The first process of the container that the service's process `main` stands for.
pub async fn container_pid(program: &Program, main: u32) -> Result<u32, EngineError> {
    let (_, engine) = parse_wrapper_command(&program.command).ok_or(EngineError::NoContainer)?;
    let owner = Pid::from_raw(main.cast_signed()).and_then(identity).ok_or(EngineError::Exited)?;
    let state = engine.inspect(&engine.find(&owner).await?).await?;
    let pid = state.pid().ok_or(EngineError::NotRunning)?;
    Ok(pid.as_raw_nonzero().get().unsigned_abs())
}

/// Returns the path that exists if the component has ever had an image. Other components never call the engine.
fn images_marker(component: &str, data: &Path) -> std::path::PathBuf {
    service_folder(component, data).join("has-images")
}

fn service_folder(component: &str, data: &Path) -> std::path::PathBuf {
    data.join("services").join(component)
}

/// Loads the image at `path`, unless the engine has it. Returns its id there.
pub async fn load(path: &Path, component: &str, data: &Path) -> Result<String, LoadError> {
    let marker = images_marker(component, data);
    std::fs::create_dir_all(&marker).map_err(|source| LoadError::Marker { path: marker.clone(), source })?;
    let engine = Engine::of(component, data);
    let id = loading::load(&engine, path).await?;
    engine.record_choice(data);
    Ok(id)
}

/// Gives up the component's images but those at `keep`, and their kept containers. What fails is tried again next time.
pub async fn prune(component: &str, data: &Path, keep: Vec<std::path::PathBuf>) {
    kept::give_up_others(&service_folder(component, data), &keep);
    if has_images(component, data)
        && let Err(error) = loading::prune(&Engine::of(component, data), data, keep).await
    {
        tracing::warn!(component, %error, "old container images were not removed");
    }
}

pub fn has_images(component: &str, data: &Path) -> bool {
    images_marker(component, data).exists()
}

/// Removes the component's containers, firewall tables and images, and the agent's networks that no container uses. Its
/// processes must have ended.
pub async fn remove_all(component: &str, data: &Path) -> Result<(), EngineError> {
    let engine = Engine::of(component, data);
    kept::give_up_others(&service_folder(component, data), &[]);
    if engine.is_installed() {
        loading::prune(&engine, data, Vec::new()).await?;
    }
    Ok(std::fs::remove_dir_all(images_marker(component, data))?)
}
