//! Makes the front's table. What a member has said counts only for the sites that it is a backend or a front of.

use groundswell_application::routes::Standing;
use groundswell_proxy::front::table::{Peer, Service, Table};

use super::exchange::{Backend, Heard};
use super::locals::{Locals, Readiness};
use super::sites::Site;

/// How many backends are tried when none is known to be ready. Each that is dead costs a client time.
const LAST_RESORTS_MAX: usize = 8;

/// Returns a table with all paths and services, and without any secret.
pub(super) fn table(sites: &[Site], locals: &Locals, heard: &Heard) -> Table {
    let mut table = Table::default();
    for site in sites.iter().filter(|site| site.needs_process()) {
        table.services.insert(site.service(), service(site, locals, heard));
    }
    for site in sites.iter().filter(|site| site.is_front() && site.holds_host()) {
        let Some(target) = target(site, sites, &table, heard) else { continue };
        let name = table.names.entry(site.route.host.name.clone()).or_default();
        name.paths.insert(site.route.host.path.clone(), target.service());
    }
    table
}

/// Chooses who gets the requests for the holder's host, so that a route moves only when its new target is ready.
/// `None` leaves them to a shorter path.
fn target<'a>(holder: &'a Site, sites: &'a [Site], table: &Table, heard: &Heard) -> Option<&'a Site> {
    if is_ready(holder, table, heard) {
        return Some(holder);
    }
    let host = &holder.route.host;
    let ready =
        || sites.iter().filter(|site| site.route.host.name == host.name && is_ready(site, table, heard));
    let succeeds =
        |site: &&Site| site.route.host == *host && matches!(site.route.standing, Standing::Succeeds(_));
    if let Some(successor) = ready().find(succeeds) {
        return Some(successor);
    }

    let is_above =
        |site: &Site| site.holds_host() && host.path.starts_with(&format!("{}/", site.route.host.path));
    let is_changing = holder.route.is_arriving || holder.route.is_leaving;
    if is_changing && ready().any(is_above) { None } else { Some(holder) }
}

fn is_ready(site: &Site, table: &Table, heard: &Heard) -> bool {
    let name = site.service();
    let is_ready_here =
        table.services.get(&name).is_some_and(|service| service.local.is_some() && !service.is_starting);
    is_ready_here
        || heard
            .backends
            .iter()
            .any(|(node, backend)| site.route.backends.contains(node) && backend.has_ready(&name))
}

fn service(site: &Site, locals: &Locals, heard: &Heard) -> Service {
    let trusted_proxies = site.route.definition.trusted_proxies.clone().unwrap_or_default();
    let mut service = Service { host: site.route.host.name.clone(), trusted_proxies, ..Service::default() };
    if site.may_run_here
        && let Some(local) = locals.get(&site.route.component)
        && local.readiness != Readiness::Unready
    {
        service.local = Some(local.address);
        service.has_proxy = local.has_proxy;
        service.is_starting = local.readiness != Readiness::Ready;
        let callers = heard.callers.iter().filter(|(node, _)| site.fronts.contains(*node));
        service.callers = callers.map(|(_, key)| key.0).collect();
    }
    if site.is_front() {
        service.remote = remote(site, heard, service.local.is_some());
    }
    service
}

/// Returns the ready backends. If nothing else is left, it returns those that are leaving or silent: a restart only
/// delays a request, and a front outlives its agent.
fn remote(site: &Site, heard: &Heard, has_local: bool) -> Vec<Peer> {
    let service = site.service();
    let signed = heard.backends.iter().filter(|(node, _)| site.route.backends.contains(*node));
    let mut backends: Vec<&Backend> = signed.map(|(_, backend)| backend).collect();
    backends.retain(|backend| backend.services.contains_key(&service) && !backend.addresses.is_empty());

    if has_local || backends.iter().any(|backend| backend.has_ready(&service)) {
        backends.retain(|backend| backend.has_ready(&service));
    } else {
        backends.sort_by_key(|backend| !backend.is_current);
        backends.truncate(LAST_RESORTS_MAX);
    }
    backends.iter().map(|backend| Peer { key: backend.key.0, addresses: backend.addresses.clone() }).collect()
}
