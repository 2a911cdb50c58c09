//! Checks that this machine has what a maintenance job needs, so that a mistake shows before the first run.

use groundswell_api::components::RunnerKind;
use groundswell_config::{JobCommand, JobConfig, JobKind};
use groundswell_running::service::{RunAs, systemd};

/// Returns the account that a job's command runs as, or `None` for the agent's own.
pub(super) fn run_as(job: &JobConfig) -> Option<RunAs> {
    let JobKind::Command(JobCommand { user, group, .. }) = &job.kind else { return None };
    if user.is_none() && group.is_none() {
        return None;
    }
    Some(RunAs { user: user.clone(), group: group.clone(), no_new_privileges: false })
}

/// Says what this machine lacks for the job, and what to do. Blocks.
pub fn check_job(job: &JobConfig) -> Result<(), String> {
    if job.runner == Some(RunnerKind::Systemd) {
        systemd::is_available().map_err(|why| format!("{why}: leave `runner` out"))?;
    }
    if let Some(account) = run_as(job) {
        account.look_up_blocking()?;
    }

    if let JobKind::CheckDisks { paths, .. } = &job.kind {
        for path in paths {
            path.metadata().map_err(|error| {
                format!("{} cannot be measured ({error}): mount it, or change `paths`", path.display())
            })?;
        }
    }

    if let JobKind::Command(command) = &job.kind
        && let Some(program) = command.run.first()
        && program.contains('/')
    {
        rustix::fs::access(program, rustix::fs::Access::EXEC_OK)
            .map_err(|error| format!("{program} cannot be run ({error}): install it, or change `run`"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use groundswell_config::Config;

    use super::*;

    #[test]
    fn a_folder_that_cannot_be_measured_is_found_before_the_first_run() {
        let lacks = |path| {
            let text =
                format!("data = 'd'\nfleet = 'f'\n[[maintenance]]\njob = 'check-disks'\npaths = '{path}'");
            check_job(&Config::parse(&text, "/".as_ref()).unwrap().maintenance[0])
        };
        assert!(lacks("/no/such").unwrap_err().contains("/no/such cannot be measured"));
        assert_eq!(lacks("/"), Ok(()));
    }
}
