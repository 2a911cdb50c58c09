//! Waits until restored data would outlast its machine. Every command that restores ends here.

use std::time::{Duration, Instant};

use groundswell_api::calls::request;
use groundswell_api::snapshots::{Saving, Unsaved};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde::Serialize;
use serde_json::Value;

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
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The command has seen to that, although the machine may not know yet.
    Ordered,
    /// Data may also be put in place before the first release, or after a removal.
    IfInUse,
}

/// What has become of the restored data of one command.
#[derive(Default)]
pub struct Saved {
    notes: Vec<String>,
    gaps: Vec<Gap>,
}

/// Restored data that was not seen to be safe.
#[derive(Serialize)]
struct Gap {
    machine: Machine,
    component: ComponentName,
    /// It is `None` if the machine has not answered.
    left: Option<Unsaved>,
    why: String,
}

impl Saved {
    /// Waits for the data of one component on one machine.
    pub fn wait_for(
        &mut self,
        component: &ComponentName,
        machine: &Machine,
        start: Start,
        daemon: &Daemon,
        screen: Screen,
    ) {
        let shown = spinner(&format!("saving the restored data of {component}"), screen);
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
                    shown.set_message(format!("{component} is restored, and {left} yet"));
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

    /// Returns the lines that follow a command's own.
    pub fn describe(&self, screen: Screen) -> String {
        let mut text = String::new();
        for note in &self.notes {
            text += &format!("note: {note}\n");
        }
        for Gap { machine, component, left, why } in &self.gaps {
            let left = left.map_or_else(|| "is not known to be saved".to_owned(), |left| left.to_string());
            text += &screen
                .bad(&format!("unsaved: the restored data of {component} on {machine} {left}: {why}\n"));
        }
        if !self.is_complete() {
            text += "hint: do not repeat the restore; the agent goes on by itself once the cause has gone, and \
                     `swell status` shows when. Until then, the loss of that machine may undo the restore\n";
        }
        text
    }

    /// Adds the gaps to a command's JSON.
    pub fn add_to(&self, report: &mut Value) {
        if !self.is_complete() {
            report["unsaved"] = serde_json::json!(self.gaps);
        }
    }

    /// Completes a command's output, which is a failure if there are gaps.
    pub fn output(&self, text: &str, mut report: Value, screen: Screen) -> CommandOutput {
        self.add_to(&mut report);
        CommandOutput::new(format!("{text}{}", self.describe(screen)), &report)
            .with_success(self.is_complete())
    }
}

/// Waits for the data that a command has put in place on one machine.
pub fn wait_for_one(component: &ComponentName, machine: &Machine, daemon: &Daemon, screen: Screen) -> Saved {
    let mut saved = Saved::default();
    saved.wait_for(component, machine, Start::IfInUse, daemon, screen);
    saved
}

fn patience(left: Unsaved, bytes: u64) -> Duration {
    if left == Unsaved::Start {
        return START_PATIENCE;
    }
    STEP_PATIENCE + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND)
}
