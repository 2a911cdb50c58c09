//! Laws of the plans for a restore.

use std::collections::BTreeMap;

use groundswell_api::calls::tar::Scope;
use groundswell_api::snapshots::Snapshot;
use groundswell_explain::health::sample;
use groundswell_protocol::state::{Claim, DatasetId, Position};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::testing::small_fleet;
use groundswell_state::restore_points::{At, History};
use proptest::prelude::*;

use super::points::Points;
use super::restore::{Facts, Restore, RestorePlan};
use super::{Moment, Past, Subject};
use crate::agent_trust::AgentTrust;
use crate::copies::RecoveryKey;
use crate::datasets::tests::claim_of;
use crate::members::Machine;
use crate::operation::Operation;
use crate::transit::{Data, Site, Step};

/// One machine that has made a snapshot every 10 ms.
#[derive(Clone, Debug)]
struct Scene {
    /// Which of them are incomplete.
    incomplete: Vec<bool>,
    /// The data has been restored since, and has no snapshot yet.
    is_undone: bool,
    is_in_use: bool,
    can_replay: bool,
    accepts_loss: bool,
    at: At,
}

fn scene() -> impl Strategy<Value = Scene> {
    let at = prop_oneof![Just(At::Newest), (5..60_u64).prop_map(At::UnixMs)];
    (prop::collection::vec(prop::bool::weighted(0.2), 1..5), any::<[bool; 4]>(), at).prop_map(
        |(incomplete, [is_undone, is_in_use, can_replay, accepts_loss], at)| Scene {
            incomplete,
            is_undone,
            is_in_use,
            can_replay,
            accepts_loss,
            at,
        },
    )
}

impl Scene {
    fn points(&self) -> Points {
        let status = sample::fleet();
        let owner = status.node.node;
        let position = |generation, counter| Position { tenure: 1, generation, counter };
        let mut snapshots = Vec::new();
        for (id, is_incomplete) in (1..).zip(&self.incomplete) {
            let snapshot = Snapshot {
                id,
                unix_ms: 10 * id,
                dataset: Some(DatasetId(1)),
                position: Some(position(1, id)),
                left_out: is_incomplete.then(|| "a link".to_owned()),
                ..Snapshot::default()
            };
            snapshots.push((owner, snapshot));
        }
        let generation = if self.is_undone { 2 } else { 1 };
        let claim =
            Claim { owner, environment: "live".to_owned(), position: position(generation, 9), ..claim_of(1) };
        Points {
            component: ComponentName::new("db").unwrap(),
            status,
            names: Admitted::default(),
            history: History::new(&snapshots, &[], &[], vec![claim]),
            silent: Vec::new(),
            unreadable_backups: 0,
            undated: Vec::new(),
        }
    }

    fn plan(&self) -> Option<RestorePlan> {
        let (keys, bundle) = small_fleet();
        let points = self.points();
        let component = points.component.clone();
        let machine = Machine { node: points.status.node.node, name: None };
        let facts = Facts {
            can_replay: Ok(self.can_replay),
            in_use_on: Ok(self.is_in_use.then_some(machine.node)),
            keys: Ok(vec![Box::new(keys.enrol) as AnySigner]),
            past: Past {
                site: Site::new(&component, &machine),
                points,
                bundle,
                members: vec![machine],
                backup: None,
                gaps: BTreeMap::new(),
                accepts_loss: self.accepts_loss,
            },
        };
        let subject = Subject { component, machine: None, scope: Scope::Whole, trust: AgentTrust::default() };
        Restore(Moment { subject, at: self.at, backup: None, recovery: RecoveryKey::default() })
            .plan(&facts)
            .ok()
    }
}

fn whole_history(at: At) -> Scene {
    let incomplete = vec![false; 3];
    Scene { incomplete, is_undone: false, is_in_use: true, can_replay: true, accepts_loss: false, at }
}

#[test]
fn a_replay_has_its_base_and_its_log_brought_before_anything_is_replaced() {
    let steps = whole_history(At::UnixMs(15)).plan().unwrap().steps;
    let [Step::Bring { point: base, .. }, Step::Bring { point: log, .. }, Step::PutInPlace { data, .. }, _] =
        &steps[..]
    else {
        panic!("{steps:?}");
    };
    assert_eq!([base.unix_ms, log.unix_ms], [10, 20]);
    assert!(matches!(data, Data::Replay { unix_ms: 15, .. }));
}

#[test]
fn a_point_stays_in_its_environment_when_its_machine_gets_another() {
    let mut points = whole_history(At::Newest).points();
    assert!(!points.has_several_environments());
    for member in &mut points.status.node.members {
        member.enrolment.ring = "staging".to_owned();
    }
    assert_eq!(points.environment_of(&points.history.points[0]), Some("live"));
    assert!(points.has_several_environments());
}

proptest! {
    #[test]
    fn the_present_replaces_no_current_data_and_brings_back_nothing_undone_unless_accepted(scene in scene()) {
        let scene = Scene { at: At::Newest, ..scene };
        let is_safe = !scene.is_in_use && !scene.is_undone && scene.incomplete.last() == Some(&false);
        prop_assert_eq!(scene.plan().is_some(), is_safe || scene.accepts_loss);
    }

    #[test]
    fn only_whole_or_accepted_points_are_used_and_the_result_is_saved(scene in scene()) {
        let Some(plan) = scene.plan() else { return Ok(()) };
        prop_assert!(scene.at.includes(plan.point.made.unix_ms));
        for step in &plan.steps {
            if let Step::Bring { point, .. } | Step::PutInPlace { data: Data::Point(point), .. } = step {
                let index = usize::try_from(point.unix_ms / 10 - 1).unwrap();
                prop_assert!(scene.accepts_loss || !scene.incomplete[index]);
            }
        }
        let ends_saved = matches!(plan.steps[..], [.., Step::PutInPlace { .. }, Step::AwaitSaved { .. }]);
        prop_assert!(ends_saved);
    }
}
