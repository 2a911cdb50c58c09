//! The console: a live terminal UI for the agent's control API.
//!
//! [`run`] feeds statuses, events and key presses into a [`model::Model`], which [`screen::draw`] renders. The console
//! reaches the agent only through the control API. The caller supplies operations and rollout explanations.
//! What a status means comes from [`groundswell_explain::model`], as it does for `swell status` and the web page.

mod feed;
pub mod key;
pub mod model;
pub mod overview;
mod requests;
#[cfg(test)]
pub(crate) mod sample;
pub mod screen;
mod terminal;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use groundswell_api::Client;
use groundswell_release::joining::admitted::Admitted;
use groundswell_web::feed::Reconnect;
use groundswell_web::operations::Runner;
use tokio::signal::unix::{SignalKind, signal};

use feed::FeedUpdate;
use model::{Action, Explain, Model};
use terminal::{TerminalGuard, TerminalInput};

pub struct ConsoleOptions {
    pub client: Client,
    /// Chooses the agent anew after it was lost. It must leave the terminal alone.
    pub reconnect: Reconnect,
    /// Plans and applies operations. Without it the console only shows.
    pub runner: Option<Arc<dyn Runner>>,
    /// Use only bold, dim and symbols.
    pub no_color: bool,
    pub explain: Explain,
    /// The names of machines.
    pub names: Admitted,
}

#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    /// There is no terminal to draw on, or it is gone.
    #[error("the console cannot use this terminal: {0}; use `swell status` and `swell rollout` in scripts")]
    Terminal(#[from] io::Error),
}

/// Runs until the operator quits or a signal arrives. An unreachable agent is shown on screen and retried. The terminal
/// is restored on every exit.
pub async fn run(options: ConsoleOptions) -> Result<(), ConsoleError> {
    let mut signals = Signals::new()?;
    let client = options.client.clone();
    let mut screen = TerminalGuard::acquire()?;
    let mut updates = feed::follow(client.clone(), options.reconnect);
    let mut requests = requests::Requests::new(client, options.runner);
    let mut model = Model::new(!options.no_color, options.explain);
    model.names = options.names;
    loop {
        screen.terminal.draw(|frame| screen::draw(frame, &model))?;
        tokio::select! {
            () = signals.any() => return Ok(()),
            Some(item) = updates.recv() => {
                handle_update(&mut model, &mut requests, item);
                // A burst is drawn once.
                while let Ok(item) = updates.try_recv() {
                    handle_update(&mut model, &mut requests, item);
                }
            }
            Some(answer) = requests.next() => answer.show(&mut model),
            input = screen.inputs.recv() => match input {
                Some(TerminalInput::Key(key)) => match model.handle_key(key) {
                    Action::None => {}
                    Action::Request(request) => requests.begin(request),
                    Action::Quit => return Ok(()),
                },
                Some(TerminalInput::Resized) => {}
                Some(TerminalInput::Gone) | None => return Ok(()),
            },
        }
    }
}

fn handle_update(model: &mut Model, requests: &mut requests::Requests, update: FeedUpdate) {
    match update {
        FeedUpdate::Status(status, releases) => {
            model.signed = releases;
            model.set_status(*status);
        }
        FeedUpdate::Lines(lines) => model.push_lines(lines),
        FeedUpdate::Reconnected(client) => requests.client = client,
        FeedUpdate::Gone { why, todo } => model.set_disconnected(why, todo),
    }
}

/// The signals that end the console.
struct Signals {
    terminate: tokio::signal::unix::Signal,
    hang_up: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn any(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.hang_up.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
