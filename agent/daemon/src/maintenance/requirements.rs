//! Checks that this machine has what a maintenance job needs, so that a mistake shows before the first run.

use std::path::PathBuf;

use groundswell_api::components::RunnerKind;
use groundswell_config::{JobCommand, JobConfig, JobKind};
use groundswell_running::service::{AccountError, RunAs, systemd};

/// What this machine lacks for a job, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    #[error("{0}: leave `runner` out")]
    NoSystemd(#[from] systemd::Unavailable),
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error("{0} cannot be measured ({1}): mount it, or change `paths`")]
    Unmeasurable(PathBuf, #[source] std::io::Error),
    #[error("{0} cannot be run ({1}): install it, or change `run`")]
    NotExecutable(String, #[source] rustix::io::Errno),
}

/// Returns the account that a job's command runs as, or `None` for the agent's own.
pub(super) fn run_as(job: &JobConfig) -> Option<RunAs> {
    let JobKind::Command(JobCommand { user, group, .. }) = &job.kind else { return None };
    if user.is_none() && group.is_none() {
        return None;
    }
    Some(RunAs { user: user.clone(), group: group.clone(), no_new_privileges: false })
}

/// Checks that this machine can run the job. Blocks.
pub fn check_job(job: &JobConfig) -> Result<(), JobError> {
    if job.runner == Some(RunnerKind::Systemd) {
        systemd::is_available()?;
    }
    if let Some(account) = run_as(job) {
        account.look_up_blocking()?;
    }

    if let JobKind::CheckDisks { paths, .. } = &job.kind {
        for path in paths {
            path.metadata().map_err(|error| JobError::Unmeasurable(path.clone(), error))?;
        }
    }

    if let JobKind::Command(command) = &job.kind
        && let Some(program) = command.run.first()
        && program.contains('/')
    {
        rustix::fs::access(program, rustix::fs::Access::EXEC_OK)
            .map_err(|error| JobError::NotExecutable(program.clone(), error))?;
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
        assert!(lacks("/no/such").unwrap_err().to_string().contains("/no/such cannot be measured"));
        lacks("/").unwrap();
    }
}
