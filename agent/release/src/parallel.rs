//! Spreads work on many files over the processors.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use crate::memory;

/// More threads would only wait for the file system's locks.
const THREADS_MAX: usize = 8;
const TICK: Duration = Duration::from_millis(100);

/// Returns the result of `work` for each of `items` in their order, or the first error. The caller's thread runs `tick`
/// now and then, to report progress.
pub fn map<T: Sync, R: Send, E: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, E> + Sync,
    tick: impl Fn(),
) -> Result<Vec<R>, E> {
    let next = AtomicUsize::new(0);
    let mut done = Vec::with_capacity(items.len());
    thread::scope(|scope| {
        let (sender, results) = channel();
        for _ in 0..memory::threads().min(THREADS_MAX).min(items.len()) {
            let (sender, next, work) = (sender.clone(), &next, &work);
            scope.spawn(move || {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(at) else { return };
                    let result = work(item);
                    if result.is_err() {
                        next.store(items.len(), Ordering::Relaxed);
                    }
                    // The receiver is gone only if `tick` has panicked.
                    let _ = sender.send((at, result));
                }
            });
        }
        drop(sender);
        loop {
            match results.recv_timeout(TICK) {
                Ok(result) => done.push(result),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            tick();
        }
    });
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}

/// Like [`map`], for items that each take only a few system calls.
pub fn map_small<T: Sync, R: Send, E: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    const BATCH: usize = 128;
    if items.len() <= BATCH {
        return items.iter().map(work).collect();
    }
    let batches: Vec<&[T]> = items.chunks(BATCH).collect();
    let results = map(&batches, |batch| batch.iter().map(&work).collect::<Result<Vec<R>, E>>(), || {})?;
    Ok(results.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order_and_the_first_error_counts() {
        let numbers: Vec<u32> = (0..1_000).collect();
        assert_eq!(map_small(&numbers, |number| Ok::<_, u32>(*number)), Ok(numbers.clone()));
        assert_eq!(map_small(&numbers, |number| if *number < 300 { Ok(()) } else { Err(*number) }), Err(300));
    }
}
