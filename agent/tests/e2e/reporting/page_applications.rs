//! An application's page in a real browser: its environments, its state, its failures, and its live updates.

use groundswell_protocol::node::record::Ending;
use rustix::process::Signal;

use super::browser::SCREEN_HEIGHT;
use super::visit::Visit;
use crate::support::{Fleet, SLEEPS, until};

const SHOP: &str = r#"
name = "shop"
run = ["sh", "main.sh"]
processes.worker.run = ["sh", "-c", "echo working; exec sleep 600"]
"#;
const MAIN: &str = r#"
[ "$GREETING" != rude ] || { echo "cannot greet like that"; exit 1; }
seq -f "line %g" 80
while sleep 0.3; do echo "tick $((count += 1))"; done
"#;
const DATABASE: &str = r#"
name = "db"
run = ["sh", "-c", "date > $STATE_DIRECTORY/rows; exec sleep 600"]
replicas = 1
state.every = "1m"
"#;

/// `a` and `b` are in production, and `c` in staging.
fn two_environments() -> Fleet {
    let mut fleet = Fleet::founded();
    for (name, ring) in [("a", "production"), ("b", "production"), ("c", "staging")] {
        fleet.prepare(name, &format!("--labels ring={ring}"));
        // With this table, a machine takes any component.
        fleet.machine(name).prepend("allow.root = true");
        fleet.start(name);
    }
    fleet.admit(&["a", "b", "c"]);
    fleet.write_plan();
    fleet
}

fn deploy(fleet: &Fleet, name: &str, version: &str, environment: &str) {
    fleet.write(&format!("{name}/version"), version);
    fleet.ok(&format!(
        "deploy {name} --release-version {version} --environment {environment} --plan plan.toml --yes @a"
    ));
}

fn assert_fits_two_screens(visit: &mut Visit) {
    let height = visit.value("document.documentElement.scrollHeight").as_u64().expect("a height");
    assert!(height <= 2 * u64::from(SCREEN_HEIGHT), "the page is {height} pixels long");
}

#[test]
#[ignore = "long, and needs Chromium"]
fn an_application_is_shown_in_one_environment_and_stays_still_under_the_mouse() {
    let fleet = two_environments();
    fleet.write_all(&[("shop/component.toml", SHOP), ("shop/main.sh", MAIN)]);
    deploy(&fleet, "shop", "1.0", "production");
    deploy(&fleet, "shop", "2.0", "staging");
    fleet.ok("env set shop GREETING=howdy --plain --environment production --plan plan.toml @a");
    let mut visit = Visit::start(&fleet, "@a");
    visit.until_text("#components", "staging");
    visit.inspect("applications");

    visit.go("component?name=shop");
    visit.until_text("h1", "shop in production");
    visit.until_text("#output", "tick");
    visit.inspect("application");
    assert_fits_two_screens(&mut visit);
    assert!(!visit.text("#machines").contains("2.0") && !visit.text("#releases").contains("2.0"));
    visit.click("#details a[href*=variables]");
    visit.until_text("h1", "shop.variables in production");
    assert_eq!(visit.value("document.documentElement.outerHTML.includes('howdy')"), false);

    visit.go("component?name=shop");
    visit.click(".tabs a[href$=staging]");
    assert!(visit.text("#machines").contains("2.0") && !visit.text("#machines").contains("1.0"));
    // The button is held down until the server has sent changes twice.
    let link = visit.point_on("#output a");
    visit.value("window.updates = 0; stream.addEventListener('message', () => updates++)");
    visit.mouse("mousePressed", &link, 1);
    visit.until("updates >= 2");
    visit.mouse("mouseReleased", &link, 1);
    visit.until_text("h1", "Logs of shop in staging");

    visit.go("logs?name=shop&ring=staging&follow=on");
    visit.until("document.querySelectorAll('.log bdi').length >= 80");
    visit.inspect("followed-logs");
    visit.value(
        "window.log = document.querySelector('.log'); log.scrollTop = -300; window.before = log.innerText",
    );
    visit.value("window.updates = 0; stream.addEventListener('message', () => updates++)");
    visit.until("updates >= 3");
    assert_eq!(visit.value("log.isConnected && log.scrollTop == -300 && log.innerText == before"), true);
    visit.value("log.scrollTop = 0");
    visit.until("log.isConnected && log.innerText != before");

    fleet.exits("env set shop GREETING=rude --plain --environment staging --plan plan.toml @a", 1);
    visit.go("history");
    visit.until_text("#rollouts", "stopped");
    assert!(visit.text("#rollouts tbody th").contains("staging"));
    visit.inspect("history-of-environments");
    visit.click("#rollouts tbody a");
    visit.until_text("#output", "cannot greet like that");

    visit.click("#logout");
    visit.until_text("h1", "Sign in");
    visit.go("component?name=shop");
    visit.until_text("h1", "Sign in");
    assert_eq!(visit.errors, [""; 0]);
}

#[test]
#[ignore = "long, and needs Chromium"]
fn any_member_tells_what_a_database_would_lose() {
    let mut fleet = two_environments();
    fleet.write("db/component.toml", DATABASE);
    deploy(&fleet, "db", "1", "staging");
    until("a snapshot", || fleet.run("snapshot create db @c").status.success());
    fleet.until_prints("status @a", "copies  db (staging): state of ");

    let mut visit = Visit::start(&fleet, "@b");
    visit.until_text("#state", "losing c now would lose the last ");
    visit.inspect("overview-with-state");
    visit.click("#state a");
    visit.until_text("#details", "losing c now would lose the last ");
    visit.until_text("#details", "no agent sends one");
    visit.inspect("database");
    assert_fits_two_screens(&mut visit);

    fleet.stop("c", Signal::TERM);
    visit.until_text("#details", "what losing c would lose is not known");
    assert!(!visit.text("#details").contains("no agent sends one"));
}

#[test]
#[ignore = "long, and needs Chromium"]
fn a_stopped_rollout_shows_the_programs_last_lines() {
    let fleet = Fleet::joined(&["a", "b"]);
    fleet.release("web", "1", SLEEPS, "");
    fleet.publish("web", "2", "echo 'no such table: orders'; exit 1", "");
    let id = fleet.until_rollout("2", |rollout| rollout.ending == Some(Ending::Stopped)).rollout;

    let mut visit = Visit::start(&fleet, "@a");
    visit.go(&format!("rollout?id={id}"));
    visit.until_text("#output", "no such table: orders");
    visit.inspect("failed-rollout");
    visit.click("#output a");
    visit.until_text("#lines", "no such table: orders");
}
