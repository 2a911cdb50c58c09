//! The keys that the console understands.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// Any printable character.
    Letter(char),
    /// Selects the previous line, or scrolls up.
    Up,
    /// Selects the next line, or scrolls down.
    Down,
    Backspace,
    /// Closes the overlay, or clears the selection.
    Escape,
    /// Ctrl-C: quits even from an overlay.
    Interrupt,
}
