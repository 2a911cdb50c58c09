//! The URL of a database from `swell init`. A script stands in for PostgreSQL, which `tests/data` runs.

use crate::support::{Fleet, Workspace, component, read, until};

const QUICK: &str =
    "ladder = [{ permille = 1000 }]\nwhole_waves = true\ntrial_s = 1\nbake_s = 0\nbeacon_ms = 500\n";
const DATABASE: &str = "name = 'db'\nrun = ['sh', 'postgres.sh', 'serve']\nenvironment.PGDATABASE = 'shop'";
const OLD_SCRIPT: &str = "url=\"?sslmode=disable\"; exec sleep 600";
const NEW_SCRIPT: &str = r#"echo "$DATABASE_URL" >"$CACHE_DIRECTORY/url"
cat "$CREDENTIALS_DIRECTORY/variable.DATABASE_URL.pem" >"$CACHE_DIRECTORY/server.pem"
exec sleep 600"#;
const PROVIDED: &str = "sslmode=require&sslrootcert=";

fn begin() -> Fleet {
    let listed = ["db", "shop", "reports"].map(component).join("\n");
    let fleet = Fleet::running(1, &format!("allow = {{ root = true }}\n{listed}"));
    fleet.write("quick.toml", QUICK);
    fleet
}

/// Returns the command that gives `database` and `shop` a URL, whose password repeats `digit`.
fn set(database: &str, variable: &str, digit: &str, query: &str) -> String {
    let url = format!("postgresql://shop:{}@{database}.swell.internal:5433/shop?{query}", digit.repeat(48));
    format!("env set {database},shop {variable}={url} --plan quick.toml")
}

#[test]
fn an_unencrypted_database_is_listed_until_it_has_the_new_script_and_a_new_url() {
    let fleet = begin();
    let listing = "accepts unencrypted connections";
    let is_listed = || String::from_utf8_lossy(&fleet.run("doctor").stdout).contains(listing);
    fleet.write_all(&[("db/component.toml", DATABASE), ("db/postgres.sh", OLD_SCRIPT)]);
    fleet.ok(&set("db", "DATABASE_URL", "a", "sslmode=disable"));
    fleet.ok("deploy db --yes --plan quick.toml --release-version 1");
    assert!(is_listed());
    fleet.says(&set("db", "DATABASE_URL", "b", PROVIDED), 6, &["requires TLS"]);

    fleet.write("db/postgres.sh", NEW_SCRIPT);
    fleet.ok("deploy db --yes --plan quick.toml --release-version 2");
    assert!(is_listed());
    fleet.ok(&set("db", "DATABASE_URL", "b", PROVIDED));
    assert!(!is_listed());

    until("the server's key", || read(fleet.data("cache/db/server.pem")).contains("PRIVATE KEY"));
    let url = read(fleet.data("cache/db/url"));
    let (_, path) = url.trim().split_once("?sslmode=verify-full&sslrootcert=").expect("a completed URL");
    let root = read(path);
    assert!(root.contains("CERTIFICATE") && !root.contains("PRIVATE KEY"), "{root}");
}

#[test]
fn a_second_database_takes_the_url_of_the_first_only_with_consent() {
    let fleet = begin();
    fleet.ok(&set("db", "DATABASE_URL", "a", PROVIDED));
    let takeover = set("reports", "DATABASE_URL", "b", PROVIDED);
    fleet.says(&format!("{takeover} --force"), 6, &["DATABASE_URL_REPORTS", "--accept lost-data"]);
    fleet.says("env list reports", 0, &["has no variables"]);

    let second = set("reports", "DATABASE_URL_REPORTS", "b", PROVIDED);
    fleet.ok(&second);
    fleet.ok(&set("db", "DATABASE_URL", "c", PROVIDED));

    fleet.ok(&format!("{takeover} --accept lost-data"));
    fleet.says(&second, 6, &["takes its password from DATABASE_URL"]);
    // The first one still has the variable, which does not make this a change of its password.
    fleet.exits(&set("db", "DATABASE_URL", "d", PROVIDED), 6);
}

#[test]
fn init_gives_a_second_database_its_own_variable_and_replaces_a_deleted_script() {
    let workspace = Workspace::new();
    let second = "init reports --use postgres --for shop";
    workspace.says(
        "init db --use postgres --for shop",
        0,
        &["deploy db next: swell env set db,shop DATABASE_URL --"],
    );
    workspace.says(second, 0, &["env set reports,shop DATABASE_URL_REPORTS --"]);
    workspace.says("init posts --use postgres --for blog", 0, &["env set posts,blog DATABASE_URL --"]);

    let script = workspace.read("reports/postgres.sh");
    workspace.exits(second, 6);
    std::fs::remove_file(workspace.path("reports/postgres.sh")).unwrap();
    workspace.says(second, 0, &["env set reports,shop DATABASE_URL_REPORTS --"]);
    assert_eq!(workspace.read("reports/postgres.sh"), script);
}
