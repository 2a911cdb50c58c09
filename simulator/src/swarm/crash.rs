//! Catches panics, so that a panic in the core ends only its own run.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    /// This thread's last panic message; `Some` only while panics are being captured.
    static HEARD: RefCell<Option<String>> = const { RefCell::new(None) };
}

static LISTENING: Once = Once::new();

/// Calls `run`, returning a panic's message as the error instead of printing it.
pub(super) fn caught<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    LISTENING.call_once(|| {
        let usual = take_hook();
        set_hook(Box::new(move |info| {
            let listens = HEARD.with_borrow_mut(|heard| match heard {
                Some(words) => {
                    *words = info.to_string().replace('\n', " ");
                    true
                }
                None => false,
            });
            if !listens {
                usual(info);
            }
        }));
    });
    HEARD.set(Some(String::new()));
    // Unwind-safe: the panicking run's world is dropped, so its partial state is never seen.
    let end = catch_unwind(AssertUnwindSafe(run));
    let words = HEARD.take().unwrap_or_default();
    end.map_err(|_| words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_its_words_and_where_it_was() {
        let words = caught(|| panic!("the planted one")).expect_err("it panicked");
        assert!(words.contains("the planted one") && words.contains("crash.rs"), "{words}");
        assert_eq!(caught(|| 7), Ok(7));
    }
}
