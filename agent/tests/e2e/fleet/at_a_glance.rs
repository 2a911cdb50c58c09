//! `swell status` while a database is down.

use crate::support::{Fleet, SLEEPS};

#[test]
fn one_screen_has_the_cause_first_and_its_last_lines_for_those_who_may_read_them() {
    let mut fleet = Fleet::founded();
    for name in ["a", "b"] {
        fleet.prepare(name, "");
        fleet.machine(name).append("[[component]]\nname = 'db'\nrunner = 'agent'");
        fleet.start(name);
    }
    fleet.admit(&["a", "b"]);
    let database = r#"while [ ! -e "$CACHE_DIRECTORY/gone" ]; do sleep 0.2; done; exec no-such-database"#;
    fleet.release("db", "1", database, "");
    let application = r#"
environment.DATABASE_URL = "redis://db.swell.internal:6379"
ready = { exec = ["sh", "-c", "! test -e \"$CACHE_DIRECTORY/ill\""], period = "500ms", failures = 1, timeout = "30 s" }
"#;
    fleet.release("web", "1", SLEEPS, application);

    // The application's trouble is the older one, so only its use of the database puts it second.
    fleet.write("b/data/cache/web/ill", "");
    fleet.until_prints("status @a", "try   swell component restart web");
    fleet.write("b/data/cache/db/gone", "");
    let status = fleet.until_output("status @a", |status| {
        ["no-such-database", "first fix db", "keeps starting it"].iter().all(|words| status.contains(words))
    });
    assert!(status.lines().count() < 24 && !status.contains("component restart"), "{status}");
    assert_eq!(status.lines().find(|line| line.starts_with('!')), Some("! db is unhealthy on b"));

    let not_a_reader = "--key fleet/keys/release.key";
    assert!(!fleet.ok(&format!("status {not_a_reader} @a")).contains("no-such-database"));
    assert!(!fleet.ok("status --json @a").contains("no-such-database"));
    fleet.until_prints(&format!("status db {not_a_reader} @b"), "no-such-database");

    for command in ["status", "status db", "status b", "rollout show web", "rollout explain web"] {
        let text = fleet.ok(command).to_lowercase();
        assert!(
            ["anchor", "epoch", "census", "juror", "‰"].iter().all(|word| !text.contains(word)),
            "{text}"
        );
    }
    assert!(fleet.ok("rollout show web --all").contains("JUROR"));
}
