//! Says in words how a unit's run ended.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use super::watch::UnitState;
use crate::service::runner::Program;

/// The `si_code` of a process that has exited by itself, and was not killed: waitid(2).
const CLD_EXITED: i32 = 1;

/// Returns the main process's exit code, if it has exited by itself.
pub(super) fn code(state: &UnitState) -> Option<i32> {
    (state.exit_code == CLD_EXITED).then_some(state.exit_status)
}

/// Explains the end of a run by the unit's `Result`, or else by the status of its main process.
pub(super) fn describe(state: &UnitState, program: &Program) -> String {
    match (state.result.as_str(), program) {
        ("oom-kill", Program { resources, .. }) => match resources.memory_max {
            Some(bytes) => {
                format!("it was killed for lack of memory; its limit is {} MiB", bytes.div_ceil(1 << 20))
            }
            None => "it was killed for lack of memory".to_owned(),
        },
        ("watchdog", Program { watchdog: Some(time), .. }) => {
            format!("the watchdog killed it: no WATCHDOG=1 within {time:?}")
        }
        ("watchdog", _) => "the watchdog killed it".to_owned(),
        ("timeout", Program { notify_within: Some(time), .. }) => format!("it was not ready within {time:?}"),
        ("timeout", _) => "it did not start in time".to_owned(),
        ("resources", _) => "systemd could not start a process for it".to_owned(),
        ("start-limit-hit", _) => "it was started more often than its unit allows".to_owned(),
        ("success" | "protocol", Program { unit: None, .. }) if state.exit_code == CLD_EXITED => {
            "exit status: 0; a service must stay in the foreground".to_owned()
        }
        ("exit-code" | "signal" | "core-dump", _) if state.exit_status == 0 => {
            "a command of its unit failed".to_owned()
        }
        _ if state.exit_code == 0 => {
            "systemd did not run it: check the unit's conditions and dependencies".to_owned()
        }
        _ if state.exit_code != CLD_EXITED => ExitStatus::from_raw(state.exit_status).to_string(),
        _ => match set_up_step(state.exit_status) {
            Some(step) => {
                format!("exit status: {}, by which systemd says that it could not {step}", state.exit_status)
            }
            None => format!("exit status: {}", state.exit_status),
        },
    }
}

/// Returns the step before exec whose failure systemd reports with this status: systemd.exec(5), "Process Exit Codes".
fn set_up_step(status: i32) -> Option<&'static str> {
    Some(match status {
        200 => "enter the working directory",
        202 => "pass the sockets",
        203 => "execute the program",
        204 => "get memory",
        208 | 209 | 222 => "connect input and output",
        213 | 218 | 227 => "set the capabilities",
        216 => "switch to the group",
        217 => "switch to the user",
        219 => "set up the control group",
        226 => "set up the sandbox, as when a writable path is missing",
        243 => "read the secrets",
        _ if (200..=245).contains(&status) => "set up the process",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_for_memory_names_the_limit() {
        let mut program = Program::default();
        program.resources.memory_max = Some(64 << 20);
        let killed = |result: &str| UnitState {
            result: result.to_owned(),
            exit_code: 2,
            exit_status: 9,
            ..UnitState::default()
        };
        assert_eq!(
            describe(&killed("oom-kill"), &program),
            "it was killed for lack of memory; its limit is 64 MiB"
        );
        assert_eq!(describe(&killed("signal"), &program), "signal: 9 (SIGKILL)");
    }
}
