//! Limits how many agents the tests run at once. More would starve each other, and run into the protocol's timeouts.

use std::cell::Cell;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

const AGENTS_FOR_A_CORE: usize = 10;

struct Queue {
    agents: usize,
    tickets: u64,
    /// Tests take turns, or small fleets would keep a large one waiting for ever.
    turn: u64,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { agents: 0, tickets: 0, turn: 0 });
static CHANGED: Condvar = Condvar::new();

thread_local! {
    static HAS_PERMIT: Cell<bool> = const { Cell::new(false) };
}

/// Permission to run so many agents, until it is dropped.
pub(crate) struct Permit(usize);

impl Permit {
    /// Blocks until there is room. A test's second fleet needs none, since it would wait for its own first.
    pub(crate) fn acquire(agents: usize) -> Self {
        if HAS_PERMIT.replace(true) {
            return Self(0);
        }
        let room = AGENTS_FOR_A_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        let agents = agents.clamp(1, room);
        let mut queue = lock();
        let ticket = queue.tickets;
        queue.tickets += 1;
        let must_wait = |queue: &mut Queue| queue.turn != ticket || queue.agents + agents > room;
        let mut queue = CHANGED.wait_while(queue, must_wait).unwrap_or_else(PoisonError::into_inner);
        queue.turn += 1;
        queue.agents += agents;
        CHANGED.notify_all();
        Self(agents)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.0 > 0 {
            HAS_PERMIT.set(false);
            lock().agents -= self.0;
            CHANGED.notify_all();
        }
    }
}

fn lock() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
