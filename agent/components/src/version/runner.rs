//! Chooses who runs a version's programs: systemd, or the agent's own supervisor.

use groundswell_config::ComponentConfig;
use groundswell_release::definition::Definition;
use groundswell_running::service::runner::RunnerKind;
use groundswell_running::service::systemd;

use super::Version;
use crate::unfit::Unfit;

/// Returns the runner for a version. Fails if it needs systemd, and that is missing or too old.
pub(crate) fn choose_runner(
    config: &ComponentConfig,
    released: Option<&Definition>,
) -> Result<RunnerKind, Unfit> {
    let uses_existing_unit = released.is_some() && config.resolve(released).runs.existing_unit().is_some();
    if uses_existing_unit || config.runner == Some(RunnerKind::Systemd) {
        systemd::is_available().map_err(Unfit::NoSystemd)?;
        // An existing unit has none of our settings, so any version of systemd will do.
        if !uses_existing_unit {
            check_systemd_version(config, released).map_err(Unfit::OldSystemd)?;
        }
        return Ok(RunnerKind::Systemd);
    }

    // Components that `agent.toml` alone defines stay inside the agent's unit, whose limits were written for them.
    let prefers_systemd = config.runner.is_none() && released.is_some();
    if prefers_systemd && systemd::is_available().is_ok() && check_systemd_version(config, released).is_ok() {
        return Ok(RunnerKind::Systemd);
    }
    Ok(RunnerKind::Agent)
}

fn check_systemd_version(
    config: &ComponentConfig,
    released: Option<&Definition>,
) -> Result<(), systemd::Unavailable> {
    let has_secrets = match released {
        Some(_) => !config.resolve(released).all_secrets().is_empty(),
        None => !config.secrets.is_empty(),
    };
    systemd::check_version(has_secrets)
}

/// Says why a service has no unit, although this machine has systemd.
pub(crate) fn old_systemd_remark(config: &ComponentConfig, version: &Version) -> Option<String> {
    let prefers_systemd = config.runner.is_none() && version.is_released && version.definition.has_process();
    if !prefers_systemd || version.runner != RunnerKind::Agent || systemd::is_available().is_err() {
        return None;
    }
    let why = check_systemd_version(config, Some(&version.definition)).err()?;
    Some(format!("the agent's own supervisor runs it: {why}"))
}
