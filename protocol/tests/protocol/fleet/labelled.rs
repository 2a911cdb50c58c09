//! A test fleet with zones, rings, wall clocks and several components.

use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::plan::Plan;

use super::fixtures::enrolment;
use super::*;

pub(crate) const MINUTE: Span = Span::seconds(60);
/// 2027-01-04 00:00 UTC, which is time 0 on right clocks.
pub(crate) const MONDAY: u64 = 1_799_020_800;

pub(crate) fn named(name: &str) -> ComponentName {
    ComponentName::new(name).unwrap()
}

impl Fleet {
    /// Running nodes that have `FIRST` of `web` and `base`. `label` gives each its zone and ring.
    pub(crate) fn labelled(count: usize, label: impl Fn(usize) -> (&'static str, &'static str)) -> Self {
        let mut fixtures = Fixtures::new(count);
        let enrol = |node: usize| {
            let (zone, ring) = label(node);
            Enrolment { zone: zone.into(), ring: ring.into(), ..enrolment(fixtures.nodes[node].public()) }
        };
        let census = Census::new(1, 1, Digest([0; 32]), &(0..count).map(enrol).collect::<Vec<_>>());
        fixtures.census = Fact::sign(fixtures.fleet, Statement::Census(Arc::new(census)), &[&fixtures.enrol]);
        let mut fleet = Self::of(fixtures);
        fleet.wall_clocks = (0..count).map(|node| (node, MONDAY)).collect();
        fleet.install_first();
        let installed = Box::new(fleet.installed(0));
        let record = Record::Installed { component: named("base"), installed };
        for machine in &mut fleet.machines {
            machine.components.insert(named("base"));
            machine.components.insert(ComponentName::os());
            machine.disk.durable.insert(record.key(fleet.fixtures.fleet), record.clone());
            machine.slot.insert(named("base"), first_slot().tree);
        }
        fleet.start_all();
        assert!(fleet.run_until(MINUTE, Self::all_can_sign));
        fleet
    }

    pub(crate) fn manifest_of(&self, component: &str, sequence: u64, plan: Plan) -> Manifest {
        let manifest = self.fixtures.manifest(sequence, &format!("{component}-{sequence}"));
        Manifest { component: named(component), plan, ..manifest }
    }

    pub(crate) fn publish_manifest(&mut self, manifest: Manifest) -> RolloutId {
        let (rollout, fact) = self.sign(manifest);
        let at = self.running().last().unwrap();
        assert_eq!(self.submit(at, fact), InputVerdict::Accepted);
        rollout
    }

    /// The first release of `web`.
    pub(crate) fn publish_plan(&mut self, plan: Plan) -> RolloutId {
        self.publish_manifest(self.manifest_of("web", 1, plan))
    }

    /// When, and on which node, the release entered a stage.
    pub(crate) fn entered(&self, rollout: RolloutId, stage: Stage) -> Vec<(Time, usize)> {
        let is_it = |event: &Event| matches!(event, Event::Stage { rollout: id, to, .. } if (*id, *to) == (rollout, stage));
        self.events.iter().filter(|(_, _, event)| is_it(event)).map(|(at, node, _)| (*at, *node)).collect()
    }

    /// The nodes that have switched to the release.
    pub(crate) fn tried(&self, rollout: RolloutId) -> BTreeSet<usize> {
        self.entered(rollout, Stage::Trial).into_iter().map(|(_, node)| node).collect()
    }

    /// The most nodes that `counts` and that were between a switch and the end of its trial at once, over all rollouts.
    pub(crate) fn most_on_trial(&self, counts: impl Fn(usize) -> bool) -> usize {
        let mut trials = BTreeSet::new();
        let mut most = 0;
        for (_, node, event) in self.events.iter().filter(|(_, node, _)| counts(*node)) {
            let Event::Stage { rollout, to, .. } = event else { continue };
            match to {
                Stage::Activating | Stage::Trial | Stage::Reverting => trials.insert((*node, *rollout)),
                _ => trials.remove(&(*node, *rollout)),
            };
            most = most.max(trials.iter().map(|(node, _)| node).collect::<BTreeSet<_>>().len());
        }
        most
    }

    /// As the last running node sees it.
    pub(crate) fn seen(&self, rollout: RolloutId) -> RolloutStatus {
        self.rollout(self.running().last().unwrap(), rollout).expect("it has the rollout")
    }

    #[track_caller]
    pub(crate) fn await_hold(&mut self, rollout: RolloutId, hold: Hold) {
        let last = self.running().last().unwrap();
        let is_held = |fleet: &Self| {
            fleet.events.iter().rev().find_map(|(_, node, event)| match event {
                Event::Holding { rollout: id, hold } if (*node, *id) == (last, rollout) => Some(*hold),
                _ => None,
            }) == Some(hold)
        };
        assert!(self.run_until(MINUTE.times(3), is_held), "{hold:?}: {:?}", self.seen(rollout).hold);
    }

    #[track_caller]
    pub(crate) fn await_all(&mut self, rollout: RolloutId, stage: Stage) {
        let reached = self.run_until(MINUTE.times(10), |fleet| fleet.all_at(rollout, stage));
        assert!(reached, "{:?} {:?}", self.seen(rollout).hold, self.seen(rollout).tally);
    }

    #[track_caller]
    pub(crate) fn await_stop(&mut self, rollout: RolloutId) -> String {
        let is_it = |event: &Event| matches!(event, Event::Stopped { rollout: id, .. } if *id == rollout);
        assert!(self.run_until(MINUTE.times(5), |fleet| fleet.first_event(is_it).is_some()));
        self.advance(Span::seconds(1));
        assert_eq!(self.seen(rollout).ending, Some(Ending::Stopped));
        self.seen(rollout).stopped_why.unwrap()
    }
}
