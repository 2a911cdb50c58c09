//! Sets up and restores the terminal, and reads key presses on a thread.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use tokio::sync::mpsc;

use super::key::Key;

/// Capacity of the input queue; further keys are dropped.
const KEYS_MAX: usize = 64;
/// How often the keyboard thread checks for shutdown.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TerminalInput {
    Key(Key),
    Resized,
    /// The terminal can no longer be read.
    Gone,
}

/// Holds the terminal in raw mode and restores it on drop. `ratatui`'s hook restores it on panic.
pub(super) struct TerminalGuard {
    pub(super) terminal: DefaultTerminal,
    pub(super) inputs: mpsc::Receiver<TerminalInput>,
    closing: Arc<AtomicBool>,
}

impl TerminalGuard {
    pub(super) fn acquire() -> io::Result<Self> {
        if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
            return Err(io::Error::other("standard input and output are not a terminal"));
        }
        let terminal = ratatui::try_init().inspect_err(|_| {
            let _ = ratatui::try_restore();
        })?;
        let closing = Arc::new(AtomicBool::new(false));
        let (sender, inputs) = mpsc::channel(KEYS_MAX);
        let stop = Arc::clone(&closing);
        // A dedicated thread, because a blocking read must not delay the runtime's shutdown.
        std::thread::Builder::new().name("keyboard".into()).spawn(move || read_keys(&sender, &stop))?;
        Ok(Self { terminal, inputs, closing })
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        self.closing.store(true, Ordering::Relaxed);
        let _ = ratatui::try_restore();
    }
}

fn read_keys(inputs: &mpsc::Sender<TerminalInput>, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        let input = match event::poll(KEY_POLL_INTERVAL) {
            Ok(false) => continue,
            Ok(true) => event::read().map(|event| input_of(&event)),
            Err(error) => Err(error),
        };
        match input {
            Ok(None) => {}
            Ok(Some(input)) => {
                if let Err(mpsc::error::TrySendError::Closed(_)) = inputs.try_send(input) {
                    return;
                }
            }
            Err(_) => {
                let _ = inputs.blocking_send(TerminalInput::Gone);
                return;
            }
        }
    }
}

fn input_of(event: &event::Event) -> Option<TerminalInput> {
    match event {
        event::Event::Resize(..) => Some(TerminalInput::Resized),
        event::Event::Key(key) if key.kind != KeyEventKind::Release => key_of(*key).map(TerminalInput::Key),
        _ => None,
    }
}

fn key_of(key: KeyEvent) -> Option<Key> {
    match key.code {
        KeyCode::Char('c' | 'd') if key.modifiers.contains(KeyModifiers::CONTROL) => Some(Key::Interrupt),
        KeyCode::Char(_) if key.modifiers.intersects(KeyModifiers::CONTROL | KeyModifiers::ALT) => None,
        KeyCode::Up | KeyCode::BackTab | KeyCode::Char('k') => Some(Key::Up),
        KeyCode::Down | KeyCode::Tab | KeyCode::Char('j') => Some(Key::Down),
        KeyCode::Backspace => Some(Key::Backspace),
        KeyCode::Esc => Some(Key::Escape),
        KeyCode::Enter => Some(Key::Letter('\n')),
        KeyCode::Char(letter) => Some(Key::Letter(letter)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_with_ctrl_or_alt_are_not_commands() {
        let key = |code, modifiers| key_of(KeyEvent::new(code, modifiers));
        assert_eq!(key(KeyCode::Char('c'), KeyModifiers::CONTROL), Some(Key::Interrupt));
        assert_eq!(key(KeyCode::Char('a'), KeyModifiers::CONTROL), None);
        assert_eq!(key(KeyCode::Char('p'), KeyModifiers::ALT), None);
        assert_eq!(key(KeyCode::Char('p'), KeyModifiers::NONE), Some(Key::Letter('p')));
        assert_eq!(key(KeyCode::Tab, KeyModifiers::NONE), Some(Key::Down));
    }
}
