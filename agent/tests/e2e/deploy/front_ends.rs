//! A page that was loaded from one version still gets its files when later ones serve.

use super::project::begin;
use crate::support::Fleet;

const COMMON: &str = "name = 'web'\nlive.http = '/'\ntrusted_proxies = []\n\
                      ports.http = { address = 8080, opened_by = 'proxy' }\n";
const SITE: &str = "serve = 'public'\nfallback = 'index.html'";
const PROGRAM: &str = "run = ['python3', '-m', 'http.server', '-b', '127.0.0.1', '-d', 'public', '${PORT}']";

/// Releases a page with one script, and another script that is only for the server.
fn release(fleet: &Fleet, runs: &str, hash: &str) {
    std::fs::remove_dir_all(fleet.path("web")).unwrap();
    fleet.write("web/component.toml", format!("{COMMON}{runs}"));
    fleet.write("web/public/index.html", "page");
    fleet.write(&format!("web/public/assets/lazy-{hash}.js"), hash);
    fleet.write(&format!("web/assets/server-{hash}.js"), hash);
    fleet.exits("deploy web --yes --plan quick.toml", 0);
}

#[test]
fn public_hashed_files_outlive_their_version_and_the_agent() {
    let mut fleet = begin(1);
    let versions = [(PROGRAM, "B4xQ9aZk"), (SITE, "Cj7Lm2Pw"), (SITE, "D5yR0bAl")];
    for (runs, hash) in versions {
        release(&fleet, runs, hash);
    }

    fleet.kill(0);
    for (_, hash) in versions {
        assert_eq!(fleet.get(0, &format!("/assets/lazy-{hash}.js")).as_deref(), Ok(hash));
        assert_eq!(fleet.get(0, &format!("/assets/server-{hash}.js")), Err("404".to_owned()));
    }
    assert_eq!(fleet.get(0, "/orders/7?q=\"a\"").as_deref(), Ok("page"));
    fleet.start(0);
    fleet.until_ready();
}
