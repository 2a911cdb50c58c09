//! Tests of the choice of what to restore.

use std::collections::BTreeSet;

use groundswell_api::snapshots::{Reason, SetAside, Snapshot, Unsaved};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::ownership::{Consent, Holding};
use groundswell_protocol::state::{Claim, Position};
use proptest::prelude::*;

use super::samples::{Stamp, copy, node, stamp};
use super::*;

const HOLDER: u8 = 9;

fn held(machine: u8, unix_ms: u64, stamp: Stamp) -> FoundCopy {
    FoundCopy { copy: copy(machine, unix_ms, stamp), holders: vec![node(HOLDER)] }
}

fn snapshot(machine: u8, unix_ms: u64, stamp: Stamp) -> (NodeId, Snapshot) {
    let (dataset, position) = stamp.unzip();
    (node(machine), Snapshot { id: unix_ms, unix_ms, dataset, position, ..Snapshot::default() })
}

fn claim(machine: u8, environment: &str, stamp: Stamp, began_from: Stamp) -> Claim {
    let (dataset, position) = stamp.unwrap();
    Claim {
        dataset,
        component: copy(machine, 1, None).head.component,
        environment: environment.to_owned(),
        owner: node(machine),
        position,
        began_from: began_from.map(|(_, position)| position),
        restored_from: began_from.map(|(_, position)| position),
        is_bound: true,
        is_purged: false,
    }
}

/// The machines 1 to 3 are in production, and 4 is in staging.
fn target(machine: u8) -> Target {
    let environments = [(1, "production"), (2, "production"), (3, "production"), (4, "staging")];
    Target {
        node: node(machine),
        predecessors: Default::default(),
        environments: environments.map(|(machine, name)| (node(machine), name.to_owned())).into(),
        others: Default::default(),
    }
}

fn chosen(history: &History, target: &Target, at: At) -> Result<u64, NoPoint> {
    history.choose(target, at).map(|point| point.made.unix_ms)
}

#[test]
fn a_log_comes_from_the_next_point_of_the_same_generation() {
    let copies = [
        held(1, 10, stamp(1, 1, 1)),
        held(1, 20, stamp(1, 1, 2)),
        held(1, 30, stamp(1, 1, 3)),
        // The first machine has made this one after the second took over.
        held(1, 40, stamp(1, 1, 4)),
        held(2, 50, stamp(1, 2, 5)),
    ];
    let history =
        History::new(&[], &copies, &[], vec![claim(2, "production", stamp(1, 2, 5), stamp(1, 1, 3))]);
    let log_for = |machine: u8, unix_ms: u64| {
        let base = history.choose(&target(2), At::UnixMs(unix_ms)).unwrap();
        history.find_log(base, node(machine), unix_ms)
    };
    assert_eq!(log_for(2, 15), Some(LogSource::Point(&history.points[1])));
    assert_eq!(log_for(2, 35), None);
    assert_eq!(log_for(2, 55), Some(LogSource::PresentState));
    assert_eq!(log_for(3, 55), None);
}

#[test]
fn a_copy_from_a_clock_that_was_ahead_is_not_the_newest() {
    let ahead = held(1, 9_000, stamp(1, 1, 1));
    let later = held(1, 20, stamp(1, 1, 2));
    assert!(is_newer(&later.copy.head, &ahead.copy.head));
    assert!(!is_newer(&ahead.copy.head, &later.copy.head));
    assert!(!is_newer(&later.copy.head, &later.copy.head));
    assert_eq!(current_copies(vec![later.clone(), ahead.clone()], &[]), std::slice::from_ref(&later));
    let history = History::new(&[], &[later, ahead], &[], Vec::new());
    assert_eq!(chosen(&history, &target(1), At::Newest), Ok(20));
}

#[test]
fn copies_in_two_formats_keep_their_own_holders() {
    let packed = held(1, 10, stamp(1, 1, 1));
    let plain = FoundCopy { holders: vec![node(2)], ..held(1, 10, None) };
    let again = FoundCopy { holders: vec![node(3)], ..packed.clone() };
    let holders: Vec<_> = gather([packed, plain, again]).into_iter().map(|found| found.holders).collect();
    assert_eq!(holders, [vec![node(2)], vec![node(HOLDER), node(3)]]);
}

#[test]
fn a_predecessor_counts_only_until_its_successor_has_a_copy() {
    let inherited = |copies: &[FoundCopy]| {
        let state = inheritance(&[node(2), node(1)], &gather(copies.to_vec()), &[]);
        (
            state[0].current.point.copy.head.unix_ms,
            state[0].earlier.as_ref().map(|found| found.copy.head.unix_ms),
        )
    };
    assert_eq!(inherited(&[held(1, 10, None), held(1, 20, None)]), (20, Some(10)));
    assert_eq!(inherited(&[held(1, 90, None), held(2, 30, None)]), (30, None));
    let stamped = [held(1, 10, stamp(1, 1, 1)), held(1, 90, stamp(1, 1, 7)), held(2, 30, stamp(1, 2, 2))];
    assert_eq!(inherited(&stamped), (30, Some(10)));
}

#[test]
fn a_point_has_all_its_places_the_cheapest_first() {
    let found = held(1, 10, None);
    let snapshots = [snapshot(1, 10, stamp(1, 1, 1))];
    let history =
        History::new(&snapshots, std::slice::from_ref(&found), std::slice::from_ref(&found.copy), Vec::new());
    let [point] = &history.points[..] else { panic!("{history:?}") };
    assert_eq!(point.made.stamp, stamp(1, 1, 1));
    let own = Kept::Snapshot { machine: node(1), id: 10 };
    let backup = Kept::Backup(found.copy.clone());
    let members = Kept::Members(found);
    assert_eq!(point.places_for(node(1)), [&own, &members, &backup]);
    assert_eq!(point.places_for(node(2)), [&members, &backup, &own]);
}

#[test]
fn a_time_stands_for_the_newest_point_that_was_not_replaced() {
    let mut snapshots: Vec<_> =
        (1..=5).map(|counter| snapshot(1, counter * 10, stamp(1, 1, counter))).collect();
    snapshots[2].1.set_aside = Some(SetAside::RolledBack);
    snapshots[3].1.reason = Reason::BeforeRestore;
    snapshots[4].1.reason = Reason::Fetched;
    let history = History::new(&snapshots, &[], &[], Vec::new());
    assert_eq!(history.points.len(), 4);
    assert_eq!(chosen(&history, &target(1), At::Newest), Ok(20));
    assert_eq!(chosen(&history, &target(1), At::UnixMs(20)), Ok(20));
    assert_eq!(chosen(&history, &target(1), At::UnixMs(19)), Ok(10));
    assert_eq!(chosen(&history, &target(1), At::UnixMs(9)), Err(NoPoint::ThatEarly { oldest_unix_ms: 10 }));
}

#[test]
fn what_a_replaced_machine_wrote_later_is_taken_only_if_there_is_nothing_else() {
    let claims = vec![claim(2, "production", stamp(1, 2, 2), stamp(1, 1, 1))];
    let copies = [held(1, 10, stamp(1, 1, 1)), held(1, 30, stamp(1, 1, 2))];
    assert_eq!(chosen(&History::new(&[], &copies, &[], claims.clone()), &target(2), At::Newest), Ok(10));
    assert_eq!(chosen(&History::new(&[], &copies[1..], &[], claims), &target(2), At::Newest), Ok(30));

    let without_claims = History::new(&[snapshot(2, 20, stamp(1, 2, 2))], &copies, &[], Vec::new());
    let superseded = without_claims.points.iter().filter(|point| without_claims.is_superseded(point));
    assert_eq!(superseded.map(|point| point.made.unix_ms).collect::<Vec<_>>(), [30]);
}

#[test]
fn a_machine_with_a_dataset_gets_no_other() {
    let copies = [held(1, 10, stamp(1, 1, 1)), held(2, 20, stamp(2, 1, 1)), held(1, 5, None)];
    let history = History::new(&[], &copies, &[], vec![claim(1, "production", stamp(1, 1, 1), None)]);
    assert_eq!(chosen(&history, &target(1), At::Newest), Ok(10));
    assert_eq!(chosen(&history, &target(1), At::UnixMs(9)), Ok(5));
}

#[test]
fn a_machine_without_one_gets_what_was_left_behind_in_its_environment() {
    let copies = [held(1, 10, None), held(2, 20, stamp(2, 1, 1)), held(4, 30, None), held(5, 40, None)];
    let history = History::new(&[], &copies, &[], vec![claim(2, "production", stamp(2, 1, 1), None)]);
    let mut target = target(3);
    assert_eq!(chosen(&history, &target, At::Newest), Ok(20));
    target.others.insert(node(2));
    assert_eq!(chosen(&history, &target, At::Newest), Ok(10));
    target.others.insert(node(1));
    assert_eq!(chosen(&history, &target, At::Newest), Err(NoPoint::AtAll));
    target.predecessors.insert(node(5));
    assert_eq!(chosen(&history, &target, At::Newest), Ok(40));
}

#[test]
fn a_machine_from_staging_gets_the_data_of_production_and_not_its_own() {
    let claims =
        vec![claim(1, "production", stamp(1, 1, 1), None), claim(2, "staging", stamp(2, 1, 1), None)];
    let history =
        History::new(&[snapshot(2, 20, stamp(2, 1, 1))], &[held(1, 10, stamp(1, 1, 1))], &[], claims);
    assert_eq!(chosen(&history, &target(2), At::Newest), Ok(10));
}

#[test]
fn the_data_of_a_retired_machine_is_found_while_placement_still_names_that() {
    let claims = vec![claim(7, "production", stamp(1, 1, 1), None)];
    let history = History::new(&[], &[held(7, 10, stamp(1, 1, 1))], &[], claims);
    assert_eq!(chosen(&history, &Target { others: [node(7)].into(), ..target(2) }, At::Newest), Ok(10));
}

#[test]
fn a_point_from_before_a_restore_is_told_from_the_one_that_a_move_has_taken() {
    let is_earlier = |claim: Claim| {
        let history = History::new(&[], &[held(1, 10, stamp(1, 1, 1))], &[], vec![claim]);
        history.is_undone(&history.points[0])
    };
    let first = claim(1, "production", stamp(1, 1, 1), None);
    assert!(is_earlier(first.restored(None)));
    assert!(!is_earlier(first.advanced()));
    assert!(!is_earlier(claim(2, "production", stamp(1, 2, 2), stamp(1, 1, 1))));
}

#[test]
fn the_newest_point_is_none_that_a_restore_has_undone() {
    let mut copies = vec![held(1, 10, stamp(1, 1, 1)), held(1, 20, stamp(1, 1, 2))];
    let restored = claim(1, "production", stamp(1, 1, 2), None).restored(copies[0].copy.head.position);
    let history = History::new(&[], &copies, &[], vec![restored.clone()]);
    assert_eq!(chosen(&history, &target(1), At::Newest), Ok(10));
    assert_eq!(chosen(&history, &target(1), At::UnixMs(25)), Ok(20));

    copies.push(held(1, 30, Some((restored.dataset, restored.advanced().position))));
    let history = History::new(&[], &copies, &[], vec![restored]);
    assert_eq!(chosen(&history, &target(1), At::Newest), Ok(30));
}

#[test]
fn a_replacement_takes_no_copy_that_a_restore_has_undone() {
    let copies = [held(1, 10, stamp(1, 1, 1)), held(1, 20, stamp(1, 1, 2)), held(1, 30, stamp(1, 1, 3))];
    let before = claim(1, "production", stamp(1, 1, 3), None);
    let inherited = |claim: Claim| {
        let Inheritance { current, earlier } = inheritance(&[node(1)], &copies, &[claim]).remove(0);
        (current.point.copy.head.unix_ms, current.is_undone, earlier.map(|found| found.copy.head.unix_ms))
    };
    assert_eq!(inherited(before.restored(copies[1].copy.head.position)), (20, false, Some(10)));
    // An import has replaced them all.
    assert_eq!(inherited(before.restored(None)), (30, true, None));
    assert_eq!(inherited(Claim { owner: node(2), ..before.restored(None) }), (30, false, Some(20)));
}

#[test]
fn the_empty_snapshot_after_a_purge_is_no_point_to_go_back_to() {
    let purged = Claim { is_purged: true, ..claim(1, "production", stamp(1, 1, 2), None) };
    let history = History::new(&[snapshot(1, 20, None)], &[held(1, 10, stamp(1, 1, 1))], &[], vec![purged]);
    assert_eq!(chosen(&history, &target(1), At::UnixMs(25)), Ok(10));
    assert_eq!(chosen(&history, &target(1), At::Newest), Ok(10));
}

#[test]
fn a_time_that_a_clock_has_shown_twice_is_not_guessed() {
    let copies = [held(1, 10, stamp(1, 1, 1)), held(1, 30, stamp(1, 1, 2)), held(1, 5, stamp(1, 1, 3))];
    let history = History::new(&[], &copies, &[], Vec::new());
    let choice = |unix_ms, now_unix_ms| {
        let point = history.choose(&target(1), At::UnixMs(unix_ms)).unwrap();
        (point.made.unix_ms, history.find_rival(point, unix_ms, now_unix_ms).map(|rival| rival.made.unix_ms))
    };
    assert_eq!(choice(20, 100), (5, Some(30)));
    assert_eq!(choice(10, 100), (10, None));
    assert_eq!(choice(5, 100), (5, None));
    assert_eq!(choice(20, 25), (5, None));
}

#[test]
fn a_log_is_not_taken_from_a_point_that_was_dated_ahead() {
    let copies = [held(1, 10, stamp(1, 1, 1)), held(1, 9_000, stamp(1, 1, 2)), held(1, 30, stamp(1, 1, 3))];
    let history = History::new(&[], &copies, &[], Vec::new());
    assert_eq!(history.find_log(&history.points[0], node(1), 25), Some(LogSource::Point(&history.points[2])));
}

#[test]
fn a_restore_is_saved_only_by_a_snapshot_and_a_copy_of_its_own_generation() {
    let before = claim(1, "production", stamp(1, 1, 1), None);
    let after = before.restored(Some(before.position));
    let new_stamp = Some((after.dataset, after.advanced().position));
    let snapshots = [snapshot(1, 10, stamp(1, 1, 1)).1, snapshot(1, 20, new_stamp).1];
    let left = |holding: &Holding, made: usize, copied| {
        OwnData { holding, snapshots: &snapshots[..made] }.unsaved(copied)
    };

    let consent =
        Consent { dataset: before.dataset, began_from: None, restored_from: None, replaces: before.position };
    let waiting = Holding { claim: Some(before), consent: Some(consent) };
    assert_eq!(left(&waiting, 1, Copied::UpTo(stamp(1, 1, 1))), Some(Unsaved::Start));
    let started = Holding { claim: Some(after), consent: None };
    assert_eq!(left(&started, 1, Copied::NotWanted), Some(Unsaved::Snapshot));
    assert_eq!(left(&started, 2, Copied::UpTo(stamp(1, 1, 1))), Some(Unsaved::Copy));
    assert_eq!(left(&started, 2, Copied::UpTo(new_stamp)), None);
    assert_eq!(left(&started, 2, Copied::NotWanted), None);
}

/// What happens to a dataset. The numbers choose among the points that were made so far.
#[derive(Clone, Debug)]
enum Event {
    /// The service writes, and gets a snapshot, whose date may be wrong and whose copy may be lost.
    Snapshot {
        unix_ms: u64,
        is_kept: bool,
    },
    Restore(usize),
    Takeover(usize),
    Import,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        5 => (1..1_000_u64, any::<bool>()).prop_map(|(unix_ms, is_kept)| Event::Snapshot { unix_ms, is_kept }),
        2 => (0..100_usize).prop_map(Event::Restore),
        1 => (0..100_usize).prop_map(Event::Takeover),
        1 => Just(Event::Import),
    ]
}

/// A dataset whose content is known: each write is a number.
struct Model {
    claim: Claim,
    writes: BTreeSet<u64>,
    points: Vec<(Position, BTreeSet<u64>)>,
    copies: Vec<FoundCopy>,
}

impl Model {
    fn after(events: &[Event]) -> Self {
        let claim = claim(1, "production", stamp(1, 1, 1), None);
        let mut model = Self { claim, writes: BTreeSet::new(), points: Vec::new(), copies: Vec::new() };
        for event in events {
            match *event {
                Event::Snapshot { unix_ms, is_kept } => model.write_and_save(unix_ms, is_kept),
                Event::Restore(number) => model.go_back(number),
                Event::Takeover(number) => {
                    model.go_back(number);
                    model.claim.position.tenure = model.claim.position.generation;
                    model.claim.began_from = model.claim.restored_from;
                }
                Event::Import => model.replace(None, BTreeSet::new()),
            }
        }
        model
    }

    fn write_and_save(&mut self, unix_ms: u64, is_kept: bool) {
        self.claim = self.claim.advanced();
        let position = self.claim.position;
        self.writes.insert(position.counter);
        self.points.push((position, self.writes.clone()));
        if is_kept {
            self.copies.push(held(1, unix_ms, Some((self.claim.dataset, position))));
        }
    }

    fn go_back(&mut self, number: usize) {
        let point = self.points.get(number % self.points.len().max(1)).cloned();
        let (from, writes) = point.unzip();
        self.replace(from, writes.unwrap_or_default());
    }

    fn replace(&mut self, from: Option<Position>, writes: BTreeSet<u64>) {
        self.claim = self.claim.restored(from);
        self.writes = writes;
    }

    fn writes_in(&self, found: &FoundCopy) -> &BTreeSet<u64> {
        &self.points.iter().find(|(position, _)| Some(*position) == found.copy.head.position).unwrap().1
    }
}

proptest! {
    #[test]
    fn the_current_copy_has_no_undone_write_and_is_the_same_for_every_command(
        events in prop::collection::vec(event(), 1..14),
    ) {
        let model = Model::after(&events);
        let claims = [model.claim.clone()];
        let Some(Current { point, is_undone }) = current_copy(&model.copies, &claims) else {
            prop_assert!(model.copies.is_empty());
            return Ok(());
        };
        prop_assert!(is_undone || model.writes_in(point).is_subset(&model.writes));

        let position_of = |found: &FoundCopy| found.copy.head.position.unwrap();
        let kept = || model.copies.iter().map(position_of);
        let present = kept().filter(|position| position.generation == model.claim.position.generation).max();
        let began_with = kept().find(|position| Some(*position) == model.claim.restored_from);
        if let Some(best) = present.or(began_with) {
            prop_assert_eq!((position_of(point), is_undone), (best, false));
        }

        let history = History::new(&[], &model.copies, &[], claims.to_vec());
        let for_restore = history.choose(&target(1), At::Newest).unwrap();
        prop_assert_eq!(for_restore.position(), Some(position_of(point)));
        prop_assert_eq!(history.is_undone(for_restore), is_undone);
        let for_replacement = inheritance(&[node(1)], &gather(model.copies.clone()), &claims).remove(0).current;
        prop_assert_eq!(for_replacement, Current { point: point.clone(), is_undone });
        let for_backup = current_copies(model.copies.clone(), &claims);
        prop_assert_eq!(for_backup, vec![point.clone()]);
    }
}
