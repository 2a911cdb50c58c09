//! Waits until restored data would outlast its machine. Every command that restores ends here.

use std::time::{Duration, Instant};

use groundswell_api::calls::request;
use groundswell_api::snapshots::{Saving, Unsaved};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::observer::Observer;
use serde::Serialize;

use crate::daemon::Daemon;
use crate::members::Machine;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// An agent repeats a failed step several times within this.
const PROBLEM_PATIENCE: Duration = Duration::from_secs(30);
/// A new machine may have to fetch the release first.
const START_PATIENCE: Duration = Duration::from_secs(600);
/// Any other step gets this time, and that of its bytes at the slowest rate.
const STEP_PATIENCE: Duration = Duration::from_secs(120);
const SLOWEST_BYTES_PER_SECOND: u64 = 1_000_000;

/// Whether the component is to run on the machine that has got its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The command has seen to that, although the machine may not know yet.
    Ordered,
    /// Data may also be put in place before the first release, or after a removal.
    IfInUse,
}

/// What has become of the restored data of one command.
#[derive(Default)]
pub struct Saved {
    pub notes: Vec<String>,
    pub gaps: Vec<Gap>,
}

/// Restored data that was not seen to be safe.
#[derive(Serialize)]
pub struct Gap {
    pub machine: Machine,
    pub component: ComponentName,
    /// It is `None` if the machine has not answered.
    pub left: Option<Unsaved>,
    pub why: String,
}

impl Saved {
    /// Waits for the data of one component on one machine.
    pub(crate) fn wait_for(
        &mut self,
        component: &ComponentName,
        machine: &Machine,
        start: Start,
        daemon: &Daemon,
        observer: &dyn Observer,
    ) {
        let shown = observer.spinner(&format!("saving the restored data of {component}"));
        let mut step = None;
        let mut step_began = Instant::now();
        let mut last_without_problem = Instant::now();
        loop {
            let answer = daemon.ask(machine.node, &request::Saving { component: component.clone() });
            let (left, problem, patience) = match answer {
                Ok(Saving { is_in_use: false, .. }) if start == Start::IfInUse => {
                    self.notes.push(format!("the data of {component} is saved and copied once it starts"));
                    return;
                }
                Ok(Saving { left: None, why, .. }) => {
                    self.notes.extend(why.map(|why| format!("copies of {component} on {machine}: {why}")));
                    return;
                }
                Ok(Saving { left: Some(left), why, bytes, .. }) => (Some(left), why, patience(left, bytes)),
                Err(error) => (None, Some(error.text_with_name(&machine.to_string())), START_PATIENCE),
            };

            if let Some(left) = left
                && step != Some(left)
            {
                step = Some(left);
                step_began = Instant::now();
                last_without_problem = Instant::now();
                if let Some(shown) = &shown {
                    shown.set_label(&format!("{component} is restored, and {left} yet"));
                }
            }
            if problem.is_none() {
                last_without_problem = Instant::now();
            }
            // A machine that has just been admitted needs a while for its links.
            let problem_patience = if step.is_some() { PROBLEM_PATIENCE } else { 2 * PROBLEM_PATIENCE };
            if last_without_problem.elapsed() >= problem_patience || step_began.elapsed() >= patience {
                let why = problem.unwrap_or_else(|| format!("that has taken over {} s", patience.as_secs()));
                self.gaps.push(Gap { machine: machine.clone(), component: component.clone(), left, why });
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn is_complete(&self) -> bool {
        self.gaps.is_empty()
    }
}

fn patience(left: Unsaved, bytes: u64) -> Duration {
    if left == Unsaved::Start {
        return START_PATIENCE;
    }
    STEP_PATIENCE + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND)
}
