//! How a library tells of its work while that goes on. Whoever has called it decides what is shown, and where.

use std::sync::Arc;
use std::time::Duration;

/// Hears of work as it happens. Results and warnings are no news of this kind: they are returned.
pub trait Observer: Send + Sync {
    /// A step has happened, or begins.
    fn say(&self, line: &str);

    /// A remark on how the work is done, such as that it goes on without an agent.
    fn note(&self, remark: &str);

    /// Something that the user must hear even where only a result is wanted, such as that a key was made.
    fn alert(&self, line: &str);

    /// Work of unknown length goes on until the result is dropped. Returns `None` where that is not shown.
    fn spinner(&self, label: &str) -> Option<Box<dyn Spinner>>;

    /// Work that can be counted goes on until the result is dropped.
    fn meter(&self) -> Box<dyn Meter>;
}

pub type SharedObserver = Arc<dyn Observer>;

pub trait Spinner: Send {
    fn set_label(&self, label: &str);

    /// Takes the place of [`Observer::say`] while this is shown.
    fn say(&self, line: &str);
}

/// Each new label is a new task.
pub trait Meter: Send {
    fn set_bytes(&self, label: &str, done: u64, total: Option<u64>);

    fn step(&self, label: &str, done: u64, total: u64);

    /// Caps the time estimate of the next task at its timeout, `left`.
    fn set_deadline(&self, left: Duration);

    /// Takes the place of [`Observer::alert`] while this is shown.
    fn alert(&self, line: &str);
}

/// Shows nothing.
#[derive(Clone, Copy, Debug)]
pub struct Unobserved;

impl Observer for Unobserved {
    fn say(&self, _: &str) {}

    fn note(&self, _: &str) {}

    fn alert(&self, _: &str) {}

    fn spinner(&self, _: &str) -> Option<Box<dyn Spinner>> {
        None
    }

    fn meter(&self) -> Box<dyn Meter> {
        Box::new(Self)
    }
}

impl Meter for Unobserved {
    fn set_bytes(&self, _: &str, _: u64, _: Option<u64>) {}

    fn step(&self, _: &str, _: u64, _: u64) {}

    fn set_deadline(&self, _: Duration) {}

    fn alert(&self, _: &str) {}
}
