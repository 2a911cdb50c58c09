//! Waiting for a condition.

use std::time::{Duration, Instant};

/// Only a test that fails waits this long, so it can be generous enough for a machine under load.
pub(crate) const DEADLINE: Duration = Duration::from_secs(180);
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The longest pause after a look that costs nothing.
const PAUSE_CHEAP: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The result of one look: `true`, or `Some` of what was waited for.
pub(crate) trait Look {
    type Found;

    fn found(self) -> Option<Self::Found>;
}

impl Look for bool {
    type Found = ();

    fn found(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Look for Option<T> {
    type Found = T;

    fn found(self) -> Self {
        self
    }
}

/// Looks again and again, and returns what it finds.
#[track_caller]
pub(crate) fn until<L: Look>(what: &str, mut look: impl FnMut() -> L) -> L::Found {
    let began = Instant::now();
    loop {
        let looked = Instant::now();
        if let Some(found) = look().found() {
            return found;
        }
        std::thread::sleep(next_pause(what, began, looked));
    }
}

/// Like [`until`], for a test whose own runtime must go on meanwhile.
pub(crate) async fn until_async<L: Look>(what: &str, mut look: impl FnMut() -> L) -> L::Found {
    let began = Instant::now();
    loop {
        let looked = Instant::now();
        if let Some(found) = look().found() {
            return found;
        }
        tokio::time::sleep(next_pause(what, began, looked)).await;
    }
}

/// For something that must not happen.
#[track_caller]
pub(crate) fn assert_holds_for(time: Duration, what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    until(what, || {
        assert!(holds(), "no longer true: {what}");
        began.elapsed() >= time
    });
}

/// Each look takes processor time from the agents, so pauses grow with the wait and with the time that a look takes.
#[track_caller]
fn next_pause(what: &str, began: Instant, looked: Instant) -> Duration {
    let waited = began.elapsed();
    assert!(waited < DEADLINE, "timed out: {what}");
    let usual = (waited / 4).clamp(PAUSE_MIN, PAUSE_CHEAP);
    (looked.elapsed() * 5).clamp(usual, PAUSE_MAX)
}
