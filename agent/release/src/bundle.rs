//! The fleet bundle: the policy chain and the newest census, verified from the first policy on.
//!
//! | bytes | what |
//! |---|---|
//! | 11 | `GSWBUNDLE1` and a line feed |
//! | rest | the policies by version, then at most one census: a list of signed facts in the codec's form |
//!
//! A [`FleetBundle`] is always verified. The first policy defines the fleet and is signed by its own root role. Each later
//! one meets both the previous and its own root threshold (The Update Framework 1.0.33, section 5.3.4). The census is
//! signed by the enrol role of the policy that it names. A bundle contains no secrets.
//!
//! The previous agent must read the file, so the inventory has one of its own: `fleet.inventory` beside `fleet.bundle`, in the
//! same form.

use std::cmp::Ordering;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_protocol::bounds::POLICIES_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BadFact, Fact, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::inventory::Inventory;
use groundswell_protocol::trust::policy::{FleetId, Policy, RoleName};
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;

use crate::disk::{read_bounded, write_atomic};
use crate::problem::Problem;

pub const BUNDLE_MAGIC: &[u8] = b"GSWBUNDLE1\n";
/// The size limit of a bundle in bytes. It fits the largest census and inventory, and a long policy chain.
pub const BUNDLE_MAX: usize = 12 << 20;
const MODE: u32 = 0o644;

/// Why documents make no bundle, or do not fit into one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadBundle {
    #[error("it is larger than {BUNDLE_MAX} bytes")]
    TooLarge,
    #[error("it does not begin like a fleet bundle")]
    NoBundle,
    #[error("it is truncated or damaged")]
    Damaged,
    #[error("it is empty")]
    Empty,
    #[error(transparent)]
    Fact(#[from] BadFact),
    #[error("it does not begin with a policy")]
    FirstIsNoPolicy,
    #[error("its first document is not the fleet's first policy")]
    WrongFirstPolicy,
    #[error("it has no policy")]
    NoPolicy,
    #[error("it holds a document that is neither a policy nor a member list")]
    ForeignDocument,
    #[error("inventory {version} is not signed by the enrol keys of policy {policy}")]
    InventoryUnsigned { version: u32, policy: u32 },
    #[error("too few of its own root keys have signed policy {0}")]
    TooFewOwnRoots(u32),
    #[error("there are {POLICIES_MAX} policies already: create a new fleet")]
    TooManyPolicies,
    #[error("policy {version} does not follow policy {before}")]
    PolicyGap { version: u32, before: u32 },
    #[error("policy {0} lowers the epoch")]
    EpochLowered(u32),
    #[error("too few root keys of policy {before} have signed policy {version}")]
    TooFewEarlierRoots { version: u32, before: u32 },
    #[error("there are two policies of version {0}")]
    PolicyFork(u32),
    #[error("there are two member lists of version {0}")]
    CensusFork(u32),
    #[error("member list {version} is older than member list {before}")]
    CensusOlder { version: u32, before: u32 },
    #[error("member list {version} does not follow member list {before}")]
    CensusGap { version: u32, before: u32 },
    #[error("member list {version} names policy {policy}, which is not here")]
    CensusPolicyUnknown { version: u32, policy: u32 },
    #[error("too few enrol keys of policy {policy} have signed member list {version}")]
    CensusUnsigned { version: u32, policy: u32 },
    #[error("one belongs to fleet {one:?}, the other to fleet {other:?}")]
    TwoFleets { one: FleetId, other: FleetId },
}

/// Encodes facts as a bundle without verifying them.
pub fn encode_facts(facts: &[SignedFact]) -> Vec<u8> {
    [BUNDLE_MAGIC, &codec::encode(&facts.to_vec())].concat()
}

/// Decodes a bundle's facts. Checks size limits but not signatures.
pub fn decode_facts(bytes: &[u8]) -> Result<Vec<SignedFact>, BadBundle> {
    if bytes.len() > BUNDLE_MAX {
        return Err(BadBundle::TooLarge);
    }
    let facts = bytes.strip_prefix(BUNDLE_MAGIC).ok_or(BadBundle::NoBundle)?;
    codec::decode(facts).map_err(|_| BadBundle::Damaged)
}

/// The fleet's verified documents.
#[derive(Clone, Debug)]
pub struct FleetBundle {
    fleet: FleetId,
    policies: Vec<(Arc<Policy>, Fact)>,
    /// The newest census, joined with the inventory's names and labels.
    census: Option<(Arc<Census>, Fact)>,
    inventory: Option<(Arc<Inventory>, Fact)>,
}

impl FleetBundle {
    /// Creates a bundle from a fleet's first policy.
    pub fn from_first_policy(first: Fact) -> Result<Self, BadBundle> {
        let Statement::Policy(policy) = &first.statement else {
            return Err(BadBundle::FirstIsNoPolicy);
        };
        let fleet = policy.founds();
        Self::verify(vec![first.signed], fleet)
    }

    /// Verifies untrusted documents: policies in order from version 1, then at most one census, and an inventory.
    pub fn from_facts(facts: Vec<SignedFact>) -> Result<Self, BadBundle> {
        let first = facts.first().ok_or(BadBundle::Empty)?;
        let (named, statement) = Fact::read_body(&first.body, None)?;
        match statement {
            Statement::Policy(policy) if policy.version == 1 && policy.founds() == named => {
                Self::verify(facts, named)
            }
            _ => Err(BadBundle::WrongFirstPolicy),
        }
    }

    fn verify(facts: Vec<SignedFact>, fleet: FleetId) -> Result<Self, BadBundle> {
        let mut bundle = Self { fleet, policies: Vec::new(), census: None, inventory: None };
        for signed in facts {
            let fact = Fact::read(fleet, signed)?;
            bundle.add(fact)?;
        }
        if bundle.policies.is_empty() { Err(BadBundle::NoPolicy) } else { Ok(bundle) }
    }

    /// Adds the next policy, a newer census, or an inventory, which counts if it is newer. On error the bundle is unchanged.
    pub fn add(&mut self, fact: Fact) -> Result<(), BadBundle> {
        match &fact.statement {
            Statement::Policy(policy) => {
                let policy = policy.clone();
                self.check_policy(&policy, &fact)?;
                self.policies.push((policy, fact));
            }
            Statement::Census(census) => {
                let census = census.clone();
                self.check_census(&census, &fact)?;
                self.census = Some((census.joined(self.inventory().map(|(inventory, _)| inventory)), fact));
            }
            Statement::Inventory(inventory) => {
                let inventory = Arc::clone(inventory);
                self.add_inventory(inventory, fact)?;
            }
            _ => return Err(BadBundle::ForeignDocument),
        }
        Ok(())
    }

    fn add_inventory(&mut self, inventory: Arc<Inventory>, fact: Fact) -> Result<(), BadBundle> {
        let Inventory { policy, version, .. } = *inventory;
        if !self.policy(policy).is_some_and(|named| fact.role_signed(named.role(RoleName::Enrol))) {
            return Err(BadBundle::InventoryUnsigned { version, policy });
        }

        // Agents choose between two inventories by the same order.
        let is_newer = self
            .inventory()
            .is_none_or(|(_, own)| (own.rank, &own.signed.body) < (fact.rank, &fact.signed.body));
        if is_newer {
            self.census = self.census.take().map(|(census, fact)| (census.joined(Some(&inventory)), fact));
            self.inventory = Some((inventory, fact));
        }
        Ok(())
    }

    /// Returns the newest signed list of the machines' names and own labels.
    pub fn inventory(&self) -> Option<&(Arc<Inventory>, Fact)> {
        self.inventory.as_ref()
    }

    /// The bytes of the inventory's file.
    pub fn encode_inventory(&self) -> Option<Vec<u8>> {
        self.inventory().map(|(_, fact)| encode_facts(std::slice::from_ref(&fact.signed)))
    }

    /// Verifies untrusted bytes from [`Self::encode_inventory`], and adds their inventory.
    pub fn with_inventory(mut self, bytes: &[u8]) -> Result<Self, BadBundle> {
        for signed in decode_facts(bytes)? {
            self.add(Fact::read(self.fleet, signed)?)?;
        }
        Ok(self)
    }

    /// Checks that `policy` is the next link of the chain, and that the root keys have signed it.
    fn check_policy(&self, policy: &Policy, fact: &Fact) -> Result<(), BadBundle> {
        let version = policy.version;
        let Some((before, before_fact)) = self.policies.last() else {
            return if version != 1 || policy.founds() != self.fleet {
                Err(BadBundle::WrongFirstPolicy)
            } else if fact.role_signed(policy.role(RoleName::Root)) {
                Ok(())
            } else {
                Err(BadBundle::TooFewOwnRoots(1))
            };
        };
        if self.policies.len() >= POLICIES_MAX {
            return Err(BadBundle::TooManyPolicies);
        }
        if before.version.checked_add(1) != Some(version) || policy.previous != before_fact.id {
            return Err(BadBundle::PolicyGap { version, before: before.version });
        }
        if policy.epoch < before.epoch {
            return Err(BadBundle::EpochLowered(version));
        }
        if !fact.role_signed(before.role(RoleName::Root)) {
            return Err(BadBundle::TooFewEarlierRoots { version, before: before.version });
        }
        if !fact.role_signed(policy.role(RoleName::Root)) {
            return Err(BadBundle::TooFewOwnRoots(version));
        }
        Ok(())
    }

    /// Checks that `census` is signed, and may replace the bundle's.
    fn check_census(&self, census: &Census, fact: &Fact) -> Result<(), BadBundle> {
        self.check_signed_census(census, fact)?;
        let Some((before, before_fact)) = &self.census else { return Ok(()) };
        match census_order(census).cmp(&census_order(before)) {
            Ordering::Equal if fact.id != before_fact.id => Err(BadBundle::CensusFork(census.version)),
            Ordering::Less => Err(BadBundle::CensusOlder { version: census.version, before: before.version }),
            Ordering::Greater
                if before.version.checked_add(1) == Some(census.version)
                    && census.previous != before_fact.id =>
            {
                Err(BadBundle::CensusGap { version: census.version, before: before.version })
            }
            _ => Ok(()),
        }
    }

    /// Checks that `census` is signed by the enrol role of the policy that it names. It need not be the newest.
    pub fn check_signed_census(&self, census: &Census, fact: &Fact) -> Result<(), BadBundle> {
        let version = census.version;
        let policy = self
            .policy(census.policy)
            .ok_or(BadBundle::CensusPolicyUnknown { version, policy: census.policy })?;
        if fact.role_signed(policy.role(RoleName::Enrol)) {
            Ok(())
        } else {
            Err(BadBundle::CensusUnsigned { version, policy: census.policy })
        }
    }

    pub fn fleet(&self) -> FleetId {
        self.fleet
    }

    pub fn newest_policy(&self) -> &Arc<Policy> {
        let (policy, _) = self.policies.last().expect("BUG: a bundle has at least one policy");
        policy
    }

    /// The body id that the next policy must link to.
    pub fn newest_policy_id(&self) -> Digest {
        self.policies.last().expect("BUG: a bundle has at least one policy").1.id
    }

    pub fn policy(&self, version: u32) -> Option<&Arc<Policy>> {
        let index = usize::try_from(version.checked_sub(1)?).ok()?;
        self.policies.get(index).map(|(policy, _)| policy)
    }

    /// The newest census; `None` until a node is enrolled.
    pub fn census(&self) -> Option<&Arc<Census>> {
        self.census.as_ref().map(|(census, _)| census)
    }

    /// Returns a member's environment.
    pub fn environment_of(&self, node: &NodeId) -> Option<String> {
        let census = self.census()?;
        Some(census.enrolment(census.member(node)?)?.ring)
    }

    /// Returns the agent version that the newest policy and census ask for.
    pub fn needs_agent(&self) -> AgentVersion {
        let of_census = self.census().map(|census| census.needs_agent).unwrap_or_default();
        self.newest_policy().needs_agent.max(of_census)
    }

    /// The newest census with its signatures.
    pub fn census_fact(&self) -> Option<&Fact> {
        self.census.as_ref().map(|(_, fact)| fact)
    }

    /// The policies and the census, in the order in which they can be accepted.
    pub fn facts(&self) -> Vec<SignedFact> {
        let policies = self.policies.iter().map(|(_, fact)| fact.signed.clone());
        policies.chain(self.census.iter().map(|(_, fact)| fact.signed.clone())).collect()
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_facts(&self.facts())
    }

    /// Decodes and verifies untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadBundle> {
        Self::from_facts(decode_facts(bytes)?)
    }

    /// Reads and verifies a bundle's file.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let bytes = read_bounded(path, BUNDLE_MAX)?;
        let bundle = Self::decode(&bytes).map_err(|why| {
            Problem::bad_input(
                format!("cannot use the fleet bundle {}", path.display()),
                why,
                "copy the bundle again from where `swell fleet` wrote it",
            )
        })?;
        let path = inventory_beside(path);
        if !path.exists() {
            return Ok(bundle);
        }
        bundle.with_inventory(&read_bounded(&path, BUNDLE_MAX)?).map_err(|why| {
            let todo = "delete it, and fetch the fleet's with `swell fleet sync`";
            Problem::bad_input(format!("cannot use {}", path.display()), why, todo)
        })
    }

    /// Like [`FleetBundle::read`], but returns documents that need a newer agent separately, unverified. This lets an old
    /// agent continue with those that it supports.
    pub fn read_supported(path: &Path) -> Result<(Self, Vec<SignedFact>), Problem> {
        let bytes = read_bounded(path, BUNDLE_MAX)?;
        let facts = decode_facts(&bytes).unwrap_or_default();
        let needs_later =
            |signed: &SignedFact| matches!(Fact::read_body(&signed.body, None), Err(BadFact::NeedsAgent(_)));
        let Some(first_later) = facts.iter().position(needs_later) else {
            return Ok((Self::read(path)?, Vec::new()));
        };
        // All later documents may depend on the unsupported one.
        let (understood, later) = facts.split_at(first_later);
        match Self::from_facts(understood.to_vec()) {
            Ok(bundle) => Ok((bundle, later.to_vec())),
            Err(_) => Self::read(path).map(|bundle| (bundle, Vec::new())),
        }
    }

    /// Atomically replaces the file. Fails if the bundle exceeds [`BUNDLE_MAX`].
    pub fn write(&self, path: &Path) -> Result<(), Problem> {
        let bytes = self.encode();
        if bytes.len() > BUNDLE_MAX {
            return Err(Problem::refused(
                format!("cannot write {}", path.display()),
                format!(
                    "the fleet's documents need {} bytes, more than the {BUNDLE_MAX} of a bundle",
                    bytes.len()
                ),
                "shorten labels, or create a second fleet",
            ));
        }
        write_atomic(path, &bytes, MODE)?;
        if let Some(inventory) = self.encode_inventory() {
            write_atomic(&inventory_beside(path), &inventory, MODE)?;
        }
        Ok(())
    }

    /// Merges two bundles of one fleet. Fails if they have different documents for the same version.
    pub fn newer_of(self, other: &Self) -> Result<Self, BadBundle> {
        if self.fleet != other.fleet {
            return Err(BadBundle::TwoFleets { one: self.fleet, other: other.fleet });
        }
        let mut newer = self;
        for (index, (policy, fact)) in other.policies.iter().enumerate() {
            match newer.policies.get(index) {
                Some((_, own)) if own.id != fact.id => {
                    return Err(BadBundle::PolicyFork(policy.version));
                }
                Some(_) => {}
                None => newer.add(fact.clone())?,
            }
        }
        if let Some((census, fact)) = &other.census
            && newer.census().is_none_or(|own| census_order(own) <= census_order(census))
        {
            newer.add(fact.clone())?;
        }
        if let Some((_, fact)) = other.inventory() {
            newer.add(fact.clone())?;
        }
        Ok(newer)
    }
}

pub(crate) fn inventory_beside(bundle: &Path) -> PathBuf {
    bundle.with_extension("inventory")
}

/// Orders by policy first, so that rotating out a stolen enrol key supersedes any census version it signed.
fn census_order(census: &Census) -> (u32, u32) {
    (census.policy, census.version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Keys, census_of, first_policy, next_policy};
    use groundswell_protocol::identity::KeyPair;
    use proptest::prelude::*;

    fn bundle() -> (Keys, FleetBundle) {
        let keys = Keys::new(1);
        let mut bundle = FleetBundle::from_first_policy(first_policy(&keys)).expect("founds");
        let census = census_of(&bundle, &keys, &[1, 2, 3]);
        bundle.add(census).expect("census");
        (keys, bundle)
    }

    #[test]
    fn bundle_round_trips() {
        let (_, bundle) = bundle();
        let again = FleetBundle::decode(&bundle.encode()).expect("decodes");
        assert_eq!(again.fleet(), bundle.fleet());
        assert_eq!(again.facts(), bundle.facts());
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_refused() {
        let (_, bundle) = bundle();
        let bytes = bundle.encode();
        for end in 0..bytes.len() {
            assert!(FleetBundle::decode(&bytes[..end]).is_err(), "cut at {end}");
        }
        for index in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[index] ^= 1 << (index % 8);
            assert!(FleetBundle::decode(&flipped).is_err(), "flipped at {index}");
        }
    }

    #[test]
    fn policy_needs_both_old_and_new_root_signatures() {
        let (keys, bundle) = bundle();
        let new = Keys::new(2);
        for (signers, word) in
            [(vec![&new.root], "policy 1 have signed policy 2"), (vec![&keys.root], "its own root keys")]
        {
            let why =
                bundle.clone().add(next_policy(&bundle, &new, &signers)).expect_err("too few").to_string();
            assert!(why.contains(word), "{why}");
        }
        let mut rotated = bundle.clone();
        rotated.add(next_policy(&bundle, &new, &[&keys.root, &new.root])).expect("both signed");
        assert_eq!(rotated.newest_policy().version, 2);
        // The census stays valid: the policy that it names is still in the chain.
        assert_eq!(
            FleetBundle::decode(&rotated.encode()).expect("decodes").census().expect("census").version,
            1
        );
    }

    #[test]
    fn census_needs_enrol_signatures_and_must_extend_the_chain() {
        let (keys, bundle) = bundle();
        let stranger = Keys { enrol: KeyPair::from_seed(&[9; 32]), ..keys.clone() };
        let why = bundle.clone().add(census_of(&bundle, &stranger, &[1])).expect_err("wrong key");
        assert_eq!(why, BadBundle::CensusUnsigned { version: 2, policy: 1 });

        let founded = FleetBundle::from_first_policy(first_policy(&keys)).expect("founds");
        let duplicate = census_of(&founded, &keys, &[4]);
        let why = bundle.clone().add(duplicate).expect_err("duplicate version");
        assert_eq!(why, BadBundle::CensusFork(1));

        let next = census_of(&bundle, &keys, &[1, 2]);
        bundle.clone().add(next).expect("follows");
    }

    #[test]
    fn old_agent_reads_the_documents_it_supports() {
        let (keys, bundle) = bundle();
        let Statement::Policy(next) = next_policy(&bundle, &keys, &[&keys.root]).statement else {
            unreachable!()
        };
        let next = Policy { needs_agent: AgentVersion::new(9, 0, 0), ..(*next).clone() };
        let next = Fact::sign(bundle.fleet(), Statement::Policy(Arc::new(next)), &[&keys.root]);
        let mut facts = bundle.facts();
        facts.insert(1, next.signed);
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("fleet.bundle");
        std::fs::write(&path, encode_facts(&facts)).expect("written");
        let why = FleetBundle::read(&path).expect_err("tools need all of it").why;
        assert!(why.contains("needs version 9.0.0"), "{why}");
        let (understood, later) = FleetBundle::read_supported(&path).expect("read");
        assert_eq!((understood.newest_policy().version, &later[..]), (1, &facts[1..]));
        std::fs::write(&path, bundle.encode()).expect("written");
        let (understood, later) = FleetBundle::read_supported(&path).expect("read");
        assert_eq!((understood.facts(), later), (bundle.facts(), Vec::new()));
    }

    #[test]
    fn merging_keeps_the_newest_documents_and_reports_forks() {
        let (keys, old) = bundle();
        let mut new = old.clone();
        new.add(next_policy(&old, &keys, &[&keys.root])).expect("policy 2");
        new.add(census_of(&new, &keys, &[1, 2, 3, 4])).expect("census 2");
        for (a, b) in [(&old, &new), (&new, &old)] {
            let newer = a.clone().newer_of(b).expect("one fleet");
            assert_eq!(newer.facts(), new.facts());
        }
        let mut fork = old.clone();
        fork.add(next_policy(&old, &Keys::new(1).renamed("fork"), &[&keys.root])).expect("policy 2");
        assert_eq!(new.clone().newer_of(&fork).expect_err("fork"), BadBundle::PolicyFork(2));
        let other = FleetBundle::from_first_policy(first_policy(&Keys::new(5))).expect("founds");
        assert!(new.newer_of(&other).expect_err("other fleet").to_string().contains("fleet"));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = FleetBundle::decode(&[BUNDLE_MAGIC, &bytes].concat());
        }
    }
}
