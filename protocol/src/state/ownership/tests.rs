//! Shows each obstacle, and what an operator's consent does.

use std::assert_matches;

use super::*;
use crate::identity::PublicKey;

const ME: NodeId = PublicKey([1; 32]);
const OTHER: NodeId = PublicKey([2; 32]);
const WITNESS: NodeId = PublicKey([3; 32]);
const RETIRED: NodeId = PublicKey([4; 32]);
const MEMBERS: [NodeId; 3] = [ME, OTHER, WITNESS];
const DATASET: DatasetId = DatasetId(7);
const UNUSED: DatasetId = DatasetId(8);

fn claim(owner: NodeId, tenure: u32, counter: u64) -> Claim {
    Claim {
        dataset: DATASET,
        component: ComponentName::new("db").unwrap(),
        environment: "production".to_owned(),
        owner,
        position: Position { tenure, generation: tenure, counter },
        began_from: None,
        restored_from: None,
        is_bound: true,
        is_purged: false,
    }
}

struct Case {
    holding: Holding,
    known: Vec<Claim>,
    files: Files,
    placed: Option<Vec<NodeId>>,
    answered: Vec<NodeId>,
    is_retired: bool,
    is_running: bool,
    is_carried_over: bool,
}

impl Case {
    fn new(own: Option<Claim>, known: Option<Claim>, files: Files) -> Self {
        Self {
            holding: Holding { claim: own, consent: None },
            known: Vec::from_iter(known),
            files,
            placed: Some(vec![ME]),
            answered: vec![WITNESS],
            is_retired: false,
            is_running: false,
            is_carried_over: false,
        }
    }

    fn ask<R>(&self, question: impl FnOnce(Situation<'_>) -> R) -> R {
        question(Situation {
            component: &ComponentName::new("db").unwrap(),
            environment: "production",
            placed: self.placed.as_deref(),
            is_single: self.placed.as_ref().is_some_and(|placed| placed.len() == 1),
            is_member: &|node| MEMBERS.contains(node),
            is_retired: self.is_retired,
            known: &self.known,
            answers: Answers { me: ME, witnesses: &MEMBERS, answered: &self.answered },
            holding: &self.holding,
            files: self.files,
            had_data: false,
            is_running: self.is_running,
            is_carried_over: self.is_carried_over,
            unused_id: UNUSED,
        })
    }

    fn decide(&self) -> Verdict {
        self.ask(|situation| situation.decide())
    }

    fn consent_to(&mut self, origin: Origin) {
        self.holding.consent = Some(self.ask(|situation| situation.consent_to(origin)));
        self.files = Files::Recorded;
    }

    fn started(&self) -> (DatasetId, u32) {
        match self.decide() {
            Verdict::Start(claim) => (claim.dataset, claim.position.tenure),
            other => panic!("{other:?}"),
        }
    }
}

fn copy_of(claim: &Claim) -> Origin {
    Origin::Copy { owner: claim.owner, stamp: Some((claim.dataset, claim.position)) }
}

#[test]
fn each_obstacle_holds_the_service_until_an_operator_accepts_the_data() {
    let mine = || Some(claim(ME, 1, 5));
    let theirs = || Some(claim(OTHER, 2, 6));
    let cases = [
        (mine(), mine(), Files::Empty, Obstacle::Missing),
        (None, mine(), Files::Empty, Obstacle::Missing),
        (mine(), mine(), Files::Unknown, Obstacle::Unknown),
        (None, mine(), Files::Unknown, Obstacle::Unknown),
        (theirs(), theirs(), Files::Recorded, Obstacle::Unknown),
        (mine(), mine(), Files::Older, Obstacle::Outdated),
        (mine(), Some(claim(ME, 1, 6)), Files::Recorded, Obstacle::Outdated),
        (mine(), theirs(), Files::Recorded, Obstacle::Superseded { by: OTHER }),
        (None, theirs(), Files::Empty, Obstacle::Elsewhere { on: OTHER }),
        (None, Some(claim(RETIRED, 1, 5)), Files::Empty, Obstacle::Elsewhere { on: RETIRED }),
    ];
    for (own, known, files, obstacle) in cases {
        let mut case = Case::new(own, known, files);
        assert_eq!(case.decide(), Verdict::Hold(obstacle));
        case.consent_to(Origin::Here);
        let Verdict::Start(next) = case.decide() else { panic!("{obstacle:?} has no remedy") };
        assert!(next.supersedes(&case.known[0]), "{obstacle:?}");
    }
}

#[test]
fn no_consent_starts_a_retired_machine() {
    let mut case = Case { is_retired: true, ..Case::new(Some(claim(ME, 1, 5)), None, Files::Recorded) };
    case.consent_to(Origin::Here);
    assert_eq!(case.decide(), Verdict::Hold(Obstacle::Retired));
}

#[test]
fn nothing_starts_until_witnesses_answer() {
    let mut owner = Case { answered: vec![], ..Case::new(Some(claim(ME, 1, 5)), None, Files::Recorded) };
    assert_eq!(owner.decide(), Verdict::Wait);
    owner.answered = MEMBERS.to_vec();
    assert_eq!(owner.decide(), Verdict::Start(claim(ME, 1, 6)));

    let empty = Case { answered: vec![], ..Case::new(None, None, Files::Empty) };
    assert_eq!(empty.decide(), Verdict::Wait);
}

#[test]
fn a_consent_ends_when_anybody_has_written_since() {
    let source = claim(OTHER, 1, 5);
    let mut case = Case::new(None, Some(source.clone()), Files::Empty);
    case.consent_to(copy_of(&source));
    assert_eq!(case.started(), (DATASET, 2));

    case.known = vec![source.advanced()];
    assert_eq!(case.decide(), Verdict::Hold(Obstacle::Superseded { by: OTHER }));
    // An image of the disk has brought back a consent that was used long ago.
    case.known = vec![claim(ME, 2, 9)];
    assert_eq!(case.decide(), Verdict::Hold(Obstacle::Outdated));
}

#[test]
fn a_consent_does_not_cover_a_dataset_that_was_unknown() {
    let mut case = Case::new(None, None, Files::Empty);
    case.consent_to(Origin::Here);
    case.known = vec![claim(OTHER, 1, 5)];
    assert_eq!(case.decide(), Verdict::Hold(Obstacle::Elsewhere { on: OTHER }));
}

#[test]
fn a_copy_outranks_its_source_before_any_claim_tells_of_that() {
    let mut case = Case::new(Some(claim(ME, 1, 5)), Some(claim(ME, 1, 5)), Files::Recorded);
    case.consent_to(copy_of(&claim(OTHER, 2, 9)));
    assert_eq!(case.started(), (DATASET, 3));
}

#[test]
fn a_machine_displaces_the_only_owner_but_none_that_is_to_run_beside_it() {
    let started_with = |placed: &[NodeId]| {
        let mut case = Case::new(None, Some(claim(OTHER, 1, 5)), Files::Empty);
        case.placed = Some(placed.to_vec());
        case.consent_to(Origin::Here);
        case.started()
    };
    assert_eq!(started_with(&[OTHER]), (DATASET, 2));
    assert_eq!(started_with(&[OTHER, ME]), (UNUSED, 1));
    assert_eq!(started_with(&[OTHER, WITNESS]), (UNUSED, 1));
}

#[test]
fn clones_with_data_of_their_own_do_not_compete_for_one_dataset() {
    let image = Claim { is_bound: false, ..claim(RETIRED, 1, 5) };
    let case = Case { placed: None, ..Case::new(Some(image.clone()), Some(image), Files::Recorded) };
    assert_eq!(case.started(), (UNUSED, 1));
}

#[test]
fn a_purged_dataset_is_not_continued() {
    let purge = Claim { is_purged: true, ..claim(OTHER, 2, 9) };
    assert_eq!(Case::new(None, Some(purge.clone()), Files::Empty).started(), (UNUSED, 1));

    let mut former = Case::new(Some(claim(ME, 1, 5)), Some(purge), Files::Recorded);
    former.consent_to(Origin::Here);
    assert_eq!(former.started(), (UNUSED, 1));
}

#[test]
fn a_machine_that_knows_no_placement_takes_over_only_where_the_choice_is_clear() {
    let started_among = |owners: &[NodeId]| {
        let mut case = Case { placed: Some(vec![]), ..Case::new(None, None, Files::Empty) };
        let of_owner = |(id, owner): (u64, &NodeId)| Claim { dataset: DatasetId(id), ..claim(*owner, 1, 5) };
        case.known = (0..).zip(owners).map(of_owner).collect();
        case.consent_to(Origin::Here);
        case.started()
    };
    assert_eq!(started_among(&[OTHER]), (DatasetId(0), 2));
    assert_eq!(started_among(&[OTHER, RETIRED]), (DatasetId(1), 2));
    assert_eq!(started_among(&[OTHER, WITNESS]), (UNUSED, 1));
}

#[test]
fn data_from_another_environment_needs_consent_unless_it_is_carried_over() {
    let bound = (ME, Some(vec![ME]));
    let further_replica = (ME, Some(vec![ME, OTHER]));
    let unbound = (ME, None);
    let cloned_disk = (OTHER, None);
    for (owner, placed) in [bound, further_replica, unbound, cloned_disk] {
        let staging = Claim { environment: "staging".to_owned(), ..claim(owner, 1, 5) };
        let mut case = Case::new(Some(staging.clone()), Some(staging), Files::Recorded);
        case.placed = placed;
        assert_eq!(case.decide(), Verdict::Hold(Obstacle::OtherEnvironment));

        case.is_running = true;
        assert_eq!(case.decide(), Verdict::Hold(Obstacle::OtherEnvironment));

        case.is_carried_over = true;
        assert_matches!(case.decide(), Verdict::Start(claim) if claim.environment == "production");

        case.is_carried_over = false;
        case.consent_to(Origin::Here);
        assert_matches!(case.decide(), Verdict::Start(claim) if claim.environment == "production");
    }
}

#[test]
fn a_generation_names_the_snapshot_that_it_was_restored_from() {
    let earlier = claim(ME, 1, 2);
    let origins = [
        (Origin::Snapshot { stamp: (DATASET, earlier.position) }, Some(earlier.position)),
        (copy_of(&earlier), Some(earlier.position)),
        (Origin::Snapshot { stamp: (UNUSED, earlier.position) }, None),
        (Origin::Here, None),
    ];
    for (origin, wanted) in origins {
        let own = claim(ME, 1, 5).restored(Some(Position::default()));
        let mut case = Case::new(Some(own.clone()), Some(own), Files::Recorded);
        case.consent_to(origin);
        assert_matches!(case.decide(), Verdict::Start(claim) if claim.restored_from == wanted);
    }
}
