//! The signed documents of a simulated fleet: keys, policy, census, manifests, commands.
//!
//! Documents use the protocol's types and real signatures, so nodes verify them as in production.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::committee::{Committee, OWN_VOTERS_SINCE};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::node::record::{Ending, Installed, SlotRecord};
use groundswell_protocol::node::{Config, Record};
use groundswell_protocol::placement::fit::{Capacity, Choice, Offer};
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::search::index_of;
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::command::{Command, Instruction};
use groundswell_protocol::trust::directive::{Directive, GroupId};
use groundswell_protocol::trust::inventory::{Description, Inventory};
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::lane::{Emergency, Lane};
use groundswell_protocol::trust::left_out::{LeftOut, MemberSet};
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::{ComponentKind, DeltaOffer, Manifest, ReleaseOrder, Requirement};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Pin;
use groundswell_protocol::trust::placement::{Placement, Resources};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::{EndedRollout, FleetId, Policy, Role, Roles};
use groundswell_protocol::trust::schedule::Schedule;
use groundswell_protocol::trust::scope::{KeyLimit, NamedKey, Scope};
use groundswell_protocol::version::AgentVersion;

use crate::generator::Generator;
use crate::scenario::calendar::{Calendar, EmergencyRole, TEN_YEARS};
use crate::scenario::releases::{ReleaseSpec, RequiredRelease, Thief, is_usual_component, usual_component};
use crate::scenario::replicas::MACHINE_MEMORY;
use crate::scenario::{Group, Scenario};

/// Where waits are skipped, so many seconds of a soak are played.
pub const SOAK_PLAYED_S: u32 = 60;

/// A release with its signed manifest.
pub struct Release {
    pub manifest: Arc<Manifest>,
    /// The manifest, signed.
    pub fact: SignedFact,
    pub rollout: RolloutId,
    pub order: ReleaseOrder,
    pub tree: Digest,
    pub plan: Plan,
    /// Rank order and jury.
    pub roster: Roster,
    pub spec: ReleaseSpec,
    /// The plan's, without what the policy lets it ignore.
    pub schedule: Schedule,
    /// The release that it is a copy of.
    pub copy_of: Option<usize>,
}

impl Release {
    /// Whether this release, once done, ends an earlier one by confining their component.
    pub fn confines(&self, earlier: &Self) -> bool {
        let rings = &earlier.spec.select.rings;
        let reaches_further =
            rings.is_empty() || rings.iter().any(|ring| !self.spec.select.rings.contains(ring));
        self.spec.confines
            && self.spec.component == earlier.spec.component
            && self.order > earlier.order
            && reaches_further
    }

    /// Whether a fleet that begins on it has its manifest, and not only a tombstone. A recall needs that, and so does a
    /// caller's say.
    pub fn is_kept_when_installed(&self) -> bool {
        self.plan.watch.is_some()
    }

    /// The order that stands for its past rollout then.
    pub fn completion(&self) -> Instruction {
        Instruction::Promote(self.roster.done())
    }

    /// Whether its signed plan and its kind allow going back from it once it is done. The checkers rely on this, so it does
    /// not ask the core.
    pub fn may_be_recalled(&self) -> bool {
        self.plan.watch.is_some_and(|watch| watch.rolls_back && watch.for_s > 0)
            && self.plan.lane != Lane::Critical
            && self.spec.migration.is_none()
            && !self.spec.rolls_back
    }

    pub fn is_bundled_with(&self, other: &Self) -> bool {
        self.spec.bundle.is_some() && self.spec.bundle == other.spec.bundle
    }
}

/// A fleet's secrets and documents.
pub struct Fleet {
    pub id: FleetId,
    /// The component that the scenario's goal refers to.
    pub component: ComponentName,
    /// All components; every machine has them.
    pub components: BTreeSet<ComponentName>,
    /// Indexed by machine, like `nodes` and `labels`.
    pub keys: Vec<KeyPair>,
    /// Sorted.
    pub nodes: Vec<NodeId>,
    pub labels: Vec<Group>,
    enrolled: BTreeSet<u32>,
    enrol_key: KeyPair,
    policy: SignedFact,
    /// The newest policy.
    policy_document: Policy,
    policy_id: Digest,
    census: SignedFact,
    census_document: Census,
    census_id: Digest,
    release_keys: [KeyPair; 2],
    operator_key: KeyPair,
    root_key: KeyPair,
    emergency_key: KeyPair,
    calendar: Calendar,
    bundles: BTreeMap<String, Bundle>,
    /// What manifests list as the members that have clients.
    with_clients: MemberSet,
}

impl Fleet {
    /// Creates a fleet of `nodes` machines with default labels. Releases need two signatures.
    pub fn new(nodes: u32, root: &Generator) -> Self {
        let labels: Vec<Group> = (0..nodes).map(Group::default_for).collect();
        Self::with_labels(labels, &BTreeSet::new(), (Calendar::default(), None), &BTreeSet::new(), root)
    }

    /// Creates one machine per entry of `labels`. `latecomers` are left out of the first census.
    pub fn with_labels(
        labels: Vec<Group>,
        latecomers: &BTreeSet<u32>,
        (calendar, emergency): (Calendar, Option<EmergencyRole>),
        rings_with_keys: &BTreeSet<&str>,
        root: &Generator,
    ) -> Self {
        let nodes = u32::try_from(labels.len()).unwrap_or(u32::MAX);
        let pair = |subject: &str, number: u32| {
            KeyPair::from_seed(&root.split(subject, u64::from(number)).bytes32())
        };
        let mut keys: Vec<KeyPair> = (0..nodes).map(|n| pair("node key", n)).collect();
        keys.sort_by_key(KeyPair::public);
        let release_keys = [pair("release key", 0), pair("release key", 1)];
        let root_key = pair("root key", 0);
        let enrol_key = pair("enrol key", 0);
        let operator_key = pair("operator key", 0);
        let emergency_key = pair("emergency key", 0);
        let limits = emergency.map(|EmergencyRole { outside_windows }| {
            let role =
                Emergency { keys: vec![emergency_key.public()], outside_windows, ..Emergency::default() };
            ReleaseLimits { emergency: Some(role), ..ReleaseLimits::default() }
        });
        let policy = Policy {
            version: 1,
            epoch: 1,
            name: "simulated".to_owned(),
            roles: Roles {
                root: Role::new(vec![root_key.public()], 1),
                release: Role::new(release_keys.iter().map(KeyPair::public).collect(), 2),
                operator: Role::new(vec![operator_key.public()], 1),
                enrol: Role::new(vec![enrol_key.public()], 1),
            },
            previous: Digest([0; 32]),
            expires: calendar.begins + TEN_YEARS,
            needs_agent: AgentVersion::FIRST,
            ended: None,
            named_keys: limited_keys(rings_with_keys),
            limits,
        };
        let id = policy.founds();
        let enrolled: BTreeSet<u32> = (0..nodes).filter(|index| !latecomers.contains(index)).collect();
        let census_document = census(1, Digest([0; 32]), &enrolled, &labels, &keys);
        let policy_document = policy.clone();
        let policy = Fact::sign(id, Statement::Policy(policy.into()), &[&root_key]);
        let census = Fact::sign(id, Statement::Census(census_document.clone().into()), &[&enrol_key]);
        Self {
            id,
            labels,
            enrolled,
            enrol_key,
            component: usual_component(),
            components: BTreeSet::from([usual_component()]),
            nodes: keys.iter().map(KeyPair::public).collect(),
            keys,
            policy_document,
            policy_id: policy.id,
            policy: policy.signed,
            census_id: census.id,
            census: census.signed,
            census_document,
            release_keys,
            operator_key,
            root_key,
            emergency_key,
            calendar,
            bundles: BTreeMap::new(),
            with_clients: MemberSet::default(),
        }
    }

    /// Replaces the release and operator keys and returns the new policy. `ended` maps each ended rollout to whether it
    /// completed.
    pub fn rotate(&mut self, ended: &BTreeMap<RolloutId, bool>) -> SignedFact {
        let renewed = |key: &KeyPair| KeyPair::from_seed(&Digest::of(&key.public().0).0);
        self.release_keys = [renewed(&self.release_keys[0]), renewed(&self.release_keys[1])];
        self.operator_key = renewed(&self.operator_key);
        let before = self.policy_document.clone();
        self.policy_document = Policy {
            version: before.version + 1,
            previous: self.policy_id,
            roles: Roles {
                release: Role::new(self.release_keys.iter().map(KeyPair::public).collect(), 2),
                operator: Role::new(vec![self.operator_key.public()], 1),
                ..before.roles.clone()
            },
            ended: Some(
                ended
                    .iter()
                    .map(|(rollout, done)| EndedRollout { rollout: rollout.0, done: *done })
                    .collect(),
            ),
            ..before
        };
        let policy = Statement::Policy(self.policy_document.clone().into());
        let fact = Fact::sign(self.id, policy, &[&self.root_key]);
        self.policy_id = fact.id;
        fact.signed
    }

    /// Enrols a machine and returns the new census. Existing releases keep theirs.
    pub fn enrol(&mut self, index: u32) -> SignedFact {
        self.enrolled.insert(index);
        self.sign_next_census()
    }

    /// Moves a machine to another ring, and returns the new census.
    pub fn move_to(&mut self, index: u32, ring: &str) -> SignedFact {
        ring.clone_into(&mut self.labels[index as usize].ring);
        self.sign_next_census()
    }

    /// Returns the census that gives each ring its own voters.
    pub fn give_own_voters(&mut self) -> SignedFact {
        self.census_document.needs_agent = OWN_VOTERS_SINCE;
        self.sign_next_census()
    }

    /// Signs the first census anew, so that each ring has its own voters from the start. Call it before any release.
    pub fn begin_with_own_voters(&mut self) {
        self.census_document.needs_agent = OWN_VOTERS_SINCE;
        let census =
            Fact::sign(self.id, Statement::Census(self.census_document.clone().into()), &[&self.enrol_key]);
        self.census_id = census.id;
        self.census = census.signed;
    }

    pub fn has_own_voters(&self) -> bool {
        self.census_document.has_own_voters()
    }

    pub fn census_version(&self) -> u32 {
        self.census_document.version
    }

    fn sign_next_census(&mut self) -> SignedFact {
        let next = census(
            self.census_document.version + 1,
            self.census_id,
            &self.enrolled,
            &self.labels,
            &self.keys,
        );
        let next = Census { needs_agent: self.census_document.needs_agent, ..next };
        let fact = Fact::sign(self.id, Statement::Census(next.clone().into()), &[&self.enrol_key]);
        self.census_document = next;
        self.census_id = fact.id;
        fact.signed
    }

    /// Makes every member that is no elector a device, for the releases that follow. Returns the inventory that says so.
    pub fn mark_devices(&mut self) -> SignedFact {
        let describe = |mut one: Enrolment| {
            one.set_device(!one.elector);
            (one.node, one.description)
        };
        let inventory = Arc::new(Inventory::new(
            1,
            1,
            &self.census_document.enrolments().into_iter().map(describe).collect(),
        ));
        self.census_document =
            Census::clone(&Arc::new(self.census_document.clone()).joined(Some(&inventory)));
        Fact::sign(self.id, Statement::Inventory(inventory), &[&self.enrol_key]).signed
    }

    pub fn config(&self, index: u32) -> Config {
        Config { fleet: self.id, key: self.keys[index as usize].clone(), components: self.components.clone() }
    }

    pub fn index_of(&self, node: NodeId) -> Option<u32> {
        let index = index_of(self.nodes.len(), &node, |position| &self.nodes[position]);
        index.and_then(|index| u32::try_from(index).ok())
    }

    /// Builds and signs a scenario's releases, then their copies, and gives every machine their components.
    pub fn releases(&mut self, scenario: &Scenario) -> Vec<Release> {
        if scenario.load.lists_clients {
            let busy = self.nodes.iter().take(scenario.load.machines_with_clients(scenario.nodes) as usize);
            self.with_clients = busy.filter_map(|node| self.census_document.index_of(node)).collect();
        }
        let mut specs: Vec<_> = scenario.releases.iter().map(|spec| (spec.clone(), None)).collect();
        for (index, spec) in scenario.releases.iter().enumerate() {
            if let Some(name) = &spec.bundle {
                let id = Digest::of_parts("simulated bundle", &[&self.id.0.0, name.as_bytes()]);
                let bundle = self.bundles.entry(name.clone()).or_insert(Bundle { id, parts: Vec::new() });
                let order = ReleaseOrder { epoch: 1, sequence: spec.sequence };
                bundle.parts.push(Part { component: spec.component.clone(), order });
            }
            for copy in 1..=spec.copies {
                let name = ComponentName::new(&format!("{}-{copy}", spec.component));
                let component = name.expect("BUG: the scenario was checked");
                let version = format!("{}-{copy}", spec.version);
                specs.push((ReleaseSpec { component, version, ..spec.clone() }, Some(index)));
            }
        }
        let mut releases = Vec::new();
        for (spec, copy_of) in specs {
            self.components.insert(spec.component.clone());
            releases.push(Release { copy_of, ..self.release(&spec, &scenario.plan, &releases) });
        }
        releases
    }

    /// Builds and signs a release. Its delta starts from the first release of the same component in `earlier`.
    pub fn release(&self, spec: &ReleaseSpec, plan: &Plan, earlier: &[Release]) -> Release {
        let older = earlier.iter().find(|release| release.spec.component == spec.component);
        let plan = spec.plan.as_ref().unwrap_or(plan);
        let mut plan = Plan { trial_s: spec.trial_s.unwrap_or(plan.trial_s), ..plan.clone() };
        if self.calendar.skip_waits {
            plan.rings.iter_mut().for_each(|ring| ring.soak_s = ring.soak_s.min(SOAK_PLAYED_S));
        }
        let tree = Digest::of(format!("tree of {}{}", component_prefix(spec), spec.version).as_bytes());
        let order = ReleaseOrder { epoch: 1, sequence: spec.sequence };
        let delta = |older: &Release, bytes| DeltaOffer {
            from: older.tree,
            blob: Digest::of(format!("delta to {}{}", component_prefix(spec), spec.version).as_bytes()),
            bytes,
        };
        let manifest = Manifest {
            component: spec.component.clone(),
            kind: ComponentKind::Service,
            version: spec.version.clone(),
            order,
            policy: 1,
            census: self.census_id,
            tree,
            index_bytes: 4096 + spec.bytes / 1000,
            bytes: spec.bytes,
            deltas: older
                .zip(spec.delta_bytes)
                .map(|(older, bytes)| delta(older, bytes))
                .into_iter()
                .collect(),
            requires: spec.requires.iter().map(required).collect(),
            select: spec.select.clone(),
            plan: plan.clone(),
            expires: self.calendar.expires_at(),
            note: String::new(),
            needs_agent: spec.needs_agent,
            left_out: LeftOut::default(),
            definition: None,
            rolls_back: spec.rolls_back,
            migrates: spec.migration.is_some(),
            changes: Default::default(),
            with_clients: self.with_clients.clone(),
            earlier_deltas: Vec::new(),
            whole_files: Vec::new(),
            removes: false,
            devices: LeftOut::default(),
            large_fleet: false,
            confines_to: if spec.confines { spec.select.rings.clone() } else { Vec::new() },
            labelled: None,
            placement: self.placement(spec, earlier).map(Arc::new),
            builds: None,
            uses: spec.uses.clone(),
            bundle: spec.bundle.as_ref().and_then(|name| self.bundles.get(name)).cloned(),
        }
        .for_fleet(&self.census_document)
        .with_earlier_deltas(older.map(|older| &*older.manifest));
        let manifest = Arc::new(manifest);
        let fact = self.sign_manifest(&Statement::Manifest(Arc::clone(&manifest)), spec, plan.lane);
        let rollout = RolloutId(fact.id);
        let ignores_windows = plan.lane == Lane::Critical
            && self.policy_document.emergency().is_some_and(|role| role.outside_windows);
        let start_only = Schedule { start: plan.schedule.start, ..Schedule::default() };
        Release {
            schedule: if ignores_windows { start_only } else { plan.schedule.clone() },
            copy_of: None,
            roster: Roster::draw(rollout, &manifest, &self.census_document),
            manifest,
            rollout,
            order,
            tree,
            plan,
            fact: fact.signed,
            spec: spec.clone(),
        }
    }

    /// Manifests are signed before the run. So an update lists the machines that the first release chose, even if
    /// replicas have moved since.
    fn placement(&self, spec: &ReleaseSpec, earlier: &[Release]) -> Option<Placement> {
        let census = &self.census_document;
        let count = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        let replicas = spec.replicas?.rules(count);
        let component = &spec.component;
        let is_addressed = |node: &NodeId| {
            spec.select.is_everybody()
                || census.member(node).is_some_and(|member| spec.select.includes(census, member))
        };
        let addressed: Vec<NodeId> = self.nodes.iter().copied().filter(is_addressed).collect();
        let first = earlier.iter().find(|release| release.spec.component == *component);
        let chosen = first.map(|first| first.roster.members.clone()).unwrap_or_else(|| {
            let empty = Offer { capacity: machine_capacity(), ..Offer::default() };
            let mut offers: BTreeMap<_, _> = self.nodes.iter().map(|node| (*node, empty.clone())).collect();
            for release in earlier.iter().filter(|release| release.spec.sequence == 1) {
                let Some(rules) = release.spec.replicas.map(|one| one.rules(count)) else { continue };
                for node in &release.roster.members {
                    offers.entry(*node).and_modify(|offer| offer.add(&release.spec.component, &rules));
                }
            }
            let group = GroupId::of(component, &spec.select);
            let doubted = &BTreeSet::new();
            let choice = Choice { group, component, replicas: &replicas, census, doubted };
            let (chosen, _) = choice.choose(replicas.min.into(), &[], &addressed, &mut offers);
            // A release needs a member, and that one will say that it has no room.
            let mut members = census.members.iter().map(|member| member.node);
            if chosen.is_empty() { Vec::from_iter(members.find(is_addressed)) } else { chosen }
        });
        let members: MemberSet = chosen.iter().filter_map(|node| census.index_of(node)).collect();
        let added = if first.is_none() { members.clone() } else { MemberSet::default() };
        Some(Placement {
            replicas,
            members,
            added,
            eligible: u32::try_from(addressed.len()).unwrap_or(u32::MAX),
        })
    }

    fn sign_manifest(&self, statement: &Statement, spec: &ReleaseSpec, lane: Lane) -> Fact {
        if let Some(ring) = &spec.keys_of {
            return Fact::sign(self.id, statement.clone(), &keys_of(ring).each_ref());
        }
        let [first, second] = &self.release_keys;
        let signers: Vec<&KeyPair> = match spec.thief {
            _ if spec.signed && lane == Lane::Critical => vec![first, second, &self.emergency_key],
            _ if spec.signed => vec![first, second],
            Thief::ReleaseKeys => vec![first, second],
            Thief::OneKey | Thief::OneKeyTwice => vec![first],
            Thief::OtherRoles => vec![first, &self.root_key, &self.enrol_key, &self.operator_key],
            Thief::Machines => self.keys.iter().take(2).collect(),
        };
        let mut fact = Fact::sign(self.id, statement.clone(), &signers);
        if !spec.signed && spec.thief == Thief::OneKeyTwice {
            let again = fact.signed.signatures.clone();
            fact.signed.signatures.extend(again.iter().copied());
        }
        fact
    }

    /// Signs a command with the operator key.
    pub fn command(&self, rollout: RolloutId, instruction: Instruction) -> SignedFact {
        let command = Command {
            rollout,
            policy: self.policy_document.version,
            instruction,
            note: "simulated".to_owned(),
        };
        Fact::sign(self.id, Statement::Command(command), &[&self.operator_key]).signed
    }

    pub fn policy_version(&self) -> u32 {
        self.policy_document.version
    }

    /// Signs a pin with the operator key.
    pub fn pin(&self, pin: Pin) -> SignedFact {
        Fact::sign(self.id, Statement::Pin(pin.into()), &[&self.operator_key]).signed
    }

    /// Signs a kill with the operator key.
    pub fn kill(&self, kill: Kill) -> SignedFact {
        Fact::sign(self.id, Statement::Kill(kill.into()), &[&self.operator_key]).signed
    }

    /// Signs a directive with the operator key.
    pub fn directive(&self, directive: Directive) -> SignedFact {
        Fact::sign(self.id, Statement::Directive(directive.into()), &[&self.operator_key]).signed
    }

    /// Returns the machines that grant a release's seats.
    pub fn grantors(&self, release: &Release) -> Vec<u32> {
        let grantors = self.committee(Committee::SeatGrantors, &release.spec.select.rings);
        grantors.into_iter().filter_map(|node| self.index_of(node)).collect()
    }

    pub fn committee(&self, committee: Committee, rings: &[String]) -> Vec<NodeId> {
        committee.members_for(&self.census_document, rings)
    }

    pub fn is_enrolled(&self, index: u32) -> bool {
        self.enrolled.contains(&index)
    }

    /// A machine's records at the start of a run: policy, census and the completed releases that it runs.
    pub fn initial_records(&self, running: &[&Release]) -> Vec<Record> {
        let mut records = vec![Record::Fact(self.policy.clone()), Record::Fact(self.census.clone())];
        for release in running {
            let slot = SlotRecord {
                rollout: release.rollout,
                order: release.order,
                version: release.spec.version.clone(),
                tree: release.tree,
                probes: release.plan.probes.clone(),
            };
            let installed =
                Installed { active: Some(slot.clone()), anchor: Some(slot), ..Installed::default() };
            records.push(Record::Installed {
                component: release.spec.component.clone(),
                installed: Box::new(installed),
            });
            if release.is_kept_when_installed() {
                records.push(Record::Fact(release.fact.clone()));
                records.push(Record::Fact(self.command(release.rollout, release.completion())));
                continue;
            }
            records.push(Record::Tombstone {
                component: release.spec.component.clone(),
                order: release.order,
                rollout: release.rollout,
                ending: Ending::Done,
            });
        }
        records
    }
}

/// Returns as many keys as a release needs.
fn keys_of(ring: &str) -> [KeyPair; 2] {
    [0, 1].map(|number| KeyPair::from_seed(&Digest::of(format!("key {number} of {ring}").as_bytes()).0))
}

fn limited_keys(rings: &BTreeSet<&str>) -> Vec<NamedKey> {
    let keys = rings.iter().flat_map(|ring| keys_of(ring).map(|pair| (*ring, pair.public())));
    let mut named = Vec::new();
    for (pin_block, (ring, key)) in (0..).zip(keys) {
        let scope = Scope { environments: vec![ring.to_owned()], ..Scope::default() };
        let limit = KeyLimit { releases: true, operates: false, pin_block, scope };
        named.push(NamedKey { key, name: ring.to_owned(), limit: Some(limit) });
    }
    named.sort_by_key(|one| one.key);
    named
}

pub fn machine_capacity() -> Capacity {
    Capacity {
        total: Resources { memory_bytes: MACHINE_MEMORY, ..Resources::default() },
        ..Capacity::default()
    }
}

fn required(spec: &RequiredRelease) -> Requirement {
    Requirement { component: spec.component.clone(), min_sequence: spec.sequence }
}

/// Empty for the default component.
fn component_prefix(spec: &ReleaseSpec) -> String {
    if is_usual_component(&spec.component) { String::new() } else { format!("{} ", spec.component) }
}

fn census(
    version: u32,
    previous: Digest,
    enrolled: &BTreeSet<u32>,
    labels: &[Group],
    keys: &[KeyPair],
) -> Census {
    let of = |index: &u32| Some(enrolment(labels.get(*index as usize)?, keys.get(*index as usize)?));
    let enrolments: Vec<Enrolment> = enrolled.iter().filter_map(of).collect();
    Census::new(version, 1, previous, &enrolments)
}

fn enrolment(labels: &Group, key: &KeyPair) -> Enrolment {
    Enrolment {
        node: key.public(),
        zone: labels.zone.clone(),
        ring: labels.ring.clone(),
        class: labels.class.clone(),
        elector: labels.elector,
        description: Description::default(),
    }
}
