//! Instances follow the load, and a recommendation says why they do not.

use groundswell_api::components::ComponentState;

use super::{begin, http_service};
use crate::service::fixture::Load;
use crate::support::{Fleet, SLEEPS, block_on, free_address, write};

const BY_QUEUE: &str = "instances = { min = 1, max = 3 }
[scaling]
queue = { command = ['cat', '${CACHE_DIRECTORY}/queue'], target = 10 }
up_after = '0s'
down_after = '1s'";

impl Fleet {
    fn set_queue(&self, length: i32) {
        write(self.data("cache/web/queue"), length.to_string());
    }

    fn until_instances(&self, count: usize) {
        self.until_web("instances", |view| {
            view.instances.len() == count && view.state == ComponentState::Running
        });
    }

    /// Returns the number of instances.
    fn until_recommended(&self, words: &str) -> usize {
        let view = self.until_web(words, |view| view.recommendation.iter().any(|text| text.contains(words)));
        view.instances.len()
    }
}

#[test]
fn instances_follow_a_queue_without_losing_a_request() {
    let mut fleet = begin(1, "");
    let (address, server, definition) = http_service();
    fleet.release("web", "1", &server, &format!("{definition}{BY_QUEUE}"));
    let load = Load::start(address, 1);
    fleet.set_queue(45);
    fleet.until_history("scaled from 1 to 3: its queue holds 45, and the target is 10 for each instance");
    fleet.until_recommended("5 instances instead of 3 would fit");
    fleet.until_recommended("`instances` allows at most 3");

    std::fs::remove_file(fleet.data("cache/web/queue")).expect("removed");
    fleet.crash_and_restart(0);
    let view = fleet.until_web("a reason", |view| !view.measuring.is_empty());
    assert_eq!((view.instances.len(), view.recommendation), (3, None));
    fleet.set_queue(-1);
    fleet.until_web("no length", |view| view.measuring.iter().any(|text| text.contains("below 0")));
    fleet.set_queue(0);
    fleet.until_history("scaled from 3 to 2");
    fleet.until_instances(1);
    assert_eq!(block_on(load.end()).1, Vec::<String>::new());
}

#[test]
fn an_operator_the_machine_and_a_trial_each_hold_it_back() {
    let mut fleet = begin(1, "scaling.act = false");
    fleet.release("web", "1", SLEEPS, BY_QUEUE);
    fleet.set_queue(20);
    assert_eq!(fleet.until_recommended("act = false"), 1);

    assert!(fleet.ok("component scale web 3").contains("until `swell component scale web auto`"));
    fleet.machine(0).edit("scaling.act = false", "");
    fleet.ok("reload");
    assert_eq!(fleet.until_recommended("an operator has set the number"), 3);
    fleet.ok("component scale web AUTO");
    fleet.until_instances(2);

    fleet.plan = "trial_s = 6".to_owned();
    fleet.publish("web", "2", SLEEPS, BY_QUEUE);
    fleet.until_history("switched from version 1 to 2");
    fleet.set_queue(30);
    assert_eq!(fleet.until_recommended("on trial"), 2);
    fleet.until_instances(3);
}

#[test]
fn a_program_that_opens_its_port_gets_only_a_recommendation() {
    let fleet = begin(1, "scaling = { cpu = 0.01, up_after = '1s', warm_up = '2s' }");
    let ports = format!("ports.a = {{ address = '{}', opened_by = 'program' }}", free_address());
    fleet.release("web", "1", "while :; do :; done", &ports);
    assert_eq!(
        fleet
            .until_recommended("cores, and the target is 0.01 for each instance; but several instances need"),
        1
    );
}
