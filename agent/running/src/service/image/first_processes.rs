//! Finds the processes by which a component's containers are frozen.

use std::path::Path;

use rustix::process::Pid;

use super::engine::Engine;
use super::error::EngineError;
use crate::service::proc;

/// Returns the first process of each of the component's containers that runs.
pub(crate) async fn first_processes(component: &str, data: &Path) -> Result<Vec<Pid>, EngineError> {
    let engine = Engine::of(component, data);
    let mut found = Vec::new();
    for listed in engine.containers(&[]).await? {
        let info = engine.inspect(&listed.id).await?;
        let Some(pid) = info.pid() else { continue };

        // To an agent that is in a container itself, the engine's number may mean another process.
        let groups = proc::read(pid, "cgroup");
        if !groups.is_some_and(|groups| groups.contains(info.id()) || !proc::shares_namespace(pid)) {
            return Err(EngineError::Hidden { component: component.to_owned() });
        }
        found.push(pid);
    }
    Ok(found)
}

/// Returns whether the engine answers, and has no container of the component but those that wait for their next start.
pub async fn has_no_container(component: &str, data: &Path) -> bool {
    let all = Engine::of(component, data).containers(&["--all"]).await;
    all.is_ok_and(|all| all.iter().all(|listed| listed.owner.is_empty()))
}
