//! Replays recorded inputs at their recorded times, and compares the effects byte for byte.

use super::describe::{describe_effect, describe_input};
use super::format::{Block, Closing, Recording, Unreadable};
use crate::node::{Effect, Effects, Entropy, Input, Node};
use crate::time::Time;
use crate::wire::codec;

/// The first input whose effects differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Which input, counted from 1.
    pub input: u64,
    /// When it came, on the node's clock.
    pub now: Time,
    /// A description of the input.
    pub words: String,
    /// Which effect differs, counted from 1; effects before it are equal.
    pub effect: usize,
    /// A description of the recorded effect.
    pub recorded: String,
    /// A description of the replayed effect.
    pub replayed: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    pub inputs: u64,
    /// Effects that were compared and equal.
    pub effects: u64,
    /// Recorded signatures that verified.
    pub signatures: u64,
    /// When the last input came, on the node's clock.
    pub last: Time,
    /// The replay stops at the first difference.
    pub difference: Option<Difference>,
    /// `None` if the file was truncated or the agent was killed.
    pub closing: Option<Closing>,
    /// The last input has no recorded effects.
    pub cut_short: bool,
    /// Bytes after the last whole block.
    pub unread_bytes: usize,
}

/// `observe` gets each input with its replayed effects, even if they differ.
pub fn replay(
    bytes: &[u8],
    mut observe: impl FnMut(Time, &Input<'_>, &Effects),
) -> Result<Replayed, Unreadable> {
    let mut recording = Recording::open(bytes)?;
    let mut node = node_of(&recording);
    let mut replayed = Replayed {
        inputs: 0,
        effects: 0,
        signatures: 0,
        last: Time(0),
        difference: None,
        closing: None,
        cut_short: false,
        unread_bytes: 0,
    };
    while let Some(block) = recording.next_block()? {
        let at = bytes.len() - recording.unread_bytes();
        let (now, input) = match block {
            Block::Input { now, input } => (now, input),
            Block::Closing(closing) => {
                replayed.closing = Some(closing);
                break;
            }
            Block::Head(_) | Block::Effects(_) => return Err(Unreadable::Strange { at }),
        };
        let recorded = match recording.next_block()? {
            Some(Block::Effects(effects)) => Some(effects),
            None => None,
            Some(_) => return Err(Unreadable::Strange { at }),
        };
        let recorded_signatures = recorded.as_ref().map_or(&[][..], |effects| &effects.signatures);
        node.load_signatures(recorded_signatures);
        let effects = node.effects_of(now, input.clone());
        replayed.inputs += 1;
        replayed.last = now;
        observe(now, &input, &effects);
        let Some(recorded) = recorded else {
            replayed.cut_short = true;
            break;
        };
        if codec::encode(&effects) != codec::encode(&recorded) {
            replayed.difference = Some(difference(replayed.inputs, now, &input, &recorded, &effects));
            break;
        }
        replayed.effects += effects.list.len() as u64;
        replayed.signatures += effects.signatures.len() as u64;
    }
    replayed.unread_bytes = recording.unread_bytes();
    Ok(replayed)
}

fn node_of(recording: &Recording<'_>) -> Node {
    let head = recording.head();
    let components = head.components.iter().cloned().collect();
    Node::for_replay(head.fleet, head.node, &components, head.restored.clone(), Entropy(head.entropy))
}

fn difference(
    number: u64,
    now: Time,
    input: &Input<'_>,
    recorded: &Effects,
    replayed: &Effects,
) -> Difference {
    let longer = recorded.list.len().max(replayed.list.len());
    let index = (0..longer).find(|position| recorded.list.get(*position) != replayed.list.get(*position));
    let (effect, recorded, replayed) = match index {
        Some(position) => {
            let describe =
                |effect: Option<&Effect>| effect.map_or("nothing more".to_owned(), describe_effect);
            (position, describe(recorded.list.get(position)), describe(replayed.list.get(position)))
        }
        None => {
            let describe = |effects: &Effects| {
                let others =
                    effects.signatures.iter().filter(|one| !recorded.signatures.contains(one)).count();
                let signatures = effects.signatures.len();
                format!("the verdict {:?} and {signatures} signatures, {others} unknown", effects.verdict)
            };
            (longer, describe(recorded), describe(replayed))
        }
    };
    Difference { input: number, now, words: describe_input(input), effect: effect + 1, recorded, replayed }
}
