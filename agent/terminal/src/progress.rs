//! A bar on standard error for work that takes longer than a second.

use std::cell::RefCell;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use groundswell_release::observer::{Meter, Observer, Spinner};
use groundswell_units::formatting::{literal, sanitise};
use indicatif::{
    HumanDuration, ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressState, ProgressStyle,
};

use crate::prompt::{print_labelled_note, print_note};
use crate::screen::Screen;

/// Work shorter than this shows nothing.
const SHOW_AFTER: Duration = Duration::from_secs(1);

const BYTES_OF_TOTAL: &str = "{msg} [{bar:24}] {bytes}/{total_bytes} {left}";
const BYTES: &str = "{msg} {spinner} {bytes}";
const STEPS: &str = "[{bar:24}] {pos}/{len} {msg} {elapsed}";

/// A progress bar that is cleared on drop.
pub struct ProgressDisplay {
    enabled: bool,
    state: RefCell<BarState>,
}

struct BarState {
    bar: ProgressBar,
    label: String,
    began: Instant,
    visible: bool,
    deadline: Option<Instant>,
}

impl ProgressDisplay {
    pub fn new(screen: Screen) -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        let state =
            BarState { bar, label: String::new(), began: Instant::now(), visible: false, deadline: None };
        Self { enabled: screen.shows_progress(), state: RefCell::new(state) }
    }

    /// Like [`Self::new`], but hidden if `quiet` is set.
    pub fn unless(quiet: bool, screen: Screen) -> Self {
        let mut progress = Self::new(screen);
        progress.enabled &= !quiet;
        progress
    }

    /// Shows progress in bytes: as a bar if the total is known, and else as a spinner.
    pub fn set_bytes(&self, label: &str, done: u64, total: Option<u64>) {
        self.show(label, done, total, if total.is_some() { BYTES_OF_TOTAL } else { BYTES });
    }

    /// Caps the time estimate of the next task at its timeout, `left`.
    pub fn set_deadline(&self, left: Duration) {
        self.state.borrow_mut().deadline = Instant::now().checked_add(left);
    }

    /// Shows progress in steps rather than bytes.
    pub fn step(&self, label: &str, done: u64, total: u64) {
        self.show(label, done, Some(total), STEPS);
    }

    /// Prints a permanent line above the bar, ignoring write errors.
    pub fn print_line(&self, line: &str) {
        self.state.borrow().bar.suspend(|| {
            let _ = writeln!(io::stderr(), "{line}");
        });
    }

    fn show(&self, label: &str, done: u64, total: Option<u64>, template: &str) {
        if !self.enabled {
            return;
        }
        let state = &mut *self.state.borrow_mut();
        let deadline = state.deadline.take();
        if !state.visible && state.began.elapsed() < SHOW_AFTER {
            return;
        }

        // Each new label is a new task, and gets a new bar.
        if !state.visible || state.label != label {
            state.visible = true;
            label.clone_into(&mut state.label);
            state.bar.finish_and_clear();
            state.bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
            state.bar.set_style(style(template, deadline));
            state.bar.set_message(label.to_owned());
        }
        state.bar.set_position(done);
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.state.borrow().bar.finish_and_clear();
    }
}

/// Shows a spinner until the result is dropped. Returns `None` where no progress is shown.
pub fn spinner(label: &str, screen: Screen) -> Option<ProgressBar> {
    if !screen.shows_progress() {
        return None;
    }
    let bar = ProgressBar::new_spinner().with_style(style("{msg} {spinner} {elapsed}", None));
    let bar = bar.with_message(label.to_owned()).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(100));
    Some(bar)
}

fn style(template: &str, deadline: Option<Instant>) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .expect("BUG: the template is a constant that parses")
        .progress_chars("##.")
        .with_key("left", move |state: &ProgressState, out: &mut dyn std::fmt::Write| {
            let bound = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let _ = out.write_str(&time_left(state.eta(), bound));
        })
}

/// Formats the time that is left. An estimate of zero means that there is none yet.
fn time_left(estimate: Duration, bound: Option<Duration>) -> String {
    match bound {
        Some(bound) if estimate.is_zero() || estimate > bound => format!("at most {}s", bound.as_secs()),
        _ => format!("{:#}", HumanDuration(estimate)),
    }
}

impl Observer for Screen {
    fn say(&self, line: &str) {
        if !self.json {
            print_note(line);
        }
    }

    fn note(&self, remark: &str) {
        if !self.json {
            print_labelled_note(remark);
        }
    }

    fn alert(&self, line: &str) {
        print_note(line);
    }

    fn spinner(&self, label: &str) -> Option<Box<dyn Spinner>> {
        Some(Box::new(DrawnSpinner(spinner(label, *self)?)))
    }

    fn meter(&self) -> Box<dyn Meter> {
        Box::new(ProgressDisplay::new(*self))
    }
}

struct DrawnSpinner(ProgressBar);

impl Spinner for DrawnSpinner {
    fn set_label(&self, label: &str) {
        self.0.set_message(literal(label));
    }

    fn say(&self, line: &str) {
        self.0.println(sanitise(line));
    }
}

impl Meter for ProgressDisplay {
    fn set_bytes(&self, label: &str, done: u64, total: Option<u64>) {
        Self::set_bytes(self, label, done, total);
    }

    fn step(&self, label: &str, done: u64, total: u64) {
        Self::step(self, label, done, total);
    }

    fn set_deadline(&self, left: Duration) {
        Self::set_deadline(self, left);
    }

    fn alert(&self, line: &str) {
        self.print_line(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_never_exceeds_the_deadline() {
        for (estimate, bound, expected) in [
            (1680, Some(40), "at most 40s"),
            (0, Some(40), "at most 40s"),
            (9, Some(40), "9s"),
            (1680, None, "28m"),
        ] {
            assert_eq!(time_left(Duration::from_secs(estimate), bound.map(Duration::from_secs)), expected);
        }
    }
}
