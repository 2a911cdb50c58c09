//! Tells Traefik when a container may get clients.
//!
//! Traefik asks the engine, and uses every container that runs, unless it has a health check and is not healthy. So the
//! container gets a check that only looks for a file. The wrapper creates that once the container is ready, and removes it
//! some time before the stop signal.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::engine::Engine;
use super::labels::UNROUTED_OPTION;
use super::note::leave_note;
use super::options::SERVES_LABEL;
use super::setup::Setup;
use super::volumes::{Access, Mount};
use crate::service::identity::started_ticks;
use crate::service::tool;

const FOLDER_INSIDE: &str = "/.swell-gate";
const FILE: &str = "open";
const POLL_PAUSE: Duration = Duration::from_millis(250);
/// How long the engine may take to notice a change, on top of the program's grace.
const ENGINE_TIME: Duration = Duration::from_secs(10);
/// Traefik acts on the engine's news at most every two seconds, by its default `providersThrottleDuration`.
const TRAEFIK_TIME: Duration = Duration::from_secs(3);
const NO_SHELL: &str = "Traefik may fail requests during an update: the health check that tells it when to switch needs /bin/sh in the image";

/// The folder in which one container's health check looks.
pub(super) struct Gate {
    engine: Engine,
    folder: PathBuf,
}

impl Gate {
    /// Makes a closed gate in `private`, or warns if the image cannot have one. `name` is free for a container.
    pub(super) async fn create(
        engine: &Engine,
        setup: &Setup,
        image: &str,
        name: &str,
        private: &Path,
    ) -> io::Result<Option<Self>> {
        // A check that cannot run would keep all clients away.
        if !has_shell(engine, image, name).await {
            leave_note(setup, NO_SHELL);
            return Ok(None);
        }
        let folder = private.join("gate");
        fs::create_dir(&folder)?;
        fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
        Ok(Some(Self { engine: engine.clone(), folder }))
    }

    /// Returns the options of `create`.
    pub(super) fn options(&self) -> Vec<String> {
        // podman needs systemd to repeat a check, so `until_health_is` runs it there.
        let interval = if self.engine.is_podman() { "disable" } else { "2s" };
        vec![
            Mount::relabelled(self.folder.clone(), FOLDER_INSIDE, Access::ReadOnly).option(&self.engine),
            format!("--health-cmd=test -e {FOLDER_INSIDE}/{FILE}"),
            format!("--health-interval={interval}"),
            // One check that could not be started must not cost the container its clients.
            "--health-retries=2".to_owned(),
            // Docker takes from the image what is not given here, or is zero.
            "--health-timeout=30s".to_owned(),
            "--health-start-period=1ms".to_owned(),
        ]
    }

    /// Lets clients in, and waits until the engine says so.
    pub(super) async fn open(&self, container: &str) -> io::Result<()> {
        fs::write(self.folder.join(FILE), "")?;
        self.until_health_is(container, "healthy").await;
        Ok(())
    }

    /// Waits until Traefik sends all new requests to the service's other containers. The last one keeps them to its end.
    pub(super) async fn hand_over(&self, container: &str, grace: Duration) {
        let file = self.folder.join(FILE);
        if !file.exists() {
            return;
        }
        let closing = async {
            if !self.until_another_serves(container).await || fs::remove_file(&file).is_err() {
                return;
            }
            self.until_health_is(container, "unhealthy").await;
            sleep(TRAEFIK_TIME).await;
        };
        // An engine that does not answer must not use up the time that the program has for its own end.
        let _ = timeout(grace.saturating_add(ENGINE_TIME + TRAEFIK_TIME), closing).await;
    }

    /// Returns whether another container of the service gets clients. The agent may know before the engine does that a
    /// successor is ready, so the newest is waited for.
    async fn until_another_serves(&self, container: &str) -> bool {
        let filter = format!("--filter=label={SERVES_LABEL}");
        loop {
            let Ok(all) = self.engine.containers(&[&filter]).await else { return false };
            let Some(newest) = all.iter().max_by_key(|listed| started_ticks(&listed.owner)) else {
                return false;
            };
            if newest.id == container {
                return all.len() > 1;
            }
            if let Ok(info) = self.engine.inspect(&newest.id).await
                && info.health().is_none_or(|health| health == "healthy")
            {
                return true;
            }
            sleep(POLL_PAUSE).await;
        }
    }

    async fn until_health_is(&self, container: &str, wanted: &str) {
        loop {
            let info = self.engine.inspect(container).await;
            // It runs once more after the change, so that an event follows the stored result.
            if self.engine.is_podman() {
                let _ = self.engine.run(&["healthcheck", "run", container]).await;
            }
            if info.is_ok_and(|info| info.health() == Some(wanted)) {
                return;
            }
            sleep(POLL_PAUSE).await;
        }
    }
}

/// Tries the check in a container without rights. Docker's command line can give a health check only to a shell.
async fn has_shell(engine: &Engine, image: &str, name: &str) -> bool {
    let mut command = engine.command();
    command.args(["run", &format!("--name={name}"), "--pull=never", "--no-healthcheck", UNROUTED_OPTION]);
    command.args(["--network=none", "--cap-drop=ALL", "--security-opt=no-new-privileges", "--user=65534"]);
    command.args(["--workdir=/", "--entrypoint=/bin/sh", "--", image, "-c", "test -e /"]);
    let has_run = tool::output(&mut command, tool::QUICK).await.is_ok();
    // If it stays, creating the service's container fails and says so.
    let _ = engine.remove(name).await;
    has_run
}
