//! The console: a live terminal UI for the agent's control API.
//!
//! [`run`] feeds statuses, events and key presses into a [`model::Model`], which [`screen::draw`] renders. The console
//! reaches the agent only through the control API. The caller supplies signing keys and rollout explanations.

mod feed;
pub mod model;
pub mod orders;
#[cfg(test)]
pub(crate) mod sample;
pub mod screen;
mod terminal;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;

use groundswell_protocol::facts::RolloutId;
use tokio::signal::unix::{SignalKind, signal};

use feed::News;
use groundswell_agent::control::Client;
use model::{Action, Explain, Model, Order};
use orders::{Operator, Orders, Step};
use terminal::{Hand, Screen};

pub struct ConsoleOptions {
    pub socket: PathBuf,
    /// Signs pause, resume and abort commands.
    pub operator: Box<dyn Operator>,
    /// Use only bold, dim and symbols.
    pub no_color: bool,
    pub explain: Explain,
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
    let client = Client::new(options.socket.clone());
    let mut screen = Screen::take()?;
    let mut news = feed::follow(client.clone());
    let mut orders = Orders::new(client, options.operator);
    let mut model = Model::new(!options.no_color, options.explain);
    loop {
        screen.terminal.draw(|frame| screen::draw(frame, &model))?;
        tokio::select! {
            () = signals.any() => return Ok(()),
            Some(item) = news.recv() => {
                take_news(&mut model, item);
                // A burst is drawn once.
                while let Ok(item) = news.try_recv() {
                    take_news(&mut model, item);
                }
            }
            Some(step) = orders.next() => take_step(&mut model, &mut orders, step),
            hand = screen.hands.recv() => match hand {
                Some(Hand::Key(key)) => match model.take_key(key) {
                    Action::None => {}
                    Action::Quit => return Ok(()),
                    Action::Command { rollout, order } => {
                        begin_order(&mut model, &mut orders, rollout, order);
                    }
                },
                Some(Hand::Resized) => {}
                Some(Hand::Gone) | None => return Ok(()),
            },
        }
    }
}

fn take_news(model: &mut Model, news: News) {
    match news {
        News::Status(status) => model.take_status(*status),
        News::Lines(lines) => model.take_lines(lines),
        News::Gone { why, todo } => model.lose_agent(why, todo),
    }
}

fn begin_order(model: &mut Model, orders: &mut Orders, rollout: RolloutId, order: Order) {
    let known = model.status.as_ref().and_then(|status| {
        let rollout = status.node.rollouts.iter().find(|it| it.rollout == rollout)?;
        Some((status.node.fleet, rollout))
    });
    let Some((fleet, rollout)) = known else {
        return model.say("That rollout is no longer known here.", true);
    };
    if let Err(problem) = orders.begin(order, rollout, fleet) {
        model.say(&format!("{}: {}", problem.what, problem.why), true);
    }
}

fn take_step(model: &mut Model, orders: &mut Orders, step: Step) {
    match step {
        Step::Sign(unsigned) => {
            if let Err(problem) = orders.sign(&unsigned) {
                model.say(&format!("{}: {}", problem.what, problem.why), true);
            }
        }
        Step::Said(Ok(words)) => model.say(&words, false),
        Step::Said(Err(words)) => model.say(&words, true),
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
