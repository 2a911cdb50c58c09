//! Carries out random sequences of plans on a fleet with two environments.

use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_release::definition::Definition;
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_release::testing::small_fleet;
use groundswell_settings::certificates::component_of;
use proptest::prelude::*;

use super::removal::{self, Removal};
use super::rollback::{self, Archive};
use super::{deploy, listed_processes};
use crate::testing::{SAMPLE, fleet, name, release};
use crate::{Fleet, Release, Stage, environment};

const ENVIRONMENTS: [&str; 2] = ["production", "staging"];
const SETTINGS: &str = "kind = 'config'";

#[derive(Clone, Debug)]
enum Operation {
    Deploy { workers: BTreeSet<u8>, host: u8 },
    SetVariable,
    RemoveUnusedCertificate(u8),
    RollBack,
    Remove { purge: bool },
}

struct World {
    fleet: Fleet,
    archive: Archive,
    sequence: u64,
    rolled_back: BTreeSet<Digest>,
}

fn manifest(component: &str, audience: &Select, definition: &str) -> Manifest {
    Manifest::clone(&release(component, 0, audience, definition).manifest)
}

fn of_removal(removal: &Removal) -> Manifest {
    manifest(removal.component.as_str(), &removal.audience, &removal.definition())
}

impl World {
    fn new(fleet: Fleet) -> Self {
        Self { fleet, archive: Archive::new(), sequence: 0, rolled_back: BTreeSet::new() }
    }

    /// Completes the manifests as one bundle.
    fn publish(&mut self, mut manifests: Vec<Manifest>) {
        self.sequence += 1;
        let mut bundle = Bundle { id: Digest::of(&self.sequence.to_be_bytes()), parts: Vec::new() };
        for manifest in &mut manifests {
            manifest.order.sequence = self.sequence;
            if manifest.removes {
                manifest.kind = self.fleet.releases(&manifest.component)[0].manifest.kind;
            }
            assert!(bundle.parts.iter().all(|part| part.component != manifest.component));
            bundle.parts.push(Part { component: manifest.component.clone(), order: manifest.order });
        }
        for manifest in manifests {
            let component = manifest.component.clone();
            let rollout = RolloutId(Digest::of(format!("{component} {}", self.sequence).as_bytes()));
            let manifest = Arc::new(Manifest { bundle: Some(bundle.clone()), ..manifest });
            self.fleet.insert(Release::new(rollout, manifest.clone(), Stage::Done));
            let past = self
                .archive
                .entry(component)
                .or_insert_with_key(|name| Past::verify(name, &[], &small_fleet().1));
            past.releases.insert(0, PastRelease { rollout, manifest, completed: true, ..SAMPLE.clone() });
        }
    }

    fn running(&self, audience: &Select) -> Vec<Release> {
        let present = self.fleet.components().flat_map(|component| self.fleet.present(component, audience));
        present.filter(|release| !release.is_removal()).cloned().collect()
    }

    fn has(&self, component: &str, audience: &Select) -> bool {
        self.running(audience).iter().any(|release| release.component().as_str() == component)
    }

    fn hosts(&self, audience: &Select) -> Vec<String> {
        let sites = self.fleet.application(&name("shop"), audience).sites();
        sites.into_iter().map(|site| site.host.name).collect()
    }

    fn deploy(&mut self, audience: &Select, workers: &BTreeSet<u8>, host: &str) {
        let mut text = format!("run = ['web']\nhost = '{host}'\nhttps.authority = 'own'\n");
        for worker in workers {
            text += &format!("processes.w{worker}.run = ['work']\n");
        }
        let shop = name("shop");
        let definition = Definition::parse(&text).unwrap();
        let tree = Digest::of(&self.sequence.to_be_bytes());
        let request = deploy::Request {
            name: &shop,
            audience,
            definition: &definition,
            force: false,
            takes_names: false,
        };
        let builds = [deploy::Build { platform: "", tree }];
        let plan = deploy::plan(&self.fleet, request, &builds, &BTreeSet::new()).unwrap();
        assert!(plan.has_changed);

        let mut parts = vec![manifest(component_of(host).as_str(), audience, SETTINGS)];
        parts.push(Manifest {
            tree,
            version: self.sequence.to_string(),
            ..manifest("shop", audience, &text)
        });
        for process in plan.processes.wanted() {
            parts.push(Manifest {
                tree,
                ..manifest(process.as_str(), audience, "run = ['work']\napplication = 'shop'")
            });
        }
        for process in &plan.processes.ending {
            parts.push(of_removal(&Removal::of_process(process, &shop, audience)));
        }
        self.publish(parts);

        let again = deploy::plan(&self.fleet, request, &builds, &BTreeSet::new()).unwrap();
        assert!(!again.has_changed && again.processes.ending.is_empty());
    }

    fn roll_back(&mut self, scope: &Select, version: Option<&str>) -> bool {
        let shop = name("shop");
        let Some(past) = self.archive.get(&shop) else { return false };
        let related = rollback::related(past);
        let mut archive = self.archive.clone();
        archive.retain(|component, _| related.contains(component));
        let request = rollback::Request { name: &shop, version, scope, whole: false, takes_names: false };
        let Ok(plan) = rollback::plan(&self.fleet, &archive, &request) else { return false };
        assert!(plan.rest.is_empty());
        assert!(
            !self.rolled_back.contains(&plan.named.target.manifest.tree),
            "a rolled-back version returns"
        );
        self.rolled_back.insert(self.fleet.present(&shop, scope)[0].manifest.tree);

        let mut parts = Vec::new();
        for step in plan.certificates.values().flatten().chain(&plan.steps) {
            let select = step.audience.clone();
            parts.push(Manifest { select, rolls_back: true, ..Manifest::clone(&step.target.manifest) });
        }
        for process in &plan.processes.ending {
            parts.push(of_removal(&Removal::of_process(process, &shop, &plan.named.audience)));
        }
        self.publish(parts);
        true
    }

    fn remove(&mut self, component: &str, audience: &Select, purge: bool) {
        let request =
            removal::Request { name: &name(component), audience, purge, ends_backups: false, note: None };
        if let Ok(plan) = removal::plan(&self.fleet, &request) {
            self.publish(plan.removals.iter().map(of_removal).collect());
        }
    }

    fn apply(&mut self, operation: &Operation, ring: &str) {
        let audience = &environment(ring);
        let hosts = self.hosts(audience);
        match operation {
            Operation::Deploy { workers, host } => {
                self.deploy(audience, workers, &format!("{ring}{host}.test"));
            }
            Operation::SetVariable => self.publish(vec![manifest("shop.variables", audience, SETTINGS)]),
            Operation::RemoveUnusedCertificate(host) => {
                let host = format!("{ring}{host}.test");
                if !hosts.contains(&host) {
                    self.remove(component_of(&host).as_str(), audience, false);
                }
            }
            Operation::RollBack => {
                let latest = self
                    .fleet
                    .releases(&name("shop"))
                    .iter()
                    .filter(|release| release.audience() == audience);
                let deployments =
                    latest.take_while(|release| !release.is_removal() && !release.manifest.rolls_back);
                let must_work = deployments.count() > 1;
                assert!(self.roll_back(audience, None) || !must_work);
            }
            Operation::Remove { purge } => {
                let had_variables = self.has("shop.variables", audience);
                self.remove("shop", audience, *purge);
                assert!(!self.has("shop", audience));
                assert_eq!(self.has("shop.variables", audience), had_variables && !purge);
                assert!(hosts.iter().all(|host| !self.has(component_of(host).as_str(), audience)));
            }
        }
    }

    /// Checks that exactly the processes of one version run, and that its host has a certificate.
    fn assert_whole(&self, audience: &Select) {
        let shop = self.fleet.application(&name("shop"), audience);
        let Some(main) = shop.main.first() else { return };
        let listed = listed_processes(&shop.name, &main.definition).unwrap();
        assert_eq!(shop.running_processes(), listed.keys().collect());
        assert!(shop.running().all(|release| release.manifest.tree == main.manifest.tree));
        assert!(self.hosts(audience).iter().all(|host| self.has(component_of(host).as_str(), audience)));
    }
}

fn operation() -> impl Strategy<Value = Operation> {
    let workers = prop::collection::btree_set(0..3_u8, 0..3);
    prop_oneof![
        4 => (workers, 0..2_u8).prop_map(|(workers, host)| Operation::Deploy { workers, host }),
        1 => Just(Operation::SetVariable),
        2 => (0..2_u8).prop_map(Operation::RemoveUnusedCertificate),
        3 => Just(Operation::RollBack),
        1 => any::<bool>().prop_map(|purge| Operation::Remove { purge }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn an_application_stays_whole_and_the_other_environment_stays_as_it_is(
        operations in prop::collection::vec((operation(), 0..2_usize), 1..30),
    ) {
        let mut world = World::new(fleet(&ENVIRONMENTS));
        for (operation, index) in operations {
            let other = environment(ENVIRONMENTS[1 - index]);
            let before = world.running(&other);
            world.apply(&operation, ENVIRONMENTS[index]);
            world.assert_whole(&environment(ENVIRONMENTS[index]));
            prop_assert!(world.running(&other) == before);
        }
    }
}

#[test]
fn a_purge_on_some_machines_leaves_the_variables_and_the_certificate_to_the_others() {
    let mut machines: Vec<_> = fleet(&["production"; 2]).machines(&Select::default()).cloned().collect();
    machines[0].class = "old".to_owned();
    let mut world = World::new(Fleet::new(machines, []));
    world.apply(&Operation::SetVariable, "production");
    world.deploy(&environment("production"), &BTreeSet::new(), "shop.test");

    let old = Select { classes: vec!["old".to_owned()], ..environment("production") };
    world.remove("shop", &old, true);
    assert!(!world.has("shop", &old));
    assert!(world.has("shop.variables", &old) && world.has("shop.test.certificate", &old));
}

#[test]
fn a_rollback_to_a_version_for_everybody_names_the_environments() {
    let mut world = World::new(fleet(&ENVIRONMENTS));
    for audience in [Select::default(), environment("production"), environment("staging")] {
        world.deploy(&audience, &BTreeSet::new(), "shop.test");
    }
    assert!(world.roll_back(&Select::default(), Some("0")));
    assert_eq!(world.fleet.releases(&name("shop"))[0].audience().rings, ENVIRONMENTS);
}
