//! Test fixtures: keys, policies, censuses and manifests for small fleets.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::{Policy, Role, Roles};
use groundswell_protocol::version::AgentVersion;

use crate::bundle::FleetBundle;
use crate::sample::rollout;

/// One key per role, derived from a number.
#[derive(Clone)]
pub struct Keys {
    pub name: String,
    pub root: KeyPair,
    pub release: KeyPair,
    pub operator: KeyPair,
    pub enrol: KeyPair,
}

impl Keys {
    pub fn new(number: u8) -> Self {
        let key = |role: u8| KeyPair::from_seed(&[number.wrapping_mul(4).wrapping_add(role); 32]);
        Self { name: "test".to_owned(), root: key(0), release: key(1), operator: key(2), enrol: key(3) }
    }

    pub fn renamed(mut self, name: &str) -> Self {
        self.name = name.to_owned();
        self
    }

    fn policy(&self, version: u32, previous: Digest) -> Policy {
        let role = |key: &KeyPair| Role::new(vec![key.public()], 1);
        Policy {
            version,
            epoch: 0,
            name: self.name.clone(),
            roles: Roles {
                root: role(&self.root),
                release: role(&self.release),
                operator: role(&self.operator),
                enrol: role(&self.enrol),
            },
            previous,
            expires: 4_000_000_000,
            needs_agent: AgentVersion::FIRST,
            ended: None,
            named_keys: Vec::new(),
            limits: None,
        }
    }
}

pub fn first_policy(keys: &Keys) -> Fact {
    let policy = keys.policy(1, Digest([0; 32]));
    let fleet = policy.founds();
    Fact::sign(fleet, Statement::Policy(Arc::new(policy)), &[&keys.root])
}

pub fn next_policy(bundle: &FleetBundle, keys: &Keys, signers: &[&KeyPair]) -> Fact {
    let policy = keys.policy(bundle.newest_policy().version + 1, bundle.newest_policy_id());
    Fact::sign(bundle.fleet(), Statement::Policy(Arc::new(policy)), signers)
}

pub fn enrolment(number: u8) -> Enrolment {
    Enrolment {
        node: KeyPair::from_seed(&[100 + number; 32]).public(),
        zone: "a".to_owned(),
        ring: "production".to_owned(),
        class: "server".to_owned(),
        elector: true,
        description: Description::default(),
    }
}

pub fn census_of(bundle: &FleetBundle, keys: &Keys, numbers: &[u8]) -> Fact {
    let nodes: Vec<_> = numbers.iter().map(|number| enrolment(*number)).collect();
    let (version, previous) = match bundle.census_fact() {
        Some(fact) => (bundle.census().expect("census").version + 1, fact.id),
        None => (1, Digest([0; 32])),
    };
    let census = Census::new(version, bundle.newest_policy().version, previous, &nodes);
    Fact::sign(bundle.fleet(), Statement::Census(Arc::new(census)), &[&keys.enrol])
}

/// A fleet with three members.
pub fn small_fleet() -> (Keys, FleetBundle) {
    let keys = Keys::new(1);
    let mut bundle = FleetBundle::from_first_policy(first_policy(&keys)).expect("founds");
    let census = census_of(&bundle, &keys, &[1, 2, 3]);
    bundle.add(census).expect("census");
    (keys, bundle)
}

/// The status that an honest agent would report for a release of `component`, and its signed manifest.
pub fn released(bundle: &FleetBundle, component: &str, key: &KeyPair) -> (RolloutStatus, SignedFact) {
    let manifest = Manifest {
        component: ComponentName::new(component).expect("a name"),
        kind: ComponentKind::Service,
        version: "1.1.0".to_owned(),
        order: ReleaseOrder { epoch: 0, sequence: 1 },
        policy: 1,
        census: bundle.census_fact().expect("a census").id,
        tree: Digest([1; 32]),
        index_bytes: 1,
        bytes: 1,
        deltas: Vec::new(),
        requires: Vec::new(),
        select: Select::default(),
        plan: Plan::default(),
        expires: 4_000_000_000,
        note: String::new(),
        needs_agent: bundle.newest_policy().needs_agent,
        left_out: Default::default(),
        definition: None,
        rolls_back: false,
        migrates: false,
        changes: Default::default(),
        removes: false,
        devices: Default::default(),
        large_fleet: false,
        confines_to: Vec::new(),
        with_clients: Default::default(),
        earlier_deltas: Vec::new(),
        whole_files: Vec::new(),
        labelled: None,
        placement: None,
        builds: None,
        uses: Vec::new(),
        bundle: None,
    };
    let fact = Fact::sign(bundle.fleet(), Statement::Manifest(Arc::new(manifest)), &[key]);
    (RolloutStatus { rollout: RolloutId(fact.id), ..rollout(component, 1) }, fact.signed)
}
