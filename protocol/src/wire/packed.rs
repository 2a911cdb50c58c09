//! A short form for the votes, beacons and ballots of one rollout.
//!
//! Such a fact takes about 330 bytes, of which little but the signature is news to its receiver. Packed it takes about 80.
//!
//! | bytes of a fact | what |
//! |---|---|
//! | LEB128 | its author's [number](Roster::number_of) |
//! | 64 | the signature |
//! | LEB128 | the length of its body |
//! | rest | steps that write the body |
//!
//! A step begins with one byte. Its upper two bits are the kind, and the others a number *n*.
//!
//! | kind | writes |
//! |---|---|
//! | 0 | the *n* + 1 bytes that follow |
//! | 1 | *n* + 1 zeros |
//! | 2 | the *n* + 1 bytes that the previous body has at this place |
//! | 3 | an id: the author's, the fleet's or the rollout's, for *n* = 0, 1, 2 |
//!
//! An unpacked fact is verified like any other.

use super::number;
use crate::bounds::{FACTS_PER_FRAME_MAX, FRAME_MAX, STATEMENT_MAX};
use crate::facts::{Body, KeySignature, RolloutId, SignedFact};
use crate::identity::{NodeId, Signature};
use crate::rollout::roster::Roster;
use crate::trust::policy::FleetId;

const LITERAL: u8 = 0x00;
const ZEROS: u8 = 0x40;
const REPEAT: u8 = 0x80;
const ID: u8 = 0xc0;
const KIND_BITS: u8 = 0xc0;
const RUN_MAX: usize = 64;
/// A shorter run would take as many bytes as it saves.
const RUN_MIN: usize = 3;
/// A batch that has reached this size takes no more facts, so that the largest one still fits a frame.
const BATCH_FULL_BYTES: usize = FRAME_MAX - 2 * STATEMENT_MAX;

/// What sender and receiver both know.
#[derive(Clone, Copy)]
pub struct Packer<'a> {
    pub fleet: FleetId,
    pub rollout: RolloutId,
    pub roster: &'a Roster,
}

/// Facts as they can be sent.
#[derive(Debug, Default)]
pub struct Packed<'a> {
    /// Each fits one frame.
    pub batches: Vec<Vec<u8>>,
    /// The facts that no member or juror has signed alone.
    pub others: Vec<&'a SignedFact>,
}

impl Packer<'_> {
    /// The facts may come out in another order.
    pub fn pack<'a>(&self, facts: impl Iterator<Item = &'a SignedFact>) -> Packed<'a> {
        let mut facts = Vec::from_iter(facts);
        // Bodies of one kind and length have their fields at the same places.
        facts.sort_by_key(|fact| (fact.body.first().copied(), fact.body.len()));
        let mut packed = Packed::default();
        let mut batch = Vec::new();
        let mut count = 0;
        let mut previous: &[u8] = &[];
        for fact in facts {
            let Some((author, signed)) = self.sole_author(fact) else {
                packed.others.push(fact);
                continue;
            };
            if batch.len() >= BATCH_FULL_BYTES || count == FACTS_PER_FRAME_MAX {
                packed.batches.push(std::mem::take(&mut batch));
                count = 0;
                previous = &[];
            }
            number::push(&mut batch, author);
            batch.extend_from_slice(&signed.signature.0);
            write_body(&mut batch, &fact.body, previous, &self.ids(signed.key));
            count += 1;
            previous = &fact.body;
        }
        if !batch.is_empty() {
            packed.batches.push(batch);
        }
        packed
    }

    /// Returns `None` if the batch is malformed, or beyond a bound. No bytes make it panic.
    pub fn unpack(&self, mut batch: &[u8]) -> Option<Vec<SignedFact>> {
        let mut facts: Vec<SignedFact> = Vec::new();
        while !batch.is_empty() {
            if facts.len() == FACTS_PER_FRAME_MAX {
                return None;
            }
            let key = self.roster.numbered(number::take(&mut batch)?)?;
            let signature = Signature(batch.split_off(..64)?.try_into().ok()?);
            let previous = facts.last().map_or(&[][..], |fact| &fact.body);
            let body = read_body(&mut batch, previous, &self.ids(key))?;
            facts.push(SignedFact { body, signatures: vec![KeySignature { key, signature }].into() });
        }
        Some(facts)
    }

    fn sole_author<'a>(&self, fact: &'a SignedFact) -> Option<(u32, &'a KeySignature)> {
        let [signed] = fact.signatures.as_slice() else { return None };
        if fact.body.len() > STATEMENT_MAX {
            return None;
        }
        Some((self.roster.number_of(&signed.key)?, signed))
    }

    fn ids(&self, author: NodeId) -> Ids {
        [author.0, self.fleet.0.0, self.rollout.0.0]
    }
}

type Ids = [[u8; 32]; 3];

fn write_body(out: &mut Vec<u8>, body: &[u8], previous: &[u8], ids: &Ids) {
    number::push(out, u32::try_from(body.len()).unwrap_or(u32::MAX));
    let mut literals_from = 0;
    let mut at = 0;
    while at < body.len() {
        let Some((step, length)) = best_step(&body[at..], previous.get(at..).unwrap_or_default(), ids) else {
            at += 1;
            continue;
        };
        write_literals(out, &body[literals_from..at]);
        out.push(step);
        at += length;
        literals_from = at;
    }
    write_literals(out, &body[literals_from..]);
}

/// Returns the step that writes most of the beginning of `rest`, and how many bytes that is.
fn best_step(rest: &[u8], previous: &[u8], ids: &Ids) -> Option<(u8, usize)> {
    let repeated = rest.iter().zip(previous).take(RUN_MAX).take_while(|(new, old)| new == old).count();
    let zeros = rest.iter().take(RUN_MAX).take_while(|byte| **byte == 0).count();
    let (kind, length) = if repeated >= zeros { (REPEAT, repeated) } else { (ZEROS, zeros) };
    // A run that ends inside an id would leave the rest of it to be spelled out.
    let id_at = |start: usize| (0..).zip(ids).find(|(_, id)| rest[start..].starts_with(*id));
    let cut_id = (length.saturating_sub(31)..length).find(|start| id_at(*start).is_some());
    let length = cut_id.unwrap_or(length);
    if length >= RUN_MIN {
        return Some((step(kind, length), length));
    }
    id_at(0).map(|(index, id)| (ID | index, id.len()))
}

fn step(kind: u8, length: usize) -> u8 {
    kind | (length - 1).to_le_bytes()[0]
}

fn write_literals(out: &mut Vec<u8>, literals: &[u8]) {
    for run in literals.chunks(RUN_MAX) {
        out.push(step(LITERAL, run.len()));
        out.extend_from_slice(run);
    }
}

fn read_body(bytes: &mut &[u8], previous: &[u8], ids: &Ids) -> Option<Body> {
    let length = number::take(bytes)? as usize;
    if length > STATEMENT_MAX {
        return None;
    }
    let mut body = Vec::with_capacity(length);
    while body.len() < length {
        let step = *bytes.split_off_first()?;
        let n = usize::from(step & !KIND_BITS);
        let part = match step & KIND_BITS {
            LITERAL => bytes.split_off(..=n)?,
            ZEROS => &[0; RUN_MAX][..=n],
            REPEAT => previous.get(body.len()..=body.len() + n)?,
            _ => ids.get(n)?,
        };
        body.extend_from_slice(part);
    }
    (body.len() == length).then(|| body.into())
}
