//! Verifies an audit log with nothing but a fleet bundle: the chain, the agent's signatures, and those of people.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use serde::Serialize;

use super::claims::{self, Releases};
use super::flaw::{DocumentFlaw, Flaw};
use super::line::Line;
use super::{Entry, Kind};

const NOTES_MAX: usize = 20;
/// How far the clock may go back between two entries without a note.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// The result of verifying a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verification {
    pub ok: bool,
    /// How many entries come before the first fault.
    pub entries: u64,
    /// How many of them have a document whose signatures were verified.
    pub documents: u64,
    /// The hash of the last of them.
    pub head: Option<Digest>,
    /// Whose keys signed them.
    pub machines: Vec<NodeId>,
    pub fault: Option<Fault>,
    /// What an auditor should know, such as gaps.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    pub line: u64,
    pub why: String,
}

/// Verifies a log line by line.
pub struct Verifier {
    bundle: FleetBundle,
    result: Verification,
    /// Each key that signed entries, and its first line.
    signers: BTreeMap<NodeId, u64>,
    /// The signers that a census in the log names.
    members: BTreeSet<NodeId>,
    releases: Releases,
    /// A hash that was noted earlier and has not come yet.
    expected: Option<Digest>,
    last_unix_ms: u64,
}

impl Verifier {
    /// Starts at the first line. A chain shows no loss at its end, unless an `expected` hash was noted before.
    pub fn new(bundle: FleetBundle, expected: Option<Digest>) -> Self {
        Self {
            bundle,
            result: Verification::default(),
            signers: BTreeMap::new(),
            members: BTreeSet::new(),
            releases: Releases::default(),
            expected,
            last_unix_ms: 0,
        }
    }

    /// Verifies the next line. Lines after a fault are ignored.
    pub fn add(&mut self, text: &[u8]) {
        if self.result.fault.is_none()
            && let Err(why) = self.check(text)
        {
            self.result.fault = Some(Fault { line: self.result.entries + 1, why: why.to_string() });
        }
    }

    fn check(&mut self, text: &[u8]) -> Result<(), Flaw> {
        let line = Line::read(text)?;
        self.check_chain(&line)?;
        let entry = &line.entry;
        let number = entry.number;
        if let Some(node) = entry.node {
            self.signers.entry(node).or_insert(number);
        }

        if let Some(signed) = entry.signed_document().map_err(DocumentFlaw::from)? {
            self.check_document(entry, signed)?;
            self.result.documents += 1;
        } else if claims::check_without_document(entry, &self.bundle)? {
            self.note(format!("entry {number} has no document, so it is only the machine's word"));
        }
        self.releases.check_subject(entry)?;
        self.note_irregularities(entry);

        if self.expected == Some(line.hash) {
            self.expected = None;
        }
        self.result.entries = number;
        self.result.head = Some(line.hash);
        Ok(())
    }

    /// Checks that the line is intact, is signed, and follows the one before.
    fn check_chain(&self, line: &Line<'_>) -> Result<(), Flaw> {
        let number = self.result.entries + 1;
        let entry = &line.entry;
        if !line.has_its_hash(self.bundle.fleet()) {
            return Err(Flaw::Hash { is_first: number == 1 });
        }
        if !line.is_signed() {
            return Err(Flaw::Signature);
        }
        if entry.number != number {
            return Err(Flaw::Number { found: entry.number, expected: number });
        }
        if entry.previous != self.result.head {
            return Err(Flaw::Predecessor);
        }
        Ok(())
    }

    /// Notes what is no fault, but of interest to an auditor: a clock that went back, and a gap.
    fn note_irregularities(&mut self, entry: &Entry) {
        let number = entry.number;
        // A verdict may have its time from before the log began.
        if !entry.kind.is_verdict() {
            if entry.unix_ms.saturating_add(CLOCK_TOLERANCE_MS) < self.last_unix_ms {
                self.note(format!(
                    "the machine's clock went back before entry {number}; numbers give the order"
                ));
            }
            self.last_unix_ms = entry.unix_ms;
        }
        if entry.kind == Kind::Gap {
            self.note(format!("entry {number}: {}", entry.what));
        }
    }

    fn note(&mut self, note: String) {
        match self.result.notes.len() {
            ..NOTES_MAX => self.result.notes.push(note),
            NOTES_MAX => self.result.notes.push("there are more such notes".to_owned()),
            _ => {}
        }
    }

    /// Checks that enough keys have signed the document, and that the entry is true to it.
    fn check_document(&mut self, entry: &Entry, signed: SignedFact) -> Result<(), DocumentFlaw> {
        let fact = Fact::read(self.bundle.fleet(), signed)?;
        let (policy, role) = match &fact.statement {
            // So a bundle that is older than the log still serves.
            Statement::Policy(policy) if policy.version > self.bundle.newest_policy().version => {
                self.bundle.add(fact.clone())?;
                (policy.version - 1, RoleName::Root)
            }
            Statement::Policy(policy) => {
                if self.bundle.policy(policy.version) != Some(policy) {
                    self.note(format!(
                        "entry {}: the bundle has another policy {}",
                        entry.number, policy.version
                    ));
                }
                (policy.version.saturating_sub(1).max(1), RoleName::Root)
            }
            Statement::Census(census) => {
                if let Some(node) = entry.node
                    && census.member(&node).is_some()
                {
                    self.members.insert(node);
                }
                (census.policy, RoleName::Enrol)
            }
            Statement::Manifest(manifest) => (manifest.policy, RoleName::Release),
            Statement::Command(command) => (command.policy, RoleName::Operator),
            Statement::Pin(pin) => (pin.policy, RoleName::Operator),
            Statement::Directive(directive) => (directive.policy, RoleName::Operator),
            Statement::Kill(kill) => (kill.policy, RoleName::Operator),
            _ => return Err(DocumentFlaw::NotByPeople),
        };

        let named = self.bundle.policy(policy).ok_or(DocumentFlaw::UnknownPolicy(policy))?;
        let keys = match &fact.statement {
            Statement::Manifest(manifest) => named.role_for(role, Subject::release(manifest)),
            Statement::Pin(pin) => named.role_for(role, Subject::pin(pin)),
            // Its release need not be in the log, so only the signatures can be checked.
            Statement::Command(_) => named.role_with(role, |_| true),
            _ => named.role_for(role, Subject::default()),
        };
        if !fact.role_signed(&keys) {
            return Err(DocumentFlaw::TooFewKeys { role, policy });
        }
        claims::check_signers(entry, &fact, named, role, &self.bundle)?;
        if let Some(rest) = self.releases.check_words(entry, &fact)? {
            self.note(format!(
                "entry {}: its release is not in the log, so {rest:?} is only the machine's word",
                entry.number
            ));
        }
        Ok(())
    }

    /// Returns the result, once all lines were added.
    pub fn finish(mut self) -> Verification {
        if self.result.fault.is_none() {
            self.result.fault = self.fault_of_whole_log();
        }
        Verification {
            ok: self.result.fault.is_none(),
            machines: self.signers.into_keys().collect(),
            ..self.result
        }
    }

    /// Looks for the faults that show only at the end: no entries, an unknown signer, or a lost tail.
    fn fault_of_whole_log(&self) -> Option<Fault> {
        let end = self.result.entries + 1;
        if self.result.entries == 0 {
            return Some(Fault { line: end, why: "there is no entry".to_owned() });
        }
        if let Some((node, line)) = self.signers.iter().find(|(node, _)| !self.is_member(node)) {
            let why =
                format!("it is signed by {}, which no census names: a guest, or a forgery", node.short());
            return Some(Fault { line: *line, why });
        }
        let hash = self.expected?;
        Some(Fault {
            line: end,
            why: format!("no entry has the hash {hash}: the end is cut off or rewritten"),
        })
    }

    fn is_member(&self, node: &NodeId) -> bool {
        self.members.contains(node)
            || self.bundle.census().is_some_and(|census| census.member(node).is_some())
    }
}
