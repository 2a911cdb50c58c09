//! A real nginx under load, whose configuration is changed well, then badly.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use groundswell_lab::demo::load::Load;
use groundswell_lab::demo::machine::Machine;

use crate::fixture::{Story, is_installed};
use crate::steps::{SETTINGS, http};

const CONFIGURATION: &str = r#"daemon off; pid nginx.pid; error_log stderr;
events {}
http {
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server { listen 127.0.0.1:${value:port}; return ${value:status} "${value:greeting}"; }
}"#;
const NGINX: &str =
    "'nginx', '-e', 'stderr', '-p', '${STATE_DIRECTORY}', '-c', '${SWELL_CONFIG_SITE}/nginx.conf'";

async fn begin(machines: usize) -> (Story, Vec<SocketAddr>) {
    let story = Story::begin_with(machines, |one| {
        (String::new(), format!("ports.http = '{}'\n{SETTINGS}", one.service()))
    })
    .await;
    story.new_settings();
    story.write("site/nginx.conf", CONFIGURATION);
    story.write("site/values.toml", "greeting = 'hello'\nstatus = 200");
    story.write("site/values.schema.json", r#"{"properties": {"status": {"maximum": 599}}}"#);
    story.swell("config publish --wait --dir FLEET");
    let definition = format!(
        "run = [{NGINX}]\nconfig = ['site']\nports.http = {{ address = 80, opened_by = 'program' }}\nready.http = '/'\n\
         reload = {{ signal = 'HUP', check = [{NGINX}, '-t'] }}"
    );
    story.write("web/component.toml", &definition);
    story.release_web("1.0", "").await;
    let addresses = story.fleet.machines().iter().map(Machine::service).collect();
    (story, addresses)
}

/// For each machine, the longest time in which it answered only with errors.
fn outages_during(addresses: &[SocketAddr], work: impl FnOnce()) -> Vec<Duration> {
    let is_over = AtomicBool::new(false);
    let watch = |at: SocketAddr| {
        let (mut since, mut longest) = (None, Duration::ZERO);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_good_change_is_reloaded_and_bad_ones_are_refused_or_taken_back() {
    if !is_installed("nginx") {
        return;
    }
    let (story, addresses) = begin(4).await;
    let all_say =
        |text: &str| addresses.iter().all(|at| http(*at, "GET /", "") == Some((200, text.to_owned())));
    let (load, pid) = (Load::start(&addresses), story.pid(0).await);

    story.swell("config set greeting welcome --wait --dir FLEET");
    assert!(all_say("welcome"));
    assert!(story.refused("config set status 700 --publish --dir FLEET", 3).contains("maximum of 599"));
    let said = story.refused("config set greeting a\"b --wait --dir FLEET", 1);
    assert!(said.contains("web did not take it") && said.contains("the folder is as it was"), "{said}");
    assert!(all_say("welcome"));
    // nginx closes a connection that it has accepted and not read yet.
    let requests = load.requests();
    assert!(requests.iter().all(|one| one.served > 50 && one.failed <= 1), "{requests:?}");

    let outages = outages_during(&addresses, || {
        assert!(story.refused("config set status 500 --wait --dir FLEET", 1).contains("500"));
    });
    println!("errors lasted {outages:?}");
    assert_eq!(outages.iter().filter(|time| !time.is_zero()).count(), 2, "{outages:?}");
    assert!(outages.iter().all(|time| *time < Duration::from_secs(10)), "{outages:?}");
    assert!(all_say("welcome"));
    assert_eq!(story.pid(0).await, pid);
    assert!(story.swell("config diff --dir FLEET").contains("0 files changed"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn measure_changes_on_twelve_machines() {
    let (story, addresses) = begin(12).await;
    let load = Load::start(&addresses);
    for round in 0..3 {
        let began = Instant::now();
        story.swell(&format!("config set greeting round{round} --wait --dir FLEET"));
        println!("a change was done after {:.1?}", began.elapsed());
    }
    println!("{:?}", load.requests());
    for _ in 0..3 {
        let mut outages =
            outages_during(&addresses, || drop(story.refused("config set status 500 --wait --dir FLEET", 1)));
        outages.retain(|time| !time.is_zero());
        println!("errors lasted {outages:.2?}");
    }
}
