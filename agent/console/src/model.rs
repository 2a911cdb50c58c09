//! The console's state, updated from statuses, events and key presses. It does no I/O and reads no clock.

use std::cmp::Reverse;
use std::collections::VecDeque;

use groundswell_api::approval;
use groundswell_api::messages::{AgentStatus, EventLine, StreamLine};
use groundswell_explain::Wording;
use groundswell_explain::describe::needs_operator;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::{Event, Status};
use groundswell_release::joining::admitted::Admitted;

pub use super::key::Key;
use super::overview::{Overview, Request};

/// Explains a rollout's state in sentences.
pub type Explain = fn(&Status, &RolloutStatus, &Wording) -> String;

/// Lines that each tail keeps.
pub const TAIL_MAX: usize = 512;

/// State of the connection to the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentLink {
    Connecting,
    Live,
    /// Unreachable; the screen shows stale data.
    Gone {
        why: String,
        todo: String,
    },
}

/// A pop-up over the main screen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Overlay {
    None,
    Help,
    Explain {
        /// Lines scrolled off the top.
        scroll: u16,
    },
    ConfirmAbort {
        /// Fixed when the prompt opens, because the selection can change.
        rollout: RolloutId,
    },
    ConfirmApproval {
        rollout: RolloutId,
        /// Its position in the plan.
        ring: usize,
    },
}

/// Measured on the agent's clock.
const NOTICE_MS: u64 = 8_000;

/// A message shown until the next key press, or for `NOTICE_MS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub text: String,
    pub is_error: bool,
    /// On the agent's clock.
    since_unix_ms: u64,
}

/// A line of the event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailLine {
    Event(Box<EventLine>),
    /// Number of events that were dropped.
    Missed(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    Overview,
    Rollouts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorCommand {
    Pause,
    Resume,
    Abort,
    /// The ring at this position, in all parts of a bundle.
    Approve(usize),
}

/// What the event loop must do after a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    None,
    Quit,
    /// Sign and submit a command.
    Command {
        rollout: RolloutId,
        order: OperatorCommand,
    },
    Request(Request),
}

#[derive(Clone, Debug)]
pub struct Model {
    pub link: AgentLink,
    pub status: Option<AgentStatus>,
    /// `None` until the first status, which decides it.
    pub view: Option<View>,
    pub overview: Overview,
    /// Recent votes, oldest first.
    pub votes: VecDeque<EventLine>,
    /// All other recent events, oldest first.
    pub events: VecDeque<TailLine>,
    /// The operator's selection; `None` follows the newest live rollout.
    pub chosen: Option<RolloutId>,
    pub overlay: Overlay,
    pub notice: Option<Notice>,
    pub colour: bool,
    /// The names of machines.
    pub names: Admitted,
    explain: Explain,
}

impl Model {
    pub fn new(colour: bool, explain: Explain) -> Self {
        Self {
            link: AgentLink::Connecting,
            status: None,
            view: None,
            overview: Overview::default(),
            votes: VecDeque::new(),
            events: VecDeque::new(),
            chosen: None,
            overlay: Overlay::None,
            notice: None,
            colour,
            names: Admitted::default(),
            explain,
        }
    }

    pub fn set_status(&mut self, status: AgentStatus) {
        self.link = AgentLink::Live;
        let now = status.now_unix_ms;
        self.notice.take_if(|notice| now.saturating_sub(notice.since_unix_ms) > NOTICE_MS);
        self.names = std::mem::take(&mut self.names).with_names_in(&status.node);
        self.overview.update(&status, &self.wording(&status));
        let is_rolling = status.node.rollouts.iter().any(|one| one.ending.is_none());
        let is_about_rollouts = is_rolling && self.overview.items.iter().all(|item| item.rollout.is_some());
        self.view.get_or_insert(if is_about_rollouts { View::Rollouts } else { View::Overview });
        self.status = Some(status);
    }

    pub fn wording(&self, status: &AgentStatus) -> Wording {
        Wording {
            names: self.names.clone(),
            now: status.now_unix_ms / 1000,
            zone: jiff::tz::TimeZone::system(),
        }
    }

    pub fn push_lines(&mut self, lines: Vec<StreamLine>) {
        for line in lines {
            match line {
                StreamLine::Event(line) if matches!(line.event, Event::Vote { .. }) => {
                    push_bounded(&mut self.votes, *line);
                }
                StreamLine::Event(line) => push_bounded(&mut self.events, TailLine::Event(line)),
                StreamLine::Missed { missed } => {
                    push_bounded(&mut self.events, TailLine::Missed(missed));
                }
            }
        }
    }

    pub fn set_disconnected(&mut self, why: String, todo: String) {
        self.link = AgentLink::Gone { why, todo };
    }

    /// Rollouts in display order: those that need an operator, other live ones by lane, then by descending sequence.
    pub fn rollouts(&self) -> Vec<&RolloutStatus> {
        let mut rollouts: Vec<_> = self.status.iter().flat_map(|status| &status.node.rollouts).collect();
        rollouts.sort_by(|a, b| {
            let group = |one: &RolloutStatus| {
                (
                    one.ending.is_some(),
                    !needs_operator(one),
                    one.ending.is_none().then_some(Reverse(one.gates.lane)),
                )
            };
            (group(a), b.order, &a.component).cmp(&(group(b), a.order, &b.component))
        });
        rollouts
    }

    /// The rollout shown in the detail pane.
    pub fn selected(&self) -> Option<&RolloutStatus> {
        let rollouts = self.rollouts();
        let chosen = rollouts.iter().find(|rollout| Some(rollout.rollout) == self.chosen);
        chosen.or(rollouts.first()).copied()
    }

    /// `component version`, if the rollout is still known.
    pub fn name_of(&self, id: RolloutId) -> Option<String> {
        let node = &self.status.as_ref()?.node;
        if let Some(rollout) = node.rollouts.iter().find(|rollout| rollout.rollout == id) {
            return Some(format!("{} {}", rollout.component, rollout.version));
        }
        node.components.iter().find_map(|component| {
            let slots = &component.installed;
            let known = [&slots.active, &slots.previous, &slots.anchor, &slots.trial];
            let slot = known.into_iter().flatten().find(|slot| slot.rollout == id)?;
            Some(format!("{} {}", component.component, slot.version))
        })
    }

    pub fn explanation(&self) -> String {
        match (&self.status, self.selected()) {
            (Some(status), Some(rollout)) => (self.explain)(
                &status.node,
                rollout,
                &Wording { names: self.names.clone(), ..Wording::of(&status.node) },
            ),

            _ => "There is no rollout to explain.".to_owned(),
        }
    }

    pub fn handle_key(&mut self, key: Key) -> Action {
        self.notice = None;
        if key == Key::Interrupt {
            return Action::Quit;
        }
        match self.overlay {
            Overlay::ConfirmAbort { rollout } => self.handle_confirm_key(rollout, key),
            Overlay::ConfirmApproval { rollout, ring } => self.handle_approval_key(rollout, ring, key),
            Overlay::Explain { scroll } => self.handle_explain_key(scroll, key),
            Overlay::Help => {
                self.overlay = Overlay::None;
                Action::None
            }
            Overlay::None
                if self.view == Some(View::Overview)
                    && (self.overview.dialogue.is_some()
                        || !matches!(key, Key::Letter('q' | '?' | 'h' | 'v'))) =>
            {
                self.overview.handle_key(key).map_or(Action::None, Action::Request)
            }
            Overlay::None => self.handle_main_key(key),
        }
    }

    fn handle_confirm_key(&mut self, rollout: RolloutId, key: Key) -> Action {
        self.overlay = Overlay::None;
        if matches!(key, Key::Letter('y' | 'Y')) {
            return Action::Command { rollout, order: OperatorCommand::Abort };
        }
        self.notify("Nothing was aborted.", false);
        Action::None
    }

    fn handle_approval_key(&mut self, rollout: RolloutId, ring: usize, key: Key) -> Action {
        self.overlay = Overlay::None;
        if matches!(key, Key::Letter('y' | 'Y')) {
            return Action::Command { rollout, order: OperatorCommand::Approve(ring) };
        }
        self.notify("Nothing was approved.", false);
        Action::None
    }

    fn ask_for_approval(&mut self) {
        let (Some(status), Some(rollout), AgentLink::Live) = (&self.status, self.selected(), &self.link)
        else {
            return self.notify("There is no rollout to approve, or no agent.", true);
        };
        if rollout.ending.is_some() {
            return self.notify("That rollout has ended and accepts no commands.", true);
        }
        match approval::parts(&status.node, rollout)
            .and_then(|parts| approval::choose_ring(rollout, &parts, None))
        {
            Ok(ring) => self.overlay = Overlay::ConfirmApproval { rollout: rollout.rollout, ring },
            Err(problem) => self.notify(&format!("Not approved: {}.", problem.why), true),
        }
    }

    fn handle_explain_key(&mut self, scroll: u16, key: Key) -> Action {
        match key {
            Key::Up => self.overlay = Overlay::Explain { scroll: scroll.saturating_sub(1) },
            Key::Down => {
                let lines = u16::try_from(self.explanation().len() / 40).unwrap_or(u16::MAX);
                self.overlay = Overlay::Explain { scroll: scroll.saturating_add(1).min(lines) };
            }
            _ => self.overlay = Overlay::None,
        }
        Action::None
    }

    fn handle_main_key(&mut self, key: Key) -> Action {
        match key {
            Key::Up => self.move_selection(-1),
            Key::Down => self.move_selection(1),
            Key::Letter('q') => return Action::Quit,
            Key::Letter('?' | 'h') => self.overlay = Overlay::Help,
            Key::Letter('v') => {
                self.view =
                    Some(if self.view == Some(View::Overview) { View::Rollouts } else { View::Overview });
            }
            Key::Letter('e') => self.overlay = Overlay::Explain { scroll: 0 },
            Key::Letter('p') => return self.order(OperatorCommand::Pause),
            Key::Letter('r') => return self.order(OperatorCommand::Resume),
            Key::Letter('a') => return self.order(OperatorCommand::Abort),
            Key::Letter('g') => self.ask_for_approval(),
            Key::Escape => self.chosen = None,
            Key::Letter(_) | Key::Backspace | Key::Interrupt => {}
        }
        Action::None
    }

    fn move_selection(&mut self, step: isize) {
        let rollouts = self.rollouts();
        let now = self.selected().map(|selected| selected.rollout);
        let index = rollouts.iter().position(|rollout| Some(rollout.rollout) == now).unwrap_or(0);
        let next = index.saturating_add_signed(step).min(rollouts.len().saturating_sub(1));
        self.chosen = rollouts.get(next).map(|rollout| rollout.rollout);
    }

    fn order(&mut self, order: OperatorCommand) -> Action {
        if self.link != AgentLink::Live {
            self.notify("There is no agent to send this command to.", true);
            return Action::None;
        }
        let Some(selected) = self.selected() else {
            self.notify("There is no rollout to send a command for.", true);
            return Action::None;
        };
        let rollout = selected.rollout;
        let paused = selected.paused;
        let name = format!("{} {}", selected.component, selected.version);
        if selected.ending.is_some() {
            self.notify(&format!("{name} has ended and accepts no commands."), true);
            return Action::None;
        }
        match order {
            OperatorCommand::Pause if paused => self.notify(&format!("{name} is paused already."), false),
            OperatorCommand::Resume if !paused => self.notify(&format!("{name} is not paused."), false),
            OperatorCommand::Abort => self.overlay = Overlay::ConfirmAbort { rollout },
            _ => return Action::Command { rollout, order },
        }
        Action::None
    }

    pub fn notify(&mut self, text: &str, is_error: bool) {
        let since_unix_ms = self.status.as_ref().map_or(0, |status| status.now_unix_ms);
        self.notice = Some(Notice { text: text.to_owned(), is_error, since_unix_ms });
    }
}

fn push_bounded<T>(tail: &mut VecDeque<T>, line: T) {
    if tail.len() == TAIL_MAX {
        tail.pop_front();
    }
    tail.push_back(line);
}
