//! Follows the addresses of containers. The engine is asked only after an interface or a service has come or gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::firewall::{Events, find_nft};
use groundswell_running::service::image::Endpoint;
use tokio::time::{Instant, sleep_until};

use super::Firewall;

/// An engine lists a container some time after its interface has come. So it is asked again after each of these.
const PAUSES_MS: [u64; 5] = [300, 400, 1_500, 4_000, 15_000];
/// It is asked on at this interval while it fails.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The components whose containers the rules need, each with the processes that run its service.
type Followed = BTreeMap<ComponentName, BTreeSet<u32>>;

pub(super) async fn follow(firewall: &Firewall) {
    let mut wanted = firewall.tenants.wanted.subscribe();
    let mut known = firewall.known.subscribe();
    let interfaces = Events::of_interfaces();
    let mut followed = Followed::new();
    let mut looks = 0;
    let mut due: Option<Instant> = None;
    let mut has_changed = false;
    loop {
        let now_followed = choose(firewall);
        if has_changed || now_followed != followed {
            has_changed = false;
            followed = now_followed;
            looks = 0;
            // Constant changes must not put the look off.
            due = due.into_iter().chain(next_look(looks)).min();
        }

        tokio::select! {
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                let has_answered = look(firewall, &followed).await;
                looks += 1;
                due = next_look(looks);
                if !has_answered {
                    due.get_or_insert(Instant::now() + RETRY_PAUSE);
                }
            }
            () = interfaces.next(), if !followed.is_empty() => has_changed = true,
            _ = wanted.changed() => {}
            _ = known.changed() => {}
        }
    }
}

fn next_look(looks: usize) -> Option<Instant> {
    Some(Instant::now() + Duration::from_millis(*PAUSES_MS.get(looks)?))
}

fn choose(firewall: &Firewall) -> Followed {
    let known = firewall.known.borrow();
    let wanted = firewall.tenants.wanted.borrow();
    let may_be_clients = known.has_part_in_policy(&wanted.tenants);
    let mut followed = Followed::new();
    for (component, tenant) in &wanted.tenants {
        if tenant.has_containers && (may_be_clients || !tenant.ports.is_empty()) {
            let wrappers = known.processes.get(component).map(|processes| processes.wrappers.clone());
            followed.insert(component.clone(), wrappers.unwrap_or_default());
        }
    }
    followed
}

/// Returns whether the engine has answered for all. Where it has not, the last answer stays.
async fn look(firewall: &Firewall, followed: &Followed) -> bool {
    if find_nft().is_err() {
        return followed.is_empty();
    }
    firewall.learn(|known| known.containers.retain(|component, _| followed.contains_key(component)));
    let mut has_answered = true;
    for component in followed.keys() {
        let before = firewall.known.borrow().containers.get(component).cloned().unwrap_or_default();
        match Endpoint::list(component.as_str(), &firewall.data, &before).await {
            Ok(endpoints) => firewall.learn(|known| {
                known.containers.insert(component.clone(), endpoints);
            }),
            Err(_) => has_answered = false,
        }
    }
    has_answered
}
