//! The console's state, updated from statuses, events and key presses. It does no I/O and reads no clock.

use std::collections::VecDeque;

use groundswell_api::messages::{AgentStatus, EventLine, StreamLine};
use groundswell_explain::Wording;
use groundswell_explain::commands::decide;
use groundswell_explain::describe::release_name;
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::model::releases::Releases;
use groundswell_explain::model::rollouts::{ThenBy, by_urgency, live};
use groundswell_explain::model::{FleetModel, ReleaseNames};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::{Event, Status};
use groundswell_release::joining::admitted::Admitted;

use super::key::Key;
use super::overview::{Overview, Request};

/// Explains a rollout's state in sentences.
pub type Explain = fn(&Status, &RolloutStatus, &Wording) -> String;

/// How many votes are kept, and how many other events.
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
}

/// How long a notice is shown, by the agent's clock.
const NOTICE_MS: u64 = 8_000;

/// A message shown until the next key press, or for `NOTICE_MS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub text: String,
    pub is_error: bool,
    /// When it appeared, by the agent's clock.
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

/// What the event loop must do after a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    None,
    Quit,
    Request(Request),
}

#[derive(Clone, Debug)]
pub struct Model {
    pub link: AgentLink,
    pub status: Option<AgentStatus>,
    /// The view on the screen. It is `None` until the first status, which decides it.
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
    pub releases: ReleaseNames,
    /// The signed releases behind the status.
    pub signed: Releases,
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
            releases: ReleaseNames::default(),
            signed: Releases::default(),
            explain,
        }
    }

    pub fn set_status(&mut self, status: AgentStatus) {
        self.link = AgentLink::Live;
        let now = status.now_unix_ms;
        self.notice.take_if(|notice| now.saturating_sub(notice.since_unix_ms) > NOTICE_MS);
        self.names = std::mem::take(&mut self.names).with_names_in(&status.node);
        self.releases = ReleaseNames::new(&status.node, &[]);
        let wording = self.wording(&status);
        self.overview.update(&FleetModel::new(&status, &[], &wording).with_releases(&self.signed));

        // The console opens on the rollouts if one is live and nothing else needs attention.
        let is_rolling = live(&status.node).next().is_some();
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
                StreamLine::Event(line) if matches!(line.event, Event::Synced { learned: 0, .. }) => {}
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

    /// Returns the rollouts in the order of their list.
    pub fn rollouts(&self) -> Vec<&RolloutStatus> {
        let Some(status) = &self.status else { return Vec::new() };
        by_urgency(&status.node, ThenBy::LaneAndNewest)
    }

    /// Returns the rollout that the detail pane shows.
    pub fn selected(&self) -> Option<&RolloutStatus> {
        let rollouts = self.rollouts();
        let chosen = rollouts.iter().find(|rollout| Some(rollout.rollout) == self.chosen);
        chosen.or(rollouts.first()).copied()
    }

    pub fn explanation(&self) -> String {
        let Some((status, rollout)) = self.status.as_ref().zip(self.selected()) else {
            return "There is no rollout to explain.".to_owned();
        };
        let wording = Wording { names: self.names.clone(), ..Wording::of(&status.node) };
        (self.explain)(&status.node, rollout, &wording)
    }

    pub fn handle_key(&mut self, key: Key) -> Action {
        self.notice = None;
        if key == Key::Interrupt {
            return Action::Quit;
        }
        match self.overlay {
            Overlay::Explain { scroll } => self.handle_explain_key(scroll, key),
            Overlay::Help => {
                self.overlay = Overlay::None;
                Action::None
            }
            Overlay::None if self.is_for_overview(key) => {
                self.overview.handle_key(key).map_or(Action::None, Action::Request)
            }
            Overlay::None => self.handle_main_key(key),
        }
    }

    fn is_for_overview(&self, key: Key) -> bool {
        let is_global = matches!(key, Key::Letter('q' | '?' | 'h' | 'v'));
        self.overview.dialogue.is_some() || (self.view == Some(View::Overview) && !is_global)
    }

    fn handle_explain_key(&mut self, scroll: u16, key: Key) -> Action {
        match key {
            Key::Up => self.overlay = Overlay::Explain { scroll: scroll.saturating_sub(1) },
            Key::Down => {
                // This is only an estimate, since the model does not know the screen's width.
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
            Key::Letter('p') => return self.steer(Verb::Pause),
            Key::Letter('r') => return self.steer(Verb::Resume),
            Key::Letter('a') => return self.steer(Verb::Abort),
            Key::Letter('g') => return self.steer(Verb::Approve),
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

    /// Steers the selected rollout. What cannot be undone is confirmed first.
    fn steer(&mut self, verb: Verb) -> Action {
        if self.link != AgentLink::Live {
            self.notify_error("There is no agent to send this command to.");
            return Action::None;
        }
        let (Some(status), Some(selected), Some(order)) = (&self.status, self.selected(), verb.order())
        else {
            self.notify_error("There is no rollout to send a command for.");
            return Action::None;
        };
        if let Err(problem) = decide(&status.node, selected, &order) {
            self.notify_error(&format!("{}: {}.", problem.what, problem.why));
            return Action::None;
        }

        let name = release_name(selected);
        let operation = Operation::new(verb).with(&selected.rollout.to_string());
        match (verb, selected.paused) {
            (Verb::Pause, true) => self.notify(&format!("{name} is paused already.")),
            (Verb::Resume, false) => self.notify(&format!("{name} is not paused.")),
            (Verb::Pause | Verb::Resume, _) => return Action::Request(Request::PerformAtOnce(operation)),
            _ => return self.overview.begin(operation).map_or(Action::None, Action::Request),
        }
        Action::None
    }

    pub fn notify(&mut self, text: &str) {
        self.notice = Some(self.new_notice(text));
    }

    pub fn notify_error(&mut self, text: &str) {
        self.notice = Some(Notice { is_error: true, ..self.new_notice(text) });
    }

    fn new_notice(&self, text: &str) -> Notice {
        let since_unix_ms = self.status.as_ref().map_or(0, |status| status.now_unix_ms);
        Notice { text: text.to_owned(), is_error: false, since_unix_ms }
    }
}

fn push_bounded<T>(tail: &mut VecDeque<T>, line: T) {
    if tail.len() == TAIL_MAX {
        tail.pop_front();
    }
    tail.push_back(line);
}
