//! Thread-local fault injection and tracing for disk operations.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};

use super::super::disk::DiskStep;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Failure {
    /// This step and all later ones fail, as if the process had died.
    Crash,
    /// Only this step fails, with a full disk.
    Full,
}

#[derive(Default)]
struct Injected {
    at: Option<(usize, Failure)>,
    trace: Vec<(DiskStep, PathBuf)>,
}

thread_local! {
    static INJECTED: RefCell<Injected> = RefCell::default();
}

pub(in super::super) fn step(step: DiskStep, path: &Path) -> io::Result<()> {
    INJECTED.with_borrow_mut(|injected| {
        let number = injected.trace.len();
        injected.trace.push((step, path.to_owned()));
        match injected.at {
            Some((at, Failure::Crash)) if number >= at => Err(io::Error::other("the process is gone")),
            Some((at, Failure::Full)) if number == at => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    })
}

/// Runs `work` with a failure at the given step. Also returns the steps attempted.
pub(in super::super) fn with_failure<T>(
    at: Option<(usize, Failure)>,
    work: impl FnOnce() -> T,
) -> (T, Vec<(DiskStep, PathBuf)>) {
    INJECTED.set(Injected { at, trace: Vec::new() });
    let done = work();
    (done, INJECTED.take().trace)
}
