//! Container images in a release, run by the machine's podman or docker. Nothing is ever pulled.
//!
//! A component holds an image by a tag of its own. The engine removes an image with its last tag, so one that the
//! machine or another component also uses stays.

mod archive;
mod container;
mod engine;
mod options;

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Pid;

use super::runner::Program;
use super::sandbox::secrets::identity;
use super::shim::{CLEANUP_FLAG, CONTAINER_FLAG, SHIM_COMMAND, own_command};
pub(super) use container::{clean_up, run_container};
use engine::{Engine, Listed};

/// Passes the container's [`Program`] as data, so that its variables do not act on the engine, which runs as root.
const PROGRAM_VARIABLE: &str = "SWELL_CONTAINER";
/// Time for the engine itself, on top of the program's.
const START_ALLOWANCE: Duration = Duration::from_secs(60);
const STOP_ALLOWANCE: Duration = Duration::from_secs(15);

/// Tags are changed by comparing two listings, so components take turns.
static TAGGING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// An image that the engine has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    engine: Engine,
    id: String,
}

/// Loads the archive into the engine, unless the image is there.
pub async fn load(archive: &Path, component: &str, data: &Path) -> Result<Image, String> {
    let ids = archive::possible_ids(archive).await?;
    let engine = Engine::find(component, data)?;
    let marker = marker(component, data);
    std::fs::create_dir_all(&marker)
        .map_err(|error| format!("cannot create {}: {error}", marker.display()))?;
    let held =
        engine.images().await?.into_iter().find(|image| ids.contains(&image.id) && engine.holds(image));
    let id = match held {
        Some(image) => image.id,
        None => acquire(&engine, archive, &ids).await?,
    };
    Ok(Image { engine, id })
}

async fn acquire(engine: &Engine, archive: &Path, ids: &[String]) -> Result<String, String> {
    let _turn = TAGGING.lock().await;
    let before = engine.images().await?;
    if let Some(image) = before.iter().find(|image| ids.contains(&image.id)) {
        // If ours were its only tag, pruning would remove an image of somebody else.
        if image.tag.is_some() {
            engine.hold(&image.id).await?;
        }
        return Ok(image.id.clone());
    }
    tracing::info!(archive = %archive.display(), "loading a container image");
    engine.load(archive).await?;
    let mut loaded = engine.images().await?;
    loaded.retain(|image| ids.contains(&image.id));
    let id = &loaded.first().ok_or("the archive held another image than it says: save it again")?.id;
    engine.hold(id).await?;
    restore_tags(engine, &before, &loaded).await?;
    Ok(id.clone())
}

/// Takes back the archive's own tags, so that a release does not change what `nginx:latest` means on the machine.
async fn restore_tags(engine: &Engine, before: &[Listed], loaded: &[Listed]) -> Result<(), String> {
    for image in loaded.iter().filter(|image| !engine.holds(image)) {
        let Some(tag) = &image.tag else { continue };
        match before.iter().find(|earlier| earlier.tag == image.tag) {
            Some(earlier) => engine.ask(&["tag", &earlier.id, tag]).await?,
            None => engine.ask(&["rmi", tag]).await?,
        };
    }
    Ok(())
}

impl Image {
    /// The program that runs `program` in a container of this image. It reports `READY=1` once the container runs or,
    /// if `program` notifies, once that has.
    #[must_use]
    pub fn wrap(&self, program: Program) -> Program {
        let Engine { program: engine, scope } = self.engine.clone();
        let mut environment = engine::settings();
        // Fails only for a path that is not UTF-8, which the start then reports.
        environment.insert(PROGRAM_VARIABLE.to_owned(), serde_json::to_string(&program).unwrap_or_default());
        Program {
            command: own_command(CONTAINER_FLAG, [engine, scope, self.id.clone()]),
            environment,
            notify_within: Some(program.notify_within.unwrap_or_default().saturating_add(START_ALLOWANCE)),
            grace: program.grace.saturating_add(STOP_ALLOWANCE),
            version: program.version,
            slot: program.slot,
            secrets: program.secrets,
            watchdog: program.watchdog,
            restarts_max: program.restarts_max,
            ..Program::default()
        }
    }
}

/// For a program from [`Image::wrap`], the command that removes its container if it was killed. A runner runs it with
/// the same environment after each exit, and sends SIGTERM only to the main process of such a program.
#[must_use]
pub fn cleanup_command(program: &Program) -> Option<Vec<String>> {
    let [own, verb, flag, engine, scope, _] = program.command.as_slice() else { return None };
    (program.environment.contains_key(PROGRAM_VARIABLE) && verb == SHIM_COMMAND && flag == CONTAINER_FLAG)
        .then(|| [own, verb, CLEANUP_FLAG, engine, scope].map(str::to_owned).into())
}

/// The first process of the container that `wrapper` stands for. `program` is from [`Image::wrap`].
pub async fn container_pid(program: &Program, wrapper: u32) -> Result<u32, String> {
    let [_, _, _, engine, scope, _] = program.command.as_slice() else {
        return Err("it is no container".to_owned());
    };
    let owner = Pid::from_raw(wrapper.cast_signed()).and_then(identity).ok_or("its process has ended")?;
    let engine = Engine { program: engine.clone(), scope: scope.clone() };
    let answer =
        engine.ask(&["container", "inspect", "--format={{.State.Pid}}", &format!("{scope}_{owner}")]).await?;
    answer.trim().parse().ok().filter(|pid| *pid > 0).ok_or_else(|| "its container does not run".to_owned())
}

/// Gives up the component's images that none of `keep_archives` holds. What fails is tried again next time.
pub async fn prune(component: &str, data: &Path, keep_archives: &[PathBuf]) {
    if marker(component, data).exists()
        && let Err(error) = try_prune(component, data, keep_archives).await
    {
        tracing::warn!(component, %error, "old container images were not removed");
    }
}

async fn try_prune(component: &str, data: &Path, keep_archives: &[PathBuf]) -> Result<(), String> {
    let mut kept = Vec::new();
    for archive in keep_archives {
        kept.extend(archive::possible_ids(archive).await?);
    }
    let engine = Engine::find(component, data)?;
    let mut outcome = engine.remove_abandoned().await;
    // Do not wait for another component's long load.
    let Ok(_turn) = tokio::time::timeout(STOP_ALLOWANCE, TAGGING.lock()).await else { return outcome };
    for image in engine.images().await? {
        if engine.holds(&image) && !kept.contains(&image.id) {
            outcome = outcome.and(engine.let_go(&image.id).await);
        }
    }
    outcome
}

/// Exists if the component has ever had an image. Other components never call the engine.
fn marker(component: &str, data: &Path) -> PathBuf {
    data.join("services").join(component).join("has-images")
}
