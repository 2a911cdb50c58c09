//! Verifies an audit log with nothing but a fleet bundle: the chain, the agent's signatures, and those of people.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use serde::Serialize;

use super::claims::{self, Releases};
use super::line::Line;
use super::{Entry, Kind};

const NOTES_MAX: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verification {
    pub ok: bool,
    /// Those before the first fault.
    pub entries: u64,
    /// Of those, the ones with a document whose signatures were verified.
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

/// Takes a file line by line.
pub struct Verifier {
    bundle: FleetBundle,
    result: Verification,
    /// Each key that signed entries, and its first line.
    signers: BTreeMap<NodeId, u64>,
    members: BTreeSet<NodeId>,
    releases: Releases,
    /// A hash that was noted earlier and has not come yet.
    expected: Option<Digest>,
    last_unix_ms: u64,
}

impl Verifier {
    /// A chain shows no loss at its end, unless an `expected` hash was noted before.
    pub fn new(bundle: FleetBundle, expected: Option<Digest>) -> Self {
        let (signers, members, releases) = Default::default();
        Self {
            bundle,
            result: Verification::default(),
            signers,
            members,
            releases,
            expected,
            last_unix_ms: 0,
        }
    }

    /// Lines after a fault are ignored.
    pub fn add(&mut self, text: &[u8]) {
        if self.result.fault.is_none()
            && let Err(why) = self.check(text)
        {
            self.result.fault = Some(Fault { line: self.result.entries + 1, why });
        }
    }

    fn check(&mut self, text: &[u8]) -> Result<(), String> {
        let line = Line::read(text)?;
        let number = self.result.entries + 1;
        let entry = &line.entry;
        if !line.has_its_hash(self.bundle.fleet()) {
            let or = if number == 1 { ", or the bundle is another fleet's" } else { "" };
            return Err(format!("its content does not match its hash: it was changed{or}"));
        }
        if !line.is_signed() {
            return Err("its signature is wrong: it was changed".to_owned());
        }
        if entry.number != number {
            return Err(format!(
                "it is entry {}, where {number} belongs: entries were removed or moved, or filtered out of an export",
                entry.number
            ));
        }
        if entry.previous != self.result.head {
            return Err("it does not follow the entry before: one of the two was replaced".to_owned());
        }
        self.signers
            .extend(entry.node.filter(|node| !self.signers.contains_key(node)).map(|node| (node, number)));
        if let Some(signed) = entry.signed_document() {
            signed
                .and_then(|signed| self.check_document(entry, signed))
                .map_err(|why| format!("its document: {why}"))?;
            self.result.documents += 1;
        } else if claims::check_without_document(entry, &self.bundle)? {
            self.note(format!("entry {number} has no document, so it is only the machine's word"));
        }
        self.releases.check_subject(entry)?;
        // A verdict may have its time from before the log began.
        if !entry.kind.is_verdict() {
            if entry.unix_ms.saturating_add(60_000) < self.last_unix_ms {
                self.note(format!(
                    "the machine's clock went back before entry {number}; numbers give the order"
                ));
            }
            self.last_unix_ms = entry.unix_ms;
        }
        if entry.kind == Kind::Gap {
            self.note(format!("entry {number}: {}", entry.what));
        }
        self.expected.take_if(|expected| *expected == line.hash);
        self.result.entries = number;
        self.result.head = Some(line.hash);
        Ok(())
    }

    fn note(&mut self, note: String) {
        match self.result.notes.len() {
            ..NOTES_MAX => self.result.notes.push(note),
            NOTES_MAX => self.result.notes.push("there are more such notes".to_owned()),
            _ => {}
        }
    }

    fn check_document(&mut self, entry: &Entry, signed: SignedFact) -> Result<(), String> {
        let fact = Fact::read(self.bundle.fleet(), signed).map_err(|why| why.to_string())?;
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
                self.members.extend(entry.node.filter(|node| census.member(node).is_some()));
                (census.policy, RoleName::Enrol)
            }
            Statement::Manifest(manifest) => (manifest.policy, RoleName::Release),
            Statement::Command(command) => (command.policy, RoleName::Operator),
            Statement::Pin(pin) => (pin.policy, RoleName::Operator),
            Statement::Directive(directive) => (directive.policy, RoleName::Operator),
            Statement::Kill(kill) => (kill.policy, RoleName::Operator),
            _ => return Err("it is not one that people sign".to_owned()),
        };
        let named = self
            .bundle
            .policy(policy)
            .ok_or_else(|| format!("it names policy {policy}, which is not known"))?;
        if !fact.role_signed(named.role(role)) {
            return Err(format!("too few {} keys of policy {policy} have signed it", role.as_str()));
        }
        claims::check_signers(entry, &fact, named, role, &self.bundle)?;
        match self.releases.check_words(entry, &fact)? {
            "" => {}
            rest => self.note(format!(
                "entry {}: its release is not in the log, so {rest:?} is only the machine's word",
                entry.number
            )),
        }
        Ok(())
    }

    pub fn finish(self) -> Verification {
        let Self { bundle, mut result, signers, members, expected, .. } = self;
        let is_member = |node| {
            members.contains(node) || bundle.census().is_some_and(|census| census.member(node).is_some())
        };
        let stranger = signers.iter().find(|(node, _)| !is_member(*node)).map(|(node, line)| Fault {
            line: *line,
            why: format!("it is signed by {}, which no census names: a guest, or a forgery", node.short()),
        });
        let at_end = |why: String| Fault { line: result.entries + 1, why };
        let cut = expected
            .map(|hash| at_end(format!("no entry has the hash {hash}: the end is cut off or rewritten")));
        let empty = (result.entries == 0).then(|| at_end("there is no entry".to_owned()));
        result.fault = result.fault.or(empty).or(stranger).or(cut);
        Verification { ok: result.fault.is_none(), machines: signers.into_keys().collect(), ..result }
    }
}
