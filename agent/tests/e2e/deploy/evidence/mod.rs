//! Releases of a shop are judged by its orders, however late they come, and by nothing that has had none.

mod trials;
mod watch;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};

use crate::settings::steps::http;
use crate::support::{Fleet, Machine, component, free_address, until, write};

/// The faults that `shop.py` knows. A version with the first two serves well.
const SOUND: &str = "sound";
const HARMLESS: &str = "harmless";
const FAILS_ORDERS: &str = "fails-orders";

const DEFINITION: &str = "run = ['python3', 'shop.py']\n";
const WEB_PORT: &str = "ports.http = { address = 8080, opened_by = 'proxy' }\n";
/// With `enough`, a trial passes even if the clients have left.
const PLAN: &str = "waves = ['100%']\nwhole_waves = true\ntrial = '5 s'\nenough = { requests = 300, after = '4 s' }\n\
                    bake = '0 s'\nrevert_spread = '0 s'\nbeacon_ms = 500\n";
/// How many orders give a version a past. They take two rounds of measuring at least.
const USUAL_ORDERS: u64 = 200;
const ORDER_PAUSE: Duration = Duration::from_millis(50);
/// Voters that had reason to recall or finish a release would do so within this time.
const VOTING_TIME: Duration = Duration::from_secs(8);

/// The shop is `web`. It may read the settings `site`, and use the back end `api` on the same machine.
struct Shop {
    fleet: Fleet,
}

fn machine_config(machine: &Machine) -> String {
    let api = free_address();
    format!(
        "allow.root = true\n{}ports.http = '{}'\nenvironment.API = '{api}'\n{}ports.http = '{api}'\n[[component]]\nname = 'site'",
        component("web"),
        machine.service(),
        component("api"),
    )
}

impl Shop {
    /// Nothing is deployed yet. `keys` go into the shop's definition.
    fn begin(machines: usize, keys: &str) -> Self {
        let shop = Self { fleet: Fleet::running_with(machines, machine_config) };
        shop.fleet.write_all(&[("plan.toml", PLAN), ("web/shop.py", include_str!("shop.py"))]);
        shop.define(keys);
        shop
    }

    /// A sound version has taken orders on every machine, and now nobody comes.
    fn quiet(machines: usize, keys: &str) -> Self {
        let shop = Self::begin(machines, keys);
        shop.deploy(SOUND);
        drop(shop.usual_orders(&shop.fleet.all()));
        shop
    }

    fn define(&self, keys: &str) {
        self.fleet.write("web/component.toml", format!("name = 'web'\n{DEFINITION}{WEB_PORT}{keys}"));
    }

    /// Writes a version with this fault, and returns the command that deploys it under the fault's name.
    fn deployment(&self, fault: &str) -> String {
        self.fleet.write("web/fault.txt", fault);
        format!("deploy web --yes --plan plan.toml --release-version {fault}")
    }

    #[track_caller]
    fn deploy(&self, fault: &str) {
        self.fleet.ok(&self.deployment(fault));
        self.fleet.until_confirmed("web", fault);
    }

    fn orders(&self, machines: &[usize]) -> Orders {
        Orders::start(machines.iter().map(|machine| self.fleet.machine(*machine).service()))
    }

    /// Returns once each of these machines has a past to compare with.
    #[track_caller]
    fn usual_orders(&self, machines: &[usize]) -> Orders {
        let orders = self.orders(machines);
        orders.until_each_has_taken(USUAL_ORDERS);
        orders
    }

    /// Puts a file where the shop on this machine looks for trouble.
    fn mark(&self, machine: usize, file: &str) {
        write(self.fleet.machine(machine).data("cache/web").join(file), "");
    }

    fn serves(&self, machine: usize, fault: &str) -> bool {
        http(self.fleet.machine(machine).service(), "GET /", "") == Some((200, fault.to_owned()))
    }

    #[track_caller]
    fn until_served(&self, machines: &[usize], fault: &str) {
        for &machine in machines {
            until(&format!("{fault} on machine {machine}"), || self.serves(machine, fault));
        }
    }

    /// Returns the component's newest rollout, as the first agent sees it.
    fn newest(&self, component: &str) -> Option<RolloutStatus> {
        let rollouts = self.fleet.machine(0).status()?.node.rollouts.into_iter();
        rollouts.filter(|one| one.component.as_str() == component).max_by_key(|one| one.order)
    }

    #[track_caller]
    fn until_newest(
        &self,
        component: &str,
        what: &str,
        holds: impl Fn(&RolloutStatus) -> bool,
    ) -> RolloutStatus {
        until(what, || self.newest(component).filter(&holds))
    }

    /// Waits for this machine's vote on the shop's newest release.
    #[track_caller]
    fn until_vote(&self, machine: usize, what: &str, holds: impl Fn(&VoteStatus) -> bool) {
        let node = self.fleet.machine(machine).node();
        self.until_newest("web", what, |rollout| {
            rollout.votes.iter().any(|vote| vote.node == node && holds(vote))
        });
    }

    fn has_ending(&self, ending: Option<Ending>) -> bool {
        self.newest("web").is_some_and(|rollout| rollout.ending == ending)
    }
}

fn blames_release(vote: &VoteStatus) -> bool {
    vote.state == Some(VoteState::Failed(Failure::Recovered))
}

/// A customer for each machine. They order until this is dropped.
struct Orders(Vec<Arc<Counts>>);

#[derive(Default)]
struct Counts {
    taken: AtomicU64,
    unanswered: AtomicU64,
}

impl Orders {
    fn start(addresses: impl Iterator<Item = SocketAddr>) -> Self {
        let mut all = Vec::new();
        for address in addresses {
            let counts = Arc::new(Counts::default());
            let shared = Arc::downgrade(&counts);
            all.push(counts);
            std::thread::spawn(move || {
                while let Some(counts) = shared.upgrade() {
                    match http(address, "POST /order", "") {
                        Some((200, _)) => _ = counts.taken.fetch_add(1, Ordering::Relaxed),
                        Some((500, _)) => {}
                        _ => _ = counts.unanswered.fetch_add(1, Ordering::Relaxed),
                    }
                    drop(counts);
                    std::thread::sleep(ORDER_PAUSE);
                }
            });
        }
        Self(all)
    }

    #[track_caller]
    fn until_each_has_taken(&self, more: u64) {
        let before = Vec::from_iter(self.0.iter().map(|counts| counts.taken.load(Ordering::Relaxed)));
        for (counts, before) in self.0.iter().zip(before) {
            until("orders that are taken", || counts.taken.load(Ordering::Relaxed) >= before + more);
        }
    }

    /// Counts those that the shop itself has neither taken nor failed.
    fn unanswered(&self) -> u64 {
        self.0.iter().map(|counts| counts.unanswered.load(Ordering::Relaxed)).sum()
    }
}
