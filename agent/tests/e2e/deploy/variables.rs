//! `swell env`: variables reach an application exactly, before it starts, and go back if they are bad.

use std::fs::File;

use data_encoding::BASE64;
use groundswell_api::calls::{CallErrorKind, Caller, request};
use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::encryption::envelope::Envelope;

use super::project::{SERVER, begin};
use crate::support::{Fleet, block_on, until};

const AWKWARD: &str = "it's \"so\" $HOME ${secret:x} ${SWELL_VERSION} \\n\nsecond line\n";

#[track_caller]
fn until_served(fleet: &Fleet, text: &str) {
    for machine in fleet.all() {
        until(text, || fleet.get(machine, "/").is_ok_and(|body| body == text));
    }
}

#[test]
fn they_come_before_the_first_deployment_and_outlast_a_restart() {
    let mut fleet = begin(1);
    fleet.write_all(&[(".env", "export GREETING='hello '\nAPI_TOKEN=first-token\n"), ("input", AWKWARD)]);
    fleet.says("env set web SWELL_SLOT=x", 3, &["reserved"]);
    fleet.says("env set web A=1 --ring nowhere", 4, &["no environment nowhere"]);
    let mut set = fleet.command("env set web,db SECRET --env-file .env");
    let output = set.stdin(File::open(fleet.path("input")).unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let listed = fleet.says("env list db", 0, &["hello", "API_TOKEN", "(secret)"]);
    assert!(!listed.contains("first-token") && !listed.contains("second line"), "{listed}");

    // The build writes the text that is served, and must not see the token.
    let definition = format!(
        "{SERVER}build.command = 'printf %s \"$GREETING$API_TOKEN\" > text'\n\
         hooks.migrate = ['sh', '-c', 'test \"$API_TOKEN\" = first-token']"
    );
    fleet.write("web/component.toml", definition);
    fleet.exits("deploy web --yes --plan quick.toml --release-version 1", 0);
    until_served(&fleet, &format!("hello {AWKWARD}"));

    // The other secret is sealed anew from what the fleet has.
    fleet.says("env unset web API_TOKN", 4, &["API_TOKN is not set"]);
    fleet.exits("env unset web API_TOKEN --plan quick.toml", 0);
    fleet.crash_and_restart(0);
    until_served(&fleet, &format!("hello {AWKWARD}"));
}

#[test]
fn a_bad_first_one_goes_back_and_a_good_one_outlasts_changes_of_the_code() {
    let fleet = begin(1);
    fleet.write("web/component.toml", format!("{SERVER}environment.SECRET = ' none'"));
    fleet.write("web/text", "one");
    fleet.exits("deploy web --yes --plan quick.toml --release-version 1", 0);

    let clients = fleet.clients();
    fleet.exits("env set web PYTHONIOENCODING=nonsense", 1);
    fleet.says("env list web", 0, &["has no variables"]);
    until_served(&fleet, "one none");
    let output = fleet
        .command("env set web --plain --plan quick.toml")
        .arg(format!("SECRET={AWKWARD}"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    until_served(&fleet, &format!("one{AWKWARD}"));
    assert_eq!(clients.take_failures(), Vec::<String>::new());

    fleet.write("web/text", "two");
    fleet.exits("deploy web --yes --plan quick.toml --release-version 2", 0);
    until_served(&fleet, &format!("two{AWKWARD}"));
    fleet.exits("rollback web --yes", 0);
    fleet.exits("rollout wait web", 0);
    until_served(&fleet, &format!("one{AWKWARD}"));
    fleet.exits("rollback web.variables --yes", 0);
    until_served(&fleet, "one none");
}

#[test]
fn a_first_one_with_which_a_path_is_refused_goes_back_unless_that_is_meant() {
    let fleet = begin(1);
    fleet.write("web/text", "one");
    fleet.exits("deploy web --yes --plan quick.toml --release-version 1", 0);
    let clients = fleet.clients();
    until("requests to compare with", || clients.served() > 200);

    fleet.says("env set web REFUSES=1", 1, &["used to succeed"]);
    until("the path to be back", || fleet.get(0, "/work").is_ok());
    fleet.exits("env set web REFUSES=1 --allow-refusals --plan quick.toml", 0);
}

fn has_open_secrets(fleet: &Fleet, machine: usize) -> bool {
    fleet
        .machine(machine)
        .data("memory/web.variables")
        .read_dir()
        .is_ok_and(|mut entries| entries.next().is_some())
}

#[test]
fn secrets_follow_their_application_without_the_key_that_reads_them() {
    let fleet = begin(2);
    let of_class = |machine: usize, class: &str| Enrolment {
        class: class.to_owned(),
        ..enrolment(fleet.machine(machine).node())
    };
    fleet.enrol(&[of_class(0, "a"), of_class(1, "b")]);
    let open = || [0, 1].map(|machine| has_open_secrets(&fleet, machine));
    let key = fleet.directory().secrets_key_path();
    // A fleet from 0.5.0 gets that key with its first secret.
    std::fs::remove_file(&key).unwrap();
    fleet.exits("env set web SECRET=sesame --dry-run", 0);
    assert!(!key.exists());
    fleet.exits("env set web SECRET=sesame", 0);
    assert_eq!(open(), [false, false]);

    std::fs::rename(&key, fleet.path("safe.key")).unwrap();
    fleet.exits("env set web,db API_TOKEN=second", 0);
    fleet.write("web/text", "");
    let deploy = "deploy web --yes --plan quick.toml --release-version 1";
    fleet.exits(&format!("{deploy} --class a"), 0);
    assert_eq!(fleet.get(0, "/").unwrap(), "sesame");
    assert_eq!(open(), [true, false]);

    let sealed = fleet.machine(0).data("components/web.variables/active/secrets/SECRET.secret");
    let sealed = std::fs::read(sealed).unwrap();
    let envelope = Envelope::parse(&sealed).unwrap();
    let holder = fleet.machine(0).node();
    assert!(envelope.recipients().eq([holder]));
    let sealed = envelope.sealed_for(&holder).map(|key| BASE64.encode(key));
    let ask = request::Key { header: envelope.binding.text, sealed };
    assert_eq!(block_on(fleet.client(1).ask(holder, &ask)).unwrap_err().kind(), CallErrorKind::Refused);

    fleet.exits(&format!("{deploy} --class b"), 0);
    until_served(&fleet, "sesame");
    fleet.exits("component remove web --class a --yes --plan quick.toml", 0);
    until("the secrets to leave", || open() == [false, true]);
    assert_eq!(fleet.get(1, "/").unwrap(), "sesame");
    assert!(!key.exists());
}

#[test]
fn they_go_back_twice_through_an_agent_of_another_environment() {
    let fleet = begin(2);
    fleet.enrol(&[Enrolment { ring: "staging".to_owned(), ..enrolment(fleet.machine(1).node()) }]);
    fleet.exits("env set web --ring staging COLOUR=green API_TOKEN=first", 0);
    for change in ["COLOUR=blue API_TOKEN=second", "COLOUR=pink"] {
        fleet.exits(&format!("env set web --ring staging {change}"), 0);
        fleet.exits("rollback web.variables --ring staging --yes", 0);
        fleet.exits("rollout wait web.variables", 0);
        fleet.says("env list web", 0, &["green"]);
    }
}

#[test]
#[ignore = "long"]
fn three_machines_change_one_without_a_failed_request() {
    let fleet = begin(3);
    fleet.write("web/text", "");
    fleet.exits("deploy web --yes --plan quick.toml --release-version 1", 0);
    let clients = fleet.clients();
    for value in ["first", "second"] {
        println!("{}", fleet.exits(&format!("env set web SECRET={value}"), 0));
        until_served(&fleet, value);
    }
    assert_eq!(clients.take_failures(), Vec::<String>::new());
}

#[test]
fn no_value_is_shown_in_a_note_even_if_an_older_command_has_signed_it() {
    let fleet = begin(1);
    let mut shown = fleet.exits("env set web COLOUR=hunter --plan quick.toml", 0);
    assert!(!fleet.ok("history export --json").contains("hunter"));

    fleet.write("old/file", "1");
    let mut build = fleet.command("release build --component old.variables --release-version 1 --force");
    let built = build
        .args(["--tree", "old", "--plan", "quick.toml", "--out", "r", "--note", "DB = \"hunter\""])
        .output()
        .unwrap();
    assert!(built.status.success(), "{built:?}");
    fleet.ok("release sign r");
    fleet.ok("release publish r --force");
    fleet.until_prints("history", "DB = (plain)");
    fleet.ok("history verify");

    for line in [
        "status --json",
        "rollout list --json",
        "rollout show old.variables",
        "history",
        "history export --csv",
    ] {
        shown += &fleet.ok(line);
    }
    shown += &String::from_utf8_lossy(&std::fs::read(fleet.machine(0).data("history.jsonl")).unwrap());
    assert!(!shown.contains("hunter"), "{shown}");
}

#[test]
fn a_machine_without_a_replica_does_not_vouch_for_them() {
    let fleet = begin(2);
    fleet.write("web/component.toml", format!("{SERVER}replicas = 1"));
    fleet.write("web/text", "");
    fleet.ok("env set web COLOUR=green");
    fleet.ok("deploy web --yes --plan quick.toml --release-version 1");
    fleet.ok("env set web COLOUR=blue --plan quick.toml");
    fleet.until_rollout("3", |rollout| {
        rollout.votes.iter().filter(|vote| vote.numbers == HealthNumbers::UNSTARTED).count() == 1
    });
}

#[test]
fn a_secret_that_was_unset_returns_only_on_request() {
    let fleet = begin(1);
    fleet.ok("env set web TOKEN=leaked-value --plan quick.toml");
    fleet.ok("env unset web TOKEN --plan quick.toml");
    fleet.says("rollback web.variables --yes", 6, &["removed since: TOKEN"]);
    fleet.ok("rollback web.variables --yes --old-secrets");
}

#[test]
fn a_change_that_fails_shows_what_the_program_has_printed() {
    const FRAGILE: &str = "import os, sys, threading
def collapse():
    print('the pool has run dry', flush=True)
    os._exit(1)
if os.environ.get('POOL') == 'many':
    sys.exit('POOL must be a number')
if os.environ.get('POOL') == '0':
    threading.Timer(6, collapse).start()
";
    let fleet = begin(1);
    fleet.write("web/text", "");
    fleet.write("web/server.py", format!("{FRAGILE}{}", include_str!("server.py")));
    fleet.exits("env set web POOL=4", 0);
    fleet.exits("deploy web --yes --plan quick.toml --release-version 1", 0);

    fleet.says("env set web POOL=many --plan quick.toml", 1, &["| POOL must be a number"]);
    let in_trial = fleet.says("env set web POOL=0", 1, &["| the pool has run dry"]);
    assert!(!in_trial.contains("must be a number"), "{in_trial}");
}
