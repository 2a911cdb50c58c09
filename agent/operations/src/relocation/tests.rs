//! Laws of the plans for a move.

use std::collections::BTreeMap;

use groundswell_explain::Wording;
use groundswell_explain::health::sample::bound_group;
use groundswell_protocol::failover::{Incarnation, Phase, Record};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::sample::{node, status};
use groundswell_release::testing::small_fleet;
use groundswell_state::restore_points::{Current, samples};
use proptest::prelude::*;

use super::facts::{Departure, Evidence, Facts, Party};
use super::party::{Bound, Whereabouts};
use super::{Move, plan};
use crate::agent_trust::AgentTrust;
use crate::copies::{FoundCopy, RecoveryKey};
use crate::members::Machine;
use crate::transit::{Cargo, Step};

/// One component of the party, and what the fleet says of it.
#[derive(Clone, Debug)]
struct Member {
    has_state: bool,
    whereabouts: Whereabouts,
    is_live: bool,
    /// Whether the best copy is undone, and whether it is incomplete.
    copy: Option<(bool, bool)>,
    has_key: bool,
}

#[derive(Clone, Debug)]
struct Scene {
    members: Vec<Member>,
    is_to_standby: bool,
    is_rehearsal: bool,
    accepts_loss: bool,
}

fn member() -> impl Strategy<Value = Member> {
    let whereabouts = prop_oneof![
        8 => Just(Whereabouts::Source),
        1 => Just(Whereabouts::Target),
        1 => Just(Whereabouts::Elsewhere(node(3))),
    ];
    let rarely = || prop::bool::weighted(0.2);
    let copy = prop::option::weighted(0.9, (rarely(), rarely()));
    (rarely(), whereabouts, any::<bool>(), copy, rarely()).prop_map(
        |(is_stateless, whereabouts, is_live, copy, lacks_key)| Member {
            has_state: !is_stateless,
            whereabouts,
            is_live,
            copy,
            has_key: !lacks_key,
        },
    )
}

fn scene() -> impl Strategy<Value = Scene> {
    (prop::collection::vec(member(), 1..4), any::<[bool; 3]>()).prop_map(
        |(members, [is_to_standby, is_rehearsal, accepts_loss])| Scene {
            members,
            is_to_standby,
            is_rehearsal: is_rehearsal && is_to_standby,
            accepts_loss,
        },
    )
}

fn name(index: usize) -> ComponentName {
    ComponentName::new(&format!("part{index}")).unwrap()
}

impl Member {
    fn evidence(&self) -> Evidence {
        let current = self.copy.map(|(is_undone, is_incomplete)| {
            let mut copy = samples::copy(1, 10, None);
            copy.head.is_incomplete = is_incomplete;
            Current { point: FoundCopy { copy, holders: vec![node(3)] }, is_undone }
        });
        let key = if self.has_key { Ok(()) } else { Err(Problem::not_found("no key", "", "")) };
        Evidence { whereabouts: self.whereabouts, is_live: self.is_live, current, key }
    }

    fn must_travel(&self) -> bool {
        self.has_state && self.whereabouts != Whereabouts::Target
    }
}

impl Scene {
    /// Plans the move from machine 1 to machine 2. A refusal has no steps.
    fn steps(&self) -> Vec<Step> {
        let mut members = Vec::new();
        let mut data = BTreeMap::new();
        for (index, member) in self.members.iter().enumerate() {
            let text = if member.has_state { "run = ['db']\n[state]" } else { "run = ['db']" };
            let group = bound_group(name(index).as_str(), &[node(1)]);
            members.push(Bound { group, definition: Some(Definition::parse(text).unwrap()) });
            data.insert(name(index), Ok(member.evidence()));
        }
        let mut group = members[0].group.clone();
        if self.is_to_standby {
            group.failover = Some(Record {
                group: group.id,
                component: name(0),
                term: 1,
                version: 1,
                owner: Incarnation { node: node(1), disk: 0 },
                phase: Phase::Serving,
                grantors: Vec::new(),
                standbys: vec![node(2)],
                ready: vec![node(2)],
                patience_ms: 0,
                bindings: Vec::new(),
                takeover: None,
            });
        }

        let party = Party { from: Machine { node: node(1), name: None }, members, is_partly_done: false };
        let departure = Departure {
            party,
            followers: Vec::new(),
            offers: BTreeMap::new(),
            data,
            neighbours: Ok(Vec::new()),
        };
        let facts = Facts {
            status: status(Vec::new()),
            fleet: small_fleet().1,
            wording: Wording::sample(),
            accepts_loss: self.accepts_loss,
            group,
            to: Machine { node: node(2), name: None },
            has_arrived: false,
            is_held: false,
            departure: Some(departure),
        };
        let request = Move {
            component: name(0),
            audience: Select::default(),
            from: None,
            to: (!self.is_rehearsal).then(String::new),
            recovery: RecoveryKey::default(),
            trust: AgentTrust::default(),
        };
        plan::make(&request, &facts).map(|plan| plan.steps).unwrap_or_default()
    }
}

fn transfer_of(steps: &[Step], index: usize) -> Option<(usize, &Cargo)> {
    steps.iter().enumerate().find_map(|(position, step)| match step {
        Step::Transfer { to, cargo } if to.component == name(index) => Some((position, cargo)),
        _ => None,
    })
}

#[test]
fn a_switch_to_a_standby_does_all_that_it_can_before_the_stop_and_needs_no_key() {
    let member = Member {
        has_state: true,
        whereabouts: Whereabouts::Source,
        is_live: true,
        copy: None,
        has_key: false,
    };
    let steps =
        Scene { members: vec![member], is_to_standby: true, is_rehearsal: true, accepts_loss: false }.steps();
    let is_expected = matches!(
        steps[..],
        [
            Step::AwaitTrials { .. },
            Step::CheckLastGap(_),
            Step::UnpackAhead(_),
            Step::Stop { .. },
            Step::Save(_),
            Step::Transfer { cargo: Cargo::Standby, .. },
            Step::HandOver(_),
            Step::AwaitStart { .. },
        ]
    );
    assert!(is_expected, "{steps:?}");
}

proptest! {
    #[test]
    fn nothing_is_handed_over_before_all_state_has_arrived(scene in scene()) {
        let steps = scene.steps();
        let Some(first) = steps.iter().position(|step| matches!(step, Step::HandOver(_))) else {
            prop_assert!(steps.is_empty());
            return Ok(());
        };
        for (index, member) in scene.members.iter().enumerate() {
            let arrives = transfer_of(&steps[..first], index).is_some();
            prop_assert_eq!(arrives, member.must_travel());
            prop_assert!(!arrives || member.whereabouts == Whereabouts::Source);
        }
        prop_assert_eq!(steps.iter().filter(|step| matches!(step, Step::HandOver(_))).count(), scene.members.len());
    }

    #[test]
    fn live_state_is_saved_after_all_have_stopped_and_before_it_travels(scene in scene()) {
        let steps = scene.steps();
        for (index, _) in scene.members.iter().enumerate().filter(|(_, member)| member.is_live) {
            let Some((transfer, cargo)) = transfer_of(&steps, index) else { continue };
            let is_new = matches!(cargo, Cargo::Saved { .. } | Cargo::Standby);
            prop_assert!(is_new);
            let stops_all = |step: &Step| matches!(step, Step::Stop { groups, .. } if groups.len() == scene.members.len());
            let stop = steps.iter().position(stops_all).unwrap();
            let saves_it = |step: &Step| matches!(step, Step::Save(site) if site.component == name(index));
            prop_assert!(steps[stop..transfer].iter().any(saves_it));
        }
    }

    #[test]
    fn an_older_copy_is_current_and_whole_or_accepted_and_is_saved_again(scene in scene()) {
        let steps = scene.steps();
        for (index, member) in scene.members.iter().enumerate() {
            let Some((transfer, Cargo::Copy(_))) = transfer_of(&steps, index) else { continue };
            prop_assert!(member.has_key && !scene.is_rehearsal);
            prop_assert!(scene.accepts_loss || member.copy == Some((false, false)));
            let awaits_it = |step: &Step| matches!(step, Step::AwaitSaved { site, .. } if site.component == name(index));
            prop_assert!(steps[transfer..].iter().any(awaits_it));
        }
    }
}
