//! `host` from the operator's side: what is refused before signing, and how a deployment ends.

use std::net::TcpListener;

use crate::support::https::{fetch, front_section};
use crate::support::{Fleet, component};

const DEPLOY: &str = "deploy --yes --plan quick.toml";
const QUICK: &str = "ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nbeacon_ms = 500\n";
const REFUSED: i32 = 6;

/// Machines that allow no port but 80 and 443, and a static site as `swell init` describes it.
fn begin(machines: usize) -> Fleet {
    let fleet = Fleet::running_with(machines, |_| {
        let allow = "allow = { root = true, ports = [80, 443] }";
        format!("{allow}\n{}{}{}", component("site"), component("api"), front_section())
    });
    fleet.write_all(&[("quick.toml", QUICK), ("site/index.html", "the site")]);
    fleet.says("init site --host HTTPS://Shop.Test./", 0, &["for clients at https://shop.test\n"]);
    // A test makes no users.
    let definition = fleet.read("site/component.toml").replace("\nuser = ", "\n# user = ");
    fleet.write("site/component.toml", definition);
    fleet
}

#[test]
fn two_applications_share_a_machine_but_not_a_host() {
    let fleet = begin(1);
    let front = fleet.machine(0).front("https");
    let url = format!("https://shop.test:{}", front.port());
    let said = fleet.ok(&format!("{DEPLOY} site"));
    assert!(said.ends_with(&format!("serves  {url}\n")), "{said}");
    assert_eq!(fetch(front, &url, None), (200, "the site".to_owned()));

    fleet.write_all(&[("api/server.py", include_str!("server.py")), ("api/text", "the api")]);
    let define = |keys: &str| {
        let top = "name = 'api'\nrun = ['python3', 'server.py']\nready.http = '/'\nlive.http = '/'";
        fleet.write("api/component.toml", format!("{top}\n{keys}"));
    };
    for (keys, why) in [
        ("host = 'SHOP.test.'\nhttps.authority = 'own'", "site and api both claim shop.test"),
        ("host = 'api.test'", "no public certificate authority"),
        ("host = 'shop.test/api'\nhttps.authority = 'https://127.0.0.1:1'", "different certificates"),
        (
            "host = 'api.test'\nhttps = { authority = 'https://127.0.0.1:1', fronts = 'role=edge' }",
            "no ingress",
        ),
    ] {
        define(keys);
        fleet.says(&format!("{DEPLOY} api --dry-run"), REFUSED, &[why]);
    }

    define("host = 'shop.test/api'\nhttps.authority = 'own'");
    assert_eq!(fleet.json(&format!("{DEPLOY} api"))["hosts"][0]["url"], format!("{url}/api"));
    assert_eq!(fetch(front, &format!("{url}/api/"), None), (200, "the api".to_owned()));
    fleet.says(&format!("{DEPLOY} site"), 0, &["serves https://shop.test"]);

    define("host = 'shop.test/v2'\nhttps.authority = 'own'");
    fleet.says(&format!("{DEPLOY} api --dry-run"), 0, &["https://shop.test/api will no longer be served"]);
}

#[test]
fn a_taken_port_is_reported_and_staging_gets_no_host_of_production() {
    let fleet = begin(2);
    for (machine, ring) in fleet.machines().iter().zip(["production", "staging"]) {
        fleet.ok(&format!("fleet enrol {} --labels ring={ring}", machine.node()));
    }
    let front = fleet.machine(0).front("https");
    let _taken = TcpListener::bind(front).unwrap();
    let port = front.port().to_string();
    let said = ["done", "https://shop.test does not work yet", port.as_str()];
    fleet.says(&format!("{DEPLOY} site --ring production"), 8, &said);
    fleet.says(&format!("{DEPLOY} site --ring staging"), REFUSED, &["would also lead to staging"]);

    let definition = "name = 'api'\nserve = 'public'\nhost = 'shop.test/api'\nhttps.authority = 'own'";
    fleet.write_all(&[("api/public/index.html", "the api"), ("api/component.toml", definition)]);
    fleet.says(&format!("{DEPLOY} api --ring staging"), REFUSED, &["would also lead to staging"]);
    fleet.ok(&format!("{DEPLOY} api --ring production --dry-run"));
}

#[test]
fn a_front_that_takes_only_listed_components_must_list_the_certificate() {
    let fleet = Fleet::running_with(1, |_| format!("{}{}", component("site"), front_section()));
    let definition = "name = 'site'\nserve = 'public'\nhost = 'shop.test'\nhttps.authority = 'own'";
    fleet.write_all(&[
        ("quick.toml", QUICK),
        ("site/public/index.html", "a"),
        ("site/component.toml", definition),
    ]);
    fleet.says(&format!("{DEPLOY} site"), REFUSED, &["list shop.test.certificate"]);
}

#[test]
fn the_default_probe_sees_a_front_page_that_fails_only_under_its_name() {
    let server = "import http.server, os
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(500 if self.headers['Host'] == 'api.test' else 400)
http.server.HTTPServer(('127.0.0.1', int(os.environ['PORT'])), Page).serve_forever()";
    let definition =
        "name = 'api'\nrun = ['python3', 'server.py']\nhost = 'api.test'\nhttps.authority = 'own'";
    let fleet = begin(1);
    fleet.write_all(&[("api/server.py", server), ("api/component.toml", definition)]);
    fleet.says(&format!("{DEPLOY} api"), 1, &["GET / is answered with 500"]);
}
