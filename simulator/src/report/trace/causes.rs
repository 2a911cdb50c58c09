//! Records which input caused which action, so that a failure can be traced backwards.
//!
//! Each input that changed something gets an entry in one bounded ring for the whole fleet. An entry points to the
//! entry that first sent the fact it received or, failing that, to the previous entry on the same machine.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use super::traffic::FrameKind;
use crate::time::Moment;

/// Ring capacity: enough for the last few rounds of a fleet of 100,000.
const ENTRIES_MAX: usize = 131_072;
/// Facts whose origin is remembered.
const ORIGINS_MAX: usize = 65_536;
pub const LINKS_MAX: usize = 40;
/// Maximum actions recorded per input.
const ACTIONS_MAX: usize = 6;

/// The input behind an entry.
#[derive(Clone, Debug)]
pub(super) enum Trigger {
    /// Any input other than a frame.
    Local(String),
    /// A gossiped or synced fact, identified by its hash, and the machine that relayed it.
    Fact { name: u64, from: u32, by_sync: bool },
    /// A frame without any fact whose origin is known.
    Frame(FrameKind, u32),
}

/// A machine's reaction to an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// With a description of its own fact.
    Signs(String),
    /// With a description of its own fact.
    Sends(String),
    Other(String),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signs(fact) => write!(f, "signs its {fact}"),
            Self::Sends(fact) => write!(f, "sends its {fact}"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// Where a fact was first sent.
#[derive(Clone, Debug)]
pub(super) struct FactOrigin {
    pub(super) node: u32,
    pub(super) at: Moment,
    pub(super) kind: FrameKind,
    /// When a frame carries several facts, the highest weight is taken as the cause.
    pub(super) weight: u8,
    description: String,
    entry: u64,
}

#[derive(Clone, Debug)]
struct CauseEntry {
    at: Moment,
    node: Option<u32>,
    trigger: String,
    actions: Vec<Action>,
    message: Option<(u64, Moment)>,
    before: Option<u64>,
    /// An external cause; the chain ends here.
    root: bool,
}

/// How a link follows from the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Causation {
    /// The first link of the chain.
    Beginning,
    /// A fact arrived from another machine, this many microseconds after it was first sent.
    Message(u64),
    /// The previous link happened on the same machine, this many microseconds earlier.
    SameNode(u64),
}

#[derive(Clone, Debug)]
pub struct CausalLink {
    pub at: Moment,
    /// `None` for a fleet-wide event.
    pub node: Option<u32>,
    /// Description of the input.
    pub trigger: String,
    /// The machine's reactions to the input.
    pub actions: Vec<Action>,
    /// How it follows from the link before.
    pub causation: Causation,
}

/// The events that led to an outcome, oldest first.
#[derive(Clone, Debug)]
pub struct Chain {
    pub title: String,
    /// True for a violation or a stop, false for a successful end.
    pub failure: bool,
    pub links: Vec<CausalLink>,
    /// Whether earlier links were dropped.
    pub truncated: bool,
}

#[derive(Debug)]
struct Current {
    at: Moment,
    node: u32,
    trigger: Trigger,
    actions: Vec<Action>,
}

#[derive(Debug, Default)]
pub(super) struct Causes {
    first: u64,
    entries: VecDeque<CauseEntry>,
    last: BTreeMap<u32, u64>,
    origins: BTreeMap<u64, FactOrigin>,
    order: VecDeque<u64>,
    current: Option<Current>,
}

impl Causes {
    pub(super) fn begin_input(&mut self, at: Moment, node: u32, trigger: Trigger) {
        self.current = Some(Current { at, node, trigger, actions: Vec::new() });
    }

    /// Records a reaction to the current input.
    pub(super) fn add_action(&mut self, action: Action) {
        if let Some(current) = &mut self.current
            && current.actions.len() < ACTIONS_MAX
        {
            current.actions.push(action);
        }
    }

    /// Records the current input as the origin of a newly sent fact.
    pub(super) fn add_origin(&mut self, name: u64, kind: FrameKind, weight: u8, text: String) {
        let Some(current) = &self.current else { return };
        let node = current.node;
        let at = current.at;
        if self.origins.len() >= ORIGINS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.origins.remove(&oldest);
        }
        self.add_action(match kind {
            FrameKind::Trust | FrameKind::Manifest | FrameKind::Command => {
                Action::Other(format!("gossips the {text}"))
            }
            _ => Action::Sends(text.clone()),
        });
        // The entry that is being written will get this number.
        let entry = self.next();
        self.origins.insert(name, FactOrigin { node, at, kind, weight, description: text, entry });
        self.order.push_back(name);
    }

    pub(super) fn origin(&self, name: u64) -> Option<&FactOrigin> {
        self.origins.get(&name)
    }

    /// Stores the current input if it caused any action. Returns whether it was stored.
    pub(super) fn finish_input(&mut self) -> bool {
        let Some(current) = self.current.take() else { return false };
        if current.actions.is_empty() {
            return false;
        }
        let origin = match &current.trigger {
            Trigger::Fact { name, .. } => self.origins.get(name).filter(|o| o.node != current.node),
            Trigger::Local(_) | Trigger::Frame(..) => None,
        };
        let message = origin.map(|origin| (origin.entry, origin.at));
        let trigger = match &current.trigger {
            Trigger::Local(description) => description.clone(),
            Trigger::Frame(kind, from) => format!("{} from machine {from}", kind.label()),
            Trigger::Fact { name, from, by_sync } => match self.origins.get(name) {
                Some(origin) => {
                    let causation = match (by_sync, origin.node == *from) {
                        (true, true) => "sent directly".to_owned(),
                        (true, false) => format!("by sync with machine {from}"),
                        (false, true) => "by gossip from it".to_owned(),
                        (false, false) => format!("by gossip, last over machine {from}"),
                    };
                    format!("machine {}’s {} — {causation}", origin.node, origin.description)
                }
                None => format!("a fact from machine {from}"),
            },
        };
        self.push(current.at, Some(current.node), trigger, current.actions, message);
        true
    }

    /// Records an external event on one machine, or fleet-wide for `None`. `root` marks an operator's action, which has
    /// no earlier cause.
    pub(super) fn add_external(&mut self, at: Moment, node: Option<u32>, text: String, root: bool) {
        self.push(at, node, "from outside".to_owned(), vec![Action::Other(text)], None);
        if let Some(entry) = self.entries.back_mut() {
            entry.root = root;
        }
    }

    fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn push(
        &mut self,
        at: Moment,
        node: Option<u32>,
        trigger: String,
        actions: Vec<Action>,
        message: Option<(u64, Moment)>,
    ) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
            self.first += 1;
        }
        let number = self.next();
        let before = node.and_then(|node| self.last.insert(node, number));
        self.entries.push_back(CauseEntry { at, node, trigger, actions, message, before, root: false });
    }

    fn entry(&self, number: u64) -> Option<&CauseEntry> {
        self.entries.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// The chain behind the latest entry of `node`, or of any machine for `None`.
    pub(super) fn chain(&self, title: String, failure: bool, node: Option<u32>) -> Chain {
        let newest = self.next().checked_sub(1);
        let mut next = node.map_or(newest, |node| self.last.get(&node).copied());
        let mut links: Vec<CausalLink> = Vec::new();
        let mut cut = false;
        while let Some(number) = next {
            let Some(entry) = self.entry(number).filter(|_| links.len() < LINKS_MAX) else {
                cut = true;
                break;
            };
            let memory = entry.before.and_then(|before| self.entry(before));
            let causation = match (entry.message, memory) {
                (Some((_, sent)), _) => Causation::Message(entry.at.0.saturating_sub(sent.0)),
                (None, Some(before)) => Causation::SameNode(entry.at.0.saturating_sub(before.at.0)),
                (None, None) => Causation::Beginning,
            };
            links.push(CausalLink {
                at: entry.at,
                node: entry.node,
                trigger: entry.trigger.clone(),
                actions: entry.actions.clone(),
                causation,
            });
            next = entry.message.map(|(origin, _)| origin).or(entry.before).filter(|_| !entry.root);
        }
        links.reverse();
        if let Some(first) = links.first_mut() {
            first.causation = Causation::Beginning;
        }
        Chain { title, failure, links, truncated: cut }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(text: &str) -> Trigger {
        Trigger::Local(text.to_owned())
    }

    #[test]
    fn chain_follows_messages_and_earlier_local_events() {
        let mut causes = Causes::default();
        causes.begin_input(Moment(1), 5, own("a document is handed in"));
        causes.add_origin(77, FrameKind::Manifest, 1, "manifest".to_owned());
        assert!(causes.finish_input());
        causes.begin_input(Moment(4), 9, own("nothing comes of it"));
        assert!(!causes.finish_input());
        causes.begin_input(Moment(10), 2, Trigger::Fact { name: 77, from: 9, by_sync: false });
        causes.add_action(Action::Other("accepts".to_owned()));
        causes.finish_input();
        causes.begin_input(Moment(30), 2, own("its deadline"));
        causes.add_action(Action::Other("stops".to_owned()));
        causes.finish_input();
        let chain = causes.chain("stop".to_owned(), true, Some(2));
        let causations: Vec<_> = chain.links.iter().map(|link| (link.node, link.causation)).collect();
        let wanted = [
            (Some(5), Causation::Beginning),
            (Some(2), Causation::Message(9)),
            (Some(2), Causation::SameNode(20)),
        ];
        assert_eq!(causations, wanted);
        assert!(chain.links[1].trigger.contains("last over machine 9"));
        assert!(!chain.truncated);
    }

    #[test]
    fn ring_is_bounded_and_long_chains_are_marked_truncated() {
        let mut causes = Causes::default();
        for number in 0..ENTRIES_MAX as u64 + 10 {
            causes.add_external(Moment(number), Some(1), "x".to_owned(), false);
        }
        assert_eq!(causes.entries.len(), ENTRIES_MAX);
        let chain = causes.chain("end".to_owned(), true, Some(1));
        assert_eq!(chain.links.len(), LINKS_MAX);
        assert!(chain.truncated);
        assert!(causes.chain("of nobody".to_owned(), true, Some(2)).links.is_empty());
    }
}
