use std::sync::Arc;

use groundswell_api::messages::AgentStatus;
use groundswell_application::environment;
use groundswell_explain::health::sample;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::pin::Machines;
use groundswell_release::rollback::PastRelease;
use groundswell_release::testing::{released, small_fleet};

use super::*;

/// Five machines that all report the completed release of `web` as ready.
struct Scene {
    agent: AgentStatus,
    scope: Scope,
    audience: Select,
    definition: &'static str,
    located: BTreeSet<RolloutId>,
    refusals: BTreeMap<(NodeId, ComponentName), Option<String>>,
}

fn web() -> ComponentName {
    ComponentName::new("web").unwrap()
}

impl Scene {
    fn new() -> Self {
        Self {
            agent: sample::fleet(),
            scope: Scope::default(),
            audience: environment("live"),
            definition: "run = ['web']",
            located: [Self::rollout()].into(),
            refusals: BTreeMap::new(),
        }
    }

    fn node(&self, index: usize) -> NodeId {
        self.agent.node.members[index].enrolment.node
    }

    fn rollout() -> RolloutId {
        groundswell_release::sample::rollout("web", 1).rollout
    }

    fn gaps(&self) -> Vec<Gap> {
        let (keys, bundle) = small_fleet();
        let signed = PastRelease::of(released(&bundle, "web", &keys.release).1, &bundle).unwrap();
        let manifest = Manifest {
            select: self.audience.clone(),
            definition: Some(self.definition.to_owned()),
            ..Manifest::clone(&signed.manifest)
        };
        let status = &self.agent.node;
        let machines = status.members.iter().map(|member| member.enrolment.clone()).collect();
        let fleet = Fleet::new(machines, [Release::new(Self::rollout(), Arc::new(manifest), Stage::Done)]);

        let mut answers = BTreeMap::new();
        for report in &self.agent.health.reports {
            let mut troubles = self.agent.health.troubles.clone();
            troubles.retain(|trouble| trouble.node == report.node);
            answers.insert(report.node, Answer { report: report.clone(), troubles });
        }
        let wording = &Wording::of(status);
        let Self { scope, refusals, located, .. } = self;
        Facts { scope, status, fleet: &fleet, answers: &answers, refusals, located, wording }.judge().gaps
    }

    fn outlooks(&self) -> Vec<(Outlook, usize)> {
        self.gaps().iter().map(|gap| (gap.outlook, gap.machines.len())).collect()
    }
}

#[test]
fn only_a_report_of_the_release_as_ready_counts() {
    let mut scene = Scene::new();
    assert_eq!(scene.gaps(), []);
    scene.agent.health.reports[0].components.clear();
    scene.agent.health.reports[1].components[0].rollout =
        groundswell_release::sample::rollout("db", 7).rollout;
    assert_eq!(scene.outlooks(), [(Outlook::UnderWay, 2)]);
    scene.located.clear();
    assert!(scene.gaps()[0].todo.contains("name a backup"));

    let mut scene = Scene::new();
    sample::fail(&mut scene.agent, 1);
    scene.agent.health.reports.pop();
    assert_eq!(scene.outlooks(), [(Outlook::Troubled, 1), (Outlook::Troubled, 1)]);
    scene.scope.heirs = Some([scene.node(0)].into());
    assert_eq!(scene.gaps(), []);
}

#[test]
fn a_machine_may_leave_out_only_what_its_predecessor_did_and_others_run() {
    let mut scene = Scene::new();
    scene.agent.health.reports[0].components.clear();
    scene.refusals.insert((scene.node(0), web()), Some("list it".to_owned()));
    assert_eq!(scene.gaps(), []);
    scene.scope.inherited.insert((scene.node(0), web()));
    assert_eq!(scene.outlooks(), [(Outlook::NeedsOperator, 1)]);

    scene.scope.inherited.clear();
    scene.agent.node.members.truncate(1);
    assert_eq!(scene.outlooks(), [(Outlook::NeedsOperator, 1)]);
}

#[test]
fn a_lost_machine_is_a_gap_if_it_had_state_or_was_the_only_one() {
    let mut scene = Scene::new();
    scene.scope.lost.insert(scene.node(0));
    scene.agent.health.reports.remove(0);
    assert_eq!(scene.gaps(), []);
    scene.definition = "run = ['web']\n[state]";
    assert!(scene.gaps()[0].todo.contains("swell fleet replace m0"));

    scene.definition = "run = ['web']";
    scene.agent.node.members.truncate(1);
    assert_eq!(scene.outlooks(), [(Outlook::NeedsOperator, 1)]);
}

#[test]
fn a_release_must_not_be_left_without_a_machine() {
    let mut scene = Scene { audience: environment("staging"), ..Scene::new() };
    assert_eq!(scene.gaps(), []);
    scene.scope.left.insert(Scene::rollout());
    assert_eq!(scene.outlooks(), [(Outlook::NeedsOperator, 0)]);
}

#[test]
fn a_pin_excuses_an_earlier_version_but_not_the_lack_of_any() {
    let mut scene = Scene::new();
    let mut signed = groundswell_release::sample::pin(0, Machines::All);
    signed.in_force = true;
    signed.pin.component = Some(web());
    signed.pin.keeps =
        Keeps::AtMost { order: ReleaseOrder { epoch: 0, sequence: 0 }, version: "0".to_owned() };
    scene.agent.node.pins.push(signed);
    scene.agent.health.reports[1].components[0].rollout =
        groundswell_release::sample::rollout("db", 7).rollout;
    assert_eq!(scene.gaps(), []);
    scene.agent.health.reports[0].components.clear();
    assert_eq!(scene.gaps()[0].todo, "run `swell unpin web`");
}

#[test]
fn each_front_must_have_a_certificate_and_an_instance() {
    let mut scene = Scene { definition: "run = ['web']\nhost = 'shop.test'", ..Scene::new() };
    assert_eq!(scene.outlooks(), [(Outlook::UnderWay, 5)]);
    for report in &mut scene.agent.health.reports {
        let host = r#"{"name": "shop.test", "component": "web", "state": "serving", "instances": 1}"#;
        report.hosts.push(serde_json::from_str(host).unwrap());
    }
    assert_eq!(scene.gaps(), []);

    scene.agent.health.reports[0].hosts[0].state = HostState::NoCertificate;
    scene.agent.health.reports[1].hosts[0].instances = 0;
    let reasons: Vec<String> = scene.gaps().into_iter().map(|gap| gap.why).collect();
    assert_eq!(reasons, ["it has no valid certificate", "its ingress reaches no instance"]);
}
