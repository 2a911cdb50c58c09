//! A minimal thread pool for numbered jobs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

/// Runs jobs `0..count` on `threads` threads. `on_result` receives each result as it arrives and returns whether to
/// continue; jobs already started still finish.
pub(crate) fn run_parallel<T: Send>(
    threads: usize,
    count: u64,
    work: impl Fn(u64) -> T + Sync,
    mut on_result: impl FnMut(u64, T) -> bool,
) {
    let next = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let (send, receive) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            let send = send.clone();
            let next = &next;
            let stop = &stop;
            let work = &work;
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count || send.send((number, work(number))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        for (number, result) in receive {
            if !on_result(number, result) {
                stop.store(true, Ordering::Relaxed);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_job_runs_once_unless_the_callback_stops_the_pool() {
        let mut sum = 0;
        run_parallel(
            3,
            100,
            |number| number * 2,
            |number, double| {
                sum += double;
                double == number * 2
            },
        );
        assert_eq!(sum, 9_900);
        let mut results = 0;
        run_parallel(
            2,
            1_000_000,
            |number| number,
            |_, _| {
                results += 1;
                false
            },
        );
        assert!(results < 1_000_000);
    }
}
