//! A real nginx under load, whose configuration is changed well, then badly.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use groundswell_lab::demo::load::Load;

use super::steps::{SETTINGS, http};
use crate::support::{Fleet, Machine, block_on, component};

const CONFIGURATION: &str = r#"daemon off; pid nginx.pid; error_log stderr;
events {}
http {
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server { listen 127.0.0.1:${value:port}; return ${value:status} "${value:greeting}"; }
}"#;
const NGINX: &str =
    "'nginx', '-e', 'stderr', '-p', '${CACHE_DIRECTORY}', '-c', '${SWELL_CONFIG_SITE}/nginx.conf'";

fn begin(machines: usize) -> (Fleet, Vec<SocketAddr>) {
    let fleet = Fleet::running_with(machines, |one| {
        format!("{}ports.http = '{}'{SETTINGS}", component("web"), one.service())
    });
    fleet.new_settings();
    fleet.write("site/nginx.conf", CONFIGURATION);
    fleet.write("site/values.toml", "greeting = 'hello'\nstatus = 200");
    fleet.write("site/values.schema.json", r#"{"properties": {"status": {"maximum": 599}}}"#);
    fleet.ok("config publish --wait");
    let definition = format!(
        "run = [{NGINX}]\nconfig = ['site']\nports.http = {{ address = 80, opened_by = 'program' }}\nready.http = '/'\n\
         reload = {{ signal = 'HUP', check = [{NGINX}, '-t'] }}"
    );
    fleet.write("web/component.toml", &definition);
    fleet.release_web("1.0", "");
    let addresses = fleet.machines().iter().map(Machine::service).collect();
    (fleet, addresses)
}

/// For each machine, the longest time in which it answered only with errors.
fn outages_during(addresses: &[SocketAddr], work: impl FnOnce()) -> Vec<Duration> {
    let is_over = AtomicBool::new(false);
    let watch = |at: SocketAddr| {
        let mut since = None;
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) || since.is_some() && longest < Duration::from_secs(30) {
            let fails = http(at, "GET /", "").is_none_or(|(status, _)| status != 200);
            since = fails.then(|| since.unwrap_or_else(Instant::now));
            longest = longest.max(since.map_or(Duration::ZERO, |since| since.elapsed()));
            std::thread::sleep(Duration::from_millis(10));
        }
        longest
    };
    std::thread::scope(|scope| {
        let watchers: Vec<_> = addresses.iter().map(|at| scope.spawn(|| watch(*at))).collect();
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_over.store(true, Ordering::Relaxed);
        worked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        watchers.into_iter().map(|watcher| watcher.join().expect("a watcher")).collect()
    })
}

#[test]
#[ignore = "long, and needs nginx"]
fn a_good_change_is_reloaded_and_bad_ones_are_refused_or_taken_back() {
    let (fleet, addresses) = begin(4);
    let all_say =
        |text: &str| addresses.iter().all(|at| http(*at, "GET /", "") == Some((200, text.to_owned())));
    let load = block_on(async { Load::start(&addresses) });
    let pid = fleet.pid(0);

    fleet.ok("config set greeting welcome --wait");
    assert!(all_say("welcome"));
    assert!(fleet.exits("config set status 700 --publish", 3).contains("maximum of 599"));
    let said = fleet.exits("config set greeting a\"b --wait", 1);
    assert!(said.contains("web did not take it") && said.contains("the directory is as it was"), "{said}");
    assert!(all_say("welcome"));
    // nginx closes a connection that it has accepted and not read yet.
    let requests = load.requests();
    assert!(requests.iter().all(|one| one.served > 50 && one.failed <= 1), "{requests:?}");

    let outages = outages_during(&addresses, || {
        assert!(fleet.exits("config set status 500 --wait", 1).contains("500"));
    });
    println!("errors lasted {outages:?}");
    assert_eq!(outages.iter().filter(|time| !time.is_zero()).count(), 2, "{outages:?}");
    assert!(outages.iter().all(|time| *time < Duration::from_secs(10)), "{outages:?}");
    assert!(all_say("welcome"));
    assert_eq!(fleet.pid(0), pid);
    assert!(fleet.ok("config diff").contains("0 files changed"));
}

#[test]
#[ignore = "measurement"]
fn measure_changes_on_twelve_machines() {
    let (fleet, addresses) = begin(12);
    let load = block_on(async { Load::start(&addresses) });
    for round in 0..3 {
        let began = Instant::now();
        fleet.ok(&format!("config set greeting round{round} --wait"));
        println!("a change was done after {:.1?}", began.elapsed());
    }
    println!("{:?}", load.requests());
    for _ in 0..3 {
        let mut outages = outages_during(&addresses, || drop(fleet.exits("config set status 500 --wait", 1)));
        outages.retain(|time| !time.is_zero());
        println!("errors lasted {outages:.2?}");
    }
}
