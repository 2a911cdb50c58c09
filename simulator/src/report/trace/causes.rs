//! Records which input caused which action, so that a failure can be traced backwards.
//!
//! Each input that changed something gets an entry in one bounded ring for the whole fleet. An entry points to the
//! entry that first sent the fact it received or, failing that, to the previous entry on the same machine.

use std::collections::{BTreeMap, VecDeque};

use super::traffic::Kind;
use crate::world::queue::Moment;

/// Ring capacity: enough for the last few rounds of a fleet of 100,000.
const ENTRIES_MAX: usize = 131_072;
/// Facts whose origin is remembered.
const ORIGINS_MAX: usize = 65_536;
pub const LINKS_MAX: usize = 40;
/// Maximum actions recorded per input.
const DEEDS_MAX: usize = 6;

/// The input behind an entry.
#[derive(Clone, Debug)]
pub(super) enum Heard {
    /// Any input other than a frame.
    Own(String),
    /// A gossiped or synced fact, identified by its hash, and the machine that relayed it.
    Fact { name: u64, from: u32, by_sync: bool },
    /// A frame without any fact whose origin is known.
    Frame(Kind, u32),
}

/// Where a fact was first sent.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) node: u32,
    pub(super) at: Moment,
    pub(super) kind: Kind,
    /// When a frame carries several facts, the highest weight is taken as the cause.
    pub(super) weight: u8,
    words: String,
    entry: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    at: Moment,
    node: Option<u32>,
    heard: String,
    deeds: Vec<String>,
    message: Option<(u64, Moment)>,
    before: Option<u64>,
    /// An external cause; the chain ends here.
    root: bool,
}

/// How a link follows from the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The first link of the chain.
    Beginning,
    /// A fact arrived from another machine, this many microseconds after it was first sent.
    Message(u64),
    /// The previous link happened on the same machine, this many microseconds earlier.
    Memory(u64),
}

#[derive(Clone, Debug)]
pub struct Link {
    pub at: Moment,
    /// `None` for a fleet-wide event.
    pub node: Option<u32>,
    /// Description of the input.
    pub heard: String,
    /// The machine's reactions to the input.
    pub deeds: Vec<String>,
    /// How it follows from the link before.
    pub way: Way,
}

/// The events that led to an outcome, oldest first.
#[derive(Clone, Debug)]
pub struct Chain {
    pub title: String,
    /// True for a violation or a stop, false for a successful end.
    pub failure: bool,
    pub links: Vec<Link>,
    /// Whether earlier links were dropped.
    pub cut: bool,
}

#[derive(Debug)]
struct Current {
    at: Moment,
    node: u32,
    heard: Heard,
    deeds: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Causes {
    first: u64,
    entries: VecDeque<Entry>,
    last: BTreeMap<u32, u64>,
    origins: BTreeMap<u64, Origin>,
    order: VecDeque<u64>,
    current: Option<Current>,
}

impl Causes {
    pub(super) fn hears(&mut self, at: Moment, node: u32, heard: Heard) {
        self.current = Some(Current { at, node, heard, deeds: Vec::new() });
    }

    /// Records a reaction to the current input.
    pub(super) fn does(&mut self, words: String) {
        if let Some(current) = &mut self.current
            && current.deeds.len() < DEEDS_MAX
        {
            current.deeds.push(words);
        }
    }

    /// Records the current input as the origin of a newly sent fact.
    pub(super) fn says(&mut self, name: u64, kind: Kind, weight: u8, words: String) {
        let Some(current) = &self.current else { return };
        let (node, at) = (current.node, current.at);
        if self.origins.len() >= ORIGINS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.origins.remove(&oldest);
        }
        self.does(match kind {
            Kind::Trust | Kind::Manifest | Kind::Command => format!("gossips the {words}"),
            _ => format!("sends its {words}"),
        });
        // The entry that is being written will get this number.
        let entry = self.next();
        self.origins.insert(name, Origin { node, at, kind, weight, words, entry });
        self.order.push_back(name);
    }

    pub(super) fn origin(&self, name: u64) -> Option<&Origin> {
        self.origins.get(&name)
    }

    /// Stores the current input if it caused any action. Returns whether it was stored.
    pub(super) fn dealt(&mut self) -> bool {
        let Some(current) = self.current.take() else { return false };
        if current.deeds.is_empty() {
            return false;
        }
        let origin = match &current.heard {
            Heard::Fact { name, .. } => self.origins.get(name).filter(|o| o.node != current.node),
            Heard::Own(_) | Heard::Frame(..) => None,
        };
        let message = origin.map(|origin| (origin.entry, origin.at));
        let heard = match &current.heard {
            Heard::Own(words) => words.clone(),
            Heard::Frame(kind, from) => format!("{} from machine {from}", kind.words()),
            Heard::Fact { name, from, by_sync } => match self.origins.get(name) {
                Some(origin) => {
                    let way = match (by_sync, origin.node == *from) {
                        (true, true) => "sent directly".to_owned(),
                        (true, false) => format!("by sync with machine {from}"),
                        (false, true) => "by gossip from it".to_owned(),
                        (false, false) => format!("by gossip, last over machine {from}"),
                    };
                    format!("machine {}’s {} — {way}", origin.node, origin.words)
                }
                None => format!("a fact from machine {from}"),
            },
        };
        self.keep(current.at, Some(current.node), heard, current.deeds, message);
        true
    }

    /// Records an external event on one machine, or fleet-wide for `None`. `root` marks an operator's action, which has
    /// no earlier cause.
    pub(super) fn befalls(&mut self, at: Moment, node: Option<u32>, words: String, root: bool) {
        self.keep(at, node, "from outside".to_owned(), vec![words], None);
        if let Some(entry) = self.entries.back_mut() {
            entry.root = root;
        }
    }

    fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn keep(
        &mut self,
        at: Moment,
        node: Option<u32>,
        heard: String,
        deeds: Vec<String>,
        message: Option<(u64, Moment)>,
    ) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
            self.first += 1;
        }
        let number = self.next();
        let before = node.and_then(|node| self.last.insert(node, number));
        self.entries.push_back(Entry { at, node, heard, deeds, message, before, root: false });
    }

    fn entry(&self, number: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// The chain behind the latest entry of `node`, or of any machine for `None`.
    pub(super) fn chain(&self, title: String, failure: bool, node: Option<u32>) -> Chain {
        let newest = self.next().checked_sub(1);
        let mut next = node.map_or(newest, |node| self.last.get(&node).copied());
        let mut links: Vec<Link> = Vec::new();
        let mut cut = false;
        while let Some(number) = next {
            let Some(entry) = self.entry(number).filter(|_| links.len() < LINKS_MAX) else {
                cut = true;
                break;
            };
            let memory = entry.before.and_then(|before| self.entry(before));
            let way = match (entry.message, memory) {
                (Some((_, sent)), _) => Way::Message(entry.at.0.saturating_sub(sent.0)),
                (None, Some(before)) => Way::Memory(entry.at.0.saturating_sub(before.at.0)),
                (None, None) => Way::Beginning,
            };
            links.push(Link {
                at: entry.at,
                node: entry.node,
                heard: entry.heard.clone(),
                deeds: entry.deeds.clone(),
                way,
            });
            next = entry.message.map(|(origin, _)| origin).or(entry.before).filter(|_| !entry.root);
        }
        links.reverse();
        if let Some(first) = links.first_mut() {
            first.way = Way::Beginning;
        }
        Chain { title, failure, links, cut }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(words: &str) -> Heard {
        Heard::Own(words.to_owned())
    }

    #[test]
    fn a_chain_leads_back_over_messages_and_memory() {
        let mut causes = Causes::default();
        causes.hears(Moment(1), 5, own("a document is handed in"));
        causes.says(77, Kind::Manifest, 1, "manifest".to_owned());
        assert!(causes.dealt());
        causes.hears(Moment(4), 9, own("nothing comes of it"));
        assert!(!causes.dealt());
        causes.hears(Moment(10), 2, Heard::Fact { name: 77, from: 9, by_sync: false });
        causes.does("accepts".to_owned());
        causes.dealt();
        causes.hears(Moment(30), 2, own("its deadline"));
        causes.does("stops".to_owned());
        causes.dealt();
        let chain = causes.chain("stop".to_owned(), true, Some(2));
        let ways: Vec<_> = chain.links.iter().map(|link| (link.node, link.way)).collect();
        let wanted = [(Some(5), Way::Beginning), (Some(2), Way::Message(9)), (Some(2), Way::Memory(20))];
        assert_eq!(ways, wanted);
        assert!(chain.links[1].heard.contains("last over machine 9"));
        assert!(!chain.cut);
    }

    #[test]
    fn the_ring_forgets_and_the_chain_says_so() {
        let mut causes = Causes::default();
        for number in 0..ENTRIES_MAX as u64 + 10 {
            causes.befalls(Moment(number), Some(1), "x".to_owned(), false);
        }
        assert_eq!(causes.entries.len(), ENTRIES_MAX);
        let chain = causes.chain("end".to_owned(), true, Some(1));
        assert_eq!(chain.links.len(), LINKS_MAX);
        assert!(chain.cut);
        assert!(causes.chain("of nobody".to_owned(), true, Some(2)).links.is_empty());
    }
}
