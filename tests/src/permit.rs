//! A semaphore that limits how many test fleets run concurrently.

use std::sync::{Condvar, Mutex, PoisonError};

/// More fleets would starve the agents of CPU time and trigger protocol timeouts.
const FLEETS_MAX: usize = 2;

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// Permission to run a fleet; released on drop.
#[derive(Debug)]
pub struct FleetPermit(());

impl FleetPermit {
    /// Blocks until a permit is available.
    pub fn acquire() -> Self {
        let running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let free = ENDED.wait_while(running, |running| *running >= FLEETS_MAX);
        *free.unwrap_or_else(PoisonError::into_inner) += 1;
        Self(())
    }
}

impl Drop for FleetPermit {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        ENDED.notify_one();
    }
}
