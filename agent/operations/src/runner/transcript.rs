//! Collects what an operation says, for whoever watches its progress.

use std::time::Duration;

use groundswell_release::observer::{Meter, Observer, Spinner};
use groundswell_units::formatting::{bytes, literal};
use groundswell_web::operations::{End, Progress};
use tokio::sync::watch;

const LINES_KEPT: usize = 200;

#[derive(Clone)]
pub(super) struct Transcript(watch::Sender<Progress>);

impl Transcript {
    pub(super) fn new() -> (Self, watch::Receiver<Progress>) {
        let (sender, receiver) = watch::channel(Progress::default());
        (Self(sender), receiver)
    }

    pub(super) fn end(&self, end: End) {
        self.0.send_modify(|progress| progress.end = Some(end));
    }
}

impl Observer for Transcript {
    fn say(&self, text: &str) {
        self.0.send_modify(|progress| {
            let lines = &mut progress.lines;
            lines.extend(text.lines().map(literal));
            lines.drain(..lines.len().saturating_sub(LINES_KEPT));
        });
    }

    fn note(&self, remark: &str) {
        self.say(&format!("note: {remark}"));
    }

    fn alert(&self, line: &str) {
        self.say(line);
    }

    fn spinner(&self, label: &str) -> Option<Box<dyn Spinner>> {
        let activity = Activity(self.clone());
        activity.set_label(label);
        Some(Box::new(activity))
    }

    fn meter(&self) -> Box<dyn Meter> {
        Box::new(Activity(self.clone()))
    }
}

/// Is shown as what the operation waits for, until it is dropped.
struct Activity(Transcript);

impl Spinner for Activity {
    fn set_label(&self, label: &str) {
        let Self(Transcript(sender)) = self;
        sender.send_modify(|progress| progress.activity = literal(label));
    }

    fn say(&self, line: &str) {
        self.0.say(line);
    }
}

impl Meter for Activity {
    fn set_bytes(&self, label: &str, done: u64, _: Option<u64>) {
        self.set_label(&format!("{label}: {}", bytes(done)));
    }

    fn step(&self, label: &str, done: u64, total: u64) {
        self.set_label(&format!("{label}: {done} of {total}"));
    }

    fn set_deadline(&self, _: Duration) {}

    fn alert(&self, line: &str) {
        self.0.say(line);
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.set_label("");
    }
}
