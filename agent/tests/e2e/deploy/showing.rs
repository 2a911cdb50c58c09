//! What `swell deploy`, `swell status` and the page say of an application.

use super::project::begin;

const DEFINITION: &str = "name = 'shop'
run = ['sleep', '600']
environment.MODE = 'mauve'
processes.mail.run = ['sleep', '600']
tasks.tidy = { run = ['true'], schedule = '0 3 * * *' }";
const DEPLOY: &str = "deploy shop --yes --plan quick.toml";

#[test]
fn an_application_is_one_row_and_its_setup_is_told_once() {
    let fleet = begin(1);
    fleet.write("shop/component.toml", DEFINITION);
    fleet.says("component check shop", 0, &["tidy: 0 3 * * *", "MODE"]);
    fleet.exits("env set shop LEVEL=verbose", 0);
    fleet.says(DEPLOY, 0, &["tidy: 0 3 * * *"]);

    let status = fleet.until_output("status", |status| status.contains("1 of 1  "));
    assert_eq!(status.lines().filter(|line| line.starts_with("shop")).count(), 1, "{status}");
    assert!(!status.contains("TASK"), "{status}");
    fleet.says("status shop", 0, &["shop-mail", "shop.variables"]);
    assert!(!fleet.ok("status --html").contains("shop.variables"));

    fleet.write("shop/news", "");
    let dry_run = fleet.exits(&format!("{DEPLOY} --dry-run"), 0);
    assert!(["tidy", "MODE", "LEVEL"].iter().all(|name| dry_run.contains(name)), "{dry_run}");
    assert!(!dry_run.contains("mauve") && !dry_run.contains("verbose"), "{dry_run}");
    assert!(!fleet.exits(&format!("{DEPLOY} --detach"), 0).contains("tidy"));
}
