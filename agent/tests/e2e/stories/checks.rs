//! A ring's check runs like a hook, beside everything else.

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;

use super::begin;
use crate::support::{Fleet, SLEEPS, free_address, read, signal, until, until_gone};

/// The first machine is in the ring `staging`, and runs this script of the shell as its check.
fn with_check(script: &str, limit: &str) -> Fleet {
    let mut fleet = begin(2, "");
    fleet.enrol(&[Enrolment { ring: "staging".to_owned(), ..enrolment(fleet.machine(0).node()) }]);
    let check = format!("check = ['sh', '-c', '{script}'], check_timeout = '{limit}'");
    fleet.plan = format!("trial_s = 1\nrings = ['staging', 'production']\nring.staging = {{ {check} }}");
    fleet
}

impl Fleet {
    fn until_check_runs(&self) -> u32 {
        until("the check's child", || read(self.data("cache/web/child")).trim().parse().ok())
    }
}

const HANGS: &str =
    r#"trap "" TERM; setsid sleep 600 & echo $! > $CACHE_DIRECTORY/child; echo loading; wait"#;

#[test]
fn a_check_has_the_folder_variables_and_port_of_its_version() {
    let fleet = with_check("test -x server && echo checked $SWELL_VERSION $COLOUR $SWELL_PORT", "60s");
    let address = free_address();
    // Nobody opens it, so the two machines can share it.
    let port = format!("ports.http = {{ address = '{address}', opened_by = 'program' }}");
    fleet.release("web", "1", SLEEPS, &format!("{port}\nenvironment.COLOUR = 'green'"));
    fleet.until_history("the environment's check of 1 passed");
    let line = format!("checked 1 green {}", address.port());
    fleet.until_prints("logs web", &line);
}

#[test]
fn a_check_is_killed_at_its_limit_and_the_fleet_learns_why() {
    let fleet = with_check(HANGS, "2s");
    fleet.publish("web", "1", SLEEPS, "");
    until_gone(fleet.until_check_runs());

    let note = "it did not finish within 2s";
    until(note, || fleet.machine(1).log().contains(note));
    assert!(!fleet.machine(1).log().contains("its last output: loading"), "output stays on its machine");
}

#[test]
fn probes_and_a_revert_do_not_wait_for_a_check_and_end_it() {
    let mut fleet = with_check(HANGS, "10 min");
    let checked = std::mem::replace(&mut fleet.plan, "trial_s = 1".to_owned());
    fleet.release("web", "1", SLEEPS, "");
    fleet.plan = checked;
    fleet.publish("web", "2", SLEEPS, "");
    let child = fleet.until_check_runs();
    signal(fleet.until_web_runs("2"), rustix::process::Signal::KILL);
    fleet.until_web_runs("1");
    until_gone(child);
}
