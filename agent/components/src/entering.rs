//! Makes the [`Entrance`] to the version that runs, for `Job::Enter`.

use groundswell_api::access::Failure;

use crate::entrance::Entrance;
use crate::error::WorkError;
use crate::lifecycle::Lifecycle;

impl From<WorkError> for Failure {
    fn from(error: WorkError) -> Self {
        Self::local(error.to_string())
    }
}

pub(crate) async fn enter(component: &mut Lifecycle) -> Result<Entrance, Failure> {
    let running = component.processes().running().map(|version| version.tree);
    let installed = component.installed();
    let name = installed.name().to_owned();
    let Some(tree) = running.or(installed.current()) else {
        let todo = format!("`swell status {name}` shows where it runs");
        return Err(Failure::not_found(format!("{name} has no version there"), todo));
    };
    let mut version = installed.load(tree).await?;

    // Settings, packages and the agent itself have no user of their own, and would be a way to root.
    let has_program = version.definition.has_process() || !version.definition.tasks.is_empty();
    if !has_program || installed.config().agent {
        return Err(Failure::refused(format!("{name} is no application"), "name one that runs a program"));
    }
    if let Some(why) = &version.base.forbidden {
        return Err(Failure::refused(why, "see `allow` in its agent.toml, and the policy's limits"));
    }
    // This fails unless its secrets are there.
    version.service_program()?;
    if running.is_none() {
        version.prepare_folders().await?;
    }

    // Only the running service knows the number of a host's private port.
    if running.is_some() && version.definition.has_host() {
        version.definition.ports = component.processes().supervisor().ports();
    }

    Ok(Entrance {
        component: name,
        data: installed.data().to_owned(),
        hold: installed.slots().hold(tree),
        runner: component.processes().supervisor().runner(version.runner),
        overview: component.processes().supervisor().overview(),
        program: version.program(&[]),
        definition: version.definition,
    })
}
