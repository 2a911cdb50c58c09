//! Keys that have names, and that are limited to environments and applications.

use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::keys;
use groundswell_release::sign::sign;

use crate::support::Fleet;

const USAGE: i32 = 2;
const REFUSED: i32 = 6;
const SLEEPS: &str = "exec sleep 600";

/// Makes `ci.key` a release and operator key, and returns its public half.
fn add_key(fleet: &Fleet, options: &str) -> String {
    let key = fleet.ok("fleet key --new ci.key").trim().to_owned();
    fleet.ok(&format!("fleet rotate --add release={key} --add operator={key} --name ci {options}"));
    key
}

#[test]
fn a_limit_outlasts_rotations_and_the_key_itself() {
    let fleet = Fleet::founded();
    let key = add_key(&fleet, "--environment staging --application shop");
    fleet.ok("fleet rotate --no-limits");
    fleet.says(&format!("fleet rotate --add enrol={key}"), USAGE, &["only release and operator keys"]);
    fleet.says("fleet rotate --name ci --environment qa", REFUSED, &["--agent"]);
    fleet.says("fleet rotate --new release --remove ci", 0, &["only shop in staging"]);
    let shown = fleet.says("fleet show", 0, &["only shop in staging", "shop.variables"]);
    assert!(!shown.contains(&key), "{shown}");
}

#[test]
fn a_machine_obeys_a_key_only_within_its_limit() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--allow run");
    fleet.admit(&["a"]);
    add_key(&fleet, "--environment default @a");
    fleet.add_script("web", "1", SLEEPS, "");
    let first = fleet.build("web", "1", "--ring default");
    fleet.ok(&format!("release sign {first} --key ci.key"));
    fleet.ok(&format!("release publish {first} @a"));
    fleet.until_confirmed("web", "1");
    let run = "run web --machine a --key ci.key @a -- true";
    fleet.ok(run);
    fleet.ok("pin web --ring default --until 1h --reason audit --key ci.key @a");
    fleet.ok("unpin web --ring default --key ci.key @a");
    fleet.until_prints("history @a", "Signed by ci ");
    fleet.ok("history verify @a");

    fleet.says(
        "fleet rotate --name ci --application web --application wbe @a",
        0,
        &["no application is called wbe"],
    );
    fleet.ok("fleet rotate --name ci --application web @a");
    // The build would fail, so the refusal comes before it.
    fleet.write("blog/component.toml", "name = 'blog'\nrun = ['true']\nbuild.command = 'false'");
    fleet.says("deploy blog --yes --key ci.key @a", REFUSED, &["this is for blog"]);
    fleet.says("fleet drain a --yes --key ci.key @a", REFUSED, &["only a key without limits"]);
    // The first version runs as the tests' user.
    if rustix::process::geteuid().is_root() {
        fleet.says(run, REFUSED, &["rights of root"]);
    } else {
        fleet.ok(run);
    }
    fleet.add_script("web", "2", SLEEPS, "");
    let second = fleet.build("web", "2", "--ring default");
    fleet.says(&format!("release sign {second} --key ci.key"), REFUSED, &["does not run as swell-web"]);
    // The library signs without looking at the definition, so only the machine stands in the way.
    let mut release = ReleaseDirectory::open(&fleet.path(&second)).unwrap();
    let key = keys::read(&fleet.path("ci.key")).unwrap();
    sign(&mut release, &fleet.directory().read_bundle().unwrap(), &[key]).unwrap();
    fleet.ok(&format!("release publish {second} @a"));
    fleet.until_prints("status --json @a", "its key is limited");

    fleet.ok("fleet rotate --name ci --environment staging @a");
    fleet.says(run, REFUSED, &["limited to web in staging"]);
    fleet.says(
        "deploy blog --component web --yes --key ci.key @a",
        REFUSED,
        &["for the environment default"],
    );
    fleet.ok("fleet rotate --remove ci @a");
    let refusal = fleet.says(run, REFUSED, &["was removed"]);
    assert!(!refusal.contains("--allow"), "{refusal}");
}
