//! Homes are chosen from answers that the tests make up.

use std::assert_matches;

use groundswell_release::sample::{large_status, node};
use proptest::prelude::*;

use super::choice::{Refusal, Resident, Survey, Wish};
use super::project::ProjectHomes;
use super::*;
use crate::release::Release;
use crate::testing::name;

#[derive(Default)]
struct Answers {
    data: Option<NodeId>,
    fails: bool,
}

impl Survey for Answers {
    type Error = ();

    fn in_force(&self) -> Vec<Release> {
        Vec::new()
    }

    fn is_heard(&self) -> bool {
        true
    }

    fn locate(&self) -> Result<BTreeSet<NodeId>, ()> {
        if self.fails { Err(()) } else { Ok(BTreeSet::from_iter(self.data)) }
    }

    fn has_owner(&self) -> Result<bool, ()> {
        Ok(self.data.is_some())
    }

    fn only_one_with_files(&self) -> Option<NodeId> {
        self.data
    }
}

proptest! {
    #[test]
    fn state_follows_its_data_and_never_multiplies_silently(
        machines in 1..4_u8, has_data: bool, fails: bool, adopts_files: bool,
    ) {
        let last = node(machines - 1);
        let db = Resident {
            status: &large_status(machines, Vec::new()),
            component: &name("db"),
            audience: &Select::default(),
            survey: Answers { data: has_data.then_some(last), fails },
        };
        let definition = &Definition::parse("run = ['db']\nstate.folders = ['/srv']").unwrap();
        let chosen = db.choose(Wish { definition, given: None, of_shared_state: Home::AsBefore, adopts_files });
        if fails {
            prop_assert_eq!(chosen, Err(Refusal::Survey(())));
        } else if has_data || machines == 1 {
            prop_assert_eq!(chosen, Ok(Home::Machine(last).into()));
        } else {
            prop_assert_eq!(chosen, Err(Refusal::Diverges));
        }
    }
}

#[test]
fn a_new_service_joins_the_data_of_its_own_audience() {
    let status = &large_status(3, Vec::new());
    let (all, other) = (Select::default(), environment("production"));
    let [db, web, edge] = ["db", "web", "edge"].map(name);
    let services = [(&db, &all, Some(node(2))), (&web, &all, None), (&edge, &other, None)].map(
        |(component, audience, data)| {
            let survey = Answers { data, ..Answers::default() };
            (Resident { status, component, audience, survey }, data.is_some())
        },
    );
    let project = ProjectHomes::find(&services);
    let homes = services.map(|(service, _)| project.home(&service, false, &[&all]));
    assert_eq!(homes, [Home::Machine(node(2)), Home::Machine(node(2)), Home::AsBefore]);
}

#[test]
fn a_new_project_with_failover_begins_on_one_machine() {
    let status = &large_status(3, Vec::new());
    let audience = &Select::default();
    let names = ["db", "web"].map(name);
    let services = names
        .each_ref()
        .map(|component| (Resident { status, component, audience, survey: Answers::default() }, false));
    let mut project = ProjectHomes::find(&services);
    project.settle_around(&services[0].0, &services);
    let [db, web] = services.map(|(service, _)| project.home(&service, false, &[audience]));
    assert_matches!(db, Home::Machine(_));
    assert_eq!(db, web);
}
