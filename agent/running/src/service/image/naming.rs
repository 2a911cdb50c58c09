//! Gives a service's container the name that its definition asks for, as Compose's `container_name` does.
//!
//! Two versions run at once in an update, so a container is created under a name of its own, and renamed when it is its
//! turn. A lock on a file says whose turn it is: the kernel frees that after a kill, and waiting costs the engine nothing.

use std::fs::File;
use std::time::Duration;

use groundswell_protocol::backoff::Backoff;
use groundswell_release::definition::Container;
use groundswell_storage::access::open_lock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::engine::{ContainerInfo, Engine};
use super::error::EngineError;
use super::note::leave_note;
use super::setup::Setup;

const LOCK_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failed attempt doubles within these bounds.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(16);
/// Only the containers that Compose has made have this label.
const MADE_BY_COMPOSE: &str = "com.docker.compose.config-hash";

/// A running container that may ask for a name.
pub(super) struct Naming<'a> {
    pub(super) engine: &'a Engine,
    pub(super) setup: &'a Setup,
    pub(super) id: &'a str,
    /// The name under which it was created.
    pub(super) own_name: &'a str,
}

impl Naming<'_> {
    /// Takes the name as soon as it is free, and gives it up at `ending`. The service runs with or without it.
    pub(super) async fn hold_until(&self, ending: &CancellationToken) {
        let Some(name) = self.setup.wanted_name() else { return };
        let Some(_turn) = ending.run_until_cancelled(self.wait_for_turn()).await else { return };
        ending.run_until_cancelled(self.take(name)).await;
        ending.cancelled().await;
        // Its last clients may keep it for long. If this fails, its removal frees the name.
        let _ = self.engine.run(&["rename", self.id, self.own_name]).await;
    }

    async fn wait_for_turn(&self) -> File {
        let path = self.setup.service_folder().join("container-name.lock");
        loop {
            if let Ok(file) = open_lock(&path)
                && file.try_lock().is_ok()
            {
                return file;
            }
            sleep(LOCK_PAUSE).await;
        }
    }

    async fn take(&self, name: &str) {
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        let mut has_warned = false;
        while let Err(why) = self.try_to_take(name).await {
            let pause = backoff.next_pause();
            // At first the holder may be a container of this service that is being removed.
            if pause == RETRY_PAUSE_MAX && !has_warned {
                has_warned = true;
                leave_note(self.setup, &format!("its container is not named {name} yet: {why}"));
            }
            sleep(pause).await;
        }
    }

    async fn try_to_take(&self, name: &str) -> Result<(), EngineError> {
        // The engines also find a container by the start of its id, which a name like `db` may be.
        if let Ok(holder) = self.engine.inspect(name).await
            && holder.name() == name
        {
            if holder.id() == self.id {
                return Ok(());
            }
            if !is_stopped_original(&holder, &self.setup.container) {
                return Err(EngineError::NameTaken);
            }
            // Compose finds its containers by their labels, so it can still start or remove this one.
            self.engine.run(&["rename", holder.id(), &format!("{name}-before-swell")]).await?;
        }
        self.engine.run(&["rename", self.id, name]).await?;
        Ok(())
    }
}

/// Whether `holder` is what Compose ran for the same service.
fn is_stopped_original(holder: &ContainerInfo, container: &Container) -> bool {
    let agrees = |label: &str| holder.label(label).is_some() && holder.label(label) == container.label(label);
    holder.is_stopped()
        && holder.label(MADE_BY_COMPOSE).is_some()
        && agrees(Container::PROJECT_LABEL)
        && agrees(Container::SERVICE_LABEL)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_stopped_original_of_the_same_service_loses_its_name() {
        let options = ["--label=com.docker.compose.project=shop", "--label=com.docker.compose.service=db"];
        let container = Container { options: options.map(str::to_owned).into(), ..Container::default() };
        for (status, project, hash, loses) in [
            ("exited", "shop", Some("1"), true),
            ("running", "shop", Some("1"), false),
            ("restarting", "shop", Some("1"), false),
            ("exited", "blog", Some("1"), false),
            ("exited", "shop", None, false),
        ] {
            let labels = json!({
                "com.docker.compose.project": project,
                "com.docker.compose.service": "db",
                "com.docker.compose.config-hash": hash,
            });
            let holder =
                ContainerInfo(json!({ "State": { "Status": status }, "Config": { "Labels": labels } }));
            assert_eq!(is_stopped_original(&holder, &container), loses, "{status} {project} {hash:?}");
        }
    }
}
