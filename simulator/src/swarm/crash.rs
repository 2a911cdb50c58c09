//! Catches panics, so that a panic in the core ends only its own run.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    /// This thread's last panic message; `Some` only while panics are being captured.
    static PANIC_MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

static INSTALL_HOOK: Once = Once::new();

/// Calls `run`, returning a panic's message as the error instead of printing it.
pub(super) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    INSTALL_HOOK.call_once(|| {
        let previous_hook = take_hook();
        set_hook(Box::new(move |info| {
            let captured = PANIC_MESSAGE.with_borrow_mut(|slot| match slot {
                Some(message) => {
                    *message = info.to_string().replace('\n', " ");
                    true
                }
                None => false,
            });
            if !captured {
                previous_hook(info);
            }
        }));
    });
    PANIC_MESSAGE.set(Some(String::new()));
    // Unwind-safe: the panicking run's world is dropped, so its partial state is never seen.
    let end = catch_unwind(AssertUnwindSafe(run));
    let message = PANIC_MESSAGE.take().unwrap_or_default();
    end.map_err(|_| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_is_returned_with_message_and_location() {
        let text = catch_panic(|| panic!("the planted one")).expect_err("it panicked");
        assert!(text.contains("the planted one") && text.contains("crash.rs"), "{text}");
        assert_eq!(catch_panic(|| 7), Ok(7));
    }
}
