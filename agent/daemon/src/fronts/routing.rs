//! Makes the front's table. What a member has said counts only for the sites that it is a backend or a front of.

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
        if site.is_front() {
            let name = table.names.entry(site.host.name.clone()).or_default();
            name.paths.insert(site.host.path.clone(), site.service());
        }
    }
    table
}

fn service(site: &Site, locals: &Locals, heard: &Heard) -> Service {
    let trusted_proxies = site.definition.trusted_proxies.clone().unwrap_or_default();
    let mut service = Service { trusted_proxies, ..Service::default() };
    if site.may_run_here
        && let Some(local) = locals.get(&site.component)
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
    let signed = heard.backends.iter().filter(|(node, _)| site.backends.contains(*node));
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
