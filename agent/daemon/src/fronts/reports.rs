//! Says how each site fares on this machine.

use groundswell_api::hosts::{HostReport, HostState};
use groundswell_proxy::front::table::{Report, Service};

use super::exchange::Heard;
use super::process::Condition;
use super::sites::{Role, Site};
use crate::certificates::Certificate;

/// What a name has from its authority or its owner.
#[derive(Default)]
pub(super) struct Credentials {
    pub(super) certificate: Option<Certificate>,
    pub(super) thumbprint: Option<String>,
    /// Why there is no certificate, or no newer one.
    pub(super) error: Option<String>,
    /// What to do near its end, if it is not renewed by itself.
    pub(super) renewal_advice: Option<String>,
}

/// Reports what follows from the machine's role and its front's condition. A name that the front has taken up is
/// `Serving`, until [`add_certificate`] finds otherwise.
pub(super) fn of_site(site: &Site, condition: &Condition) -> HostReport {
    let mut report = HostReport {
        name: site.route.host.name.clone(),
        path: site.route.host.path.clone(),
        component: site.route.component.clone(),
        state: HostState::Serving,
        https_port: condition.https.first().map(std::net::SocketAddr::port),
        instances: 0,
        issued_unix_ms: None,
        expires_unix_ms: None,
        last_error: condition.problem.clone(),
    };
    if site.has_load_balancer() {
        // Clients use the load balancer's port.
        report.https_port = None;
    }
    if let Some(holder) = site.route.standing.rival() {
        report.state = HostState::Conflict;
        report.last_error = Some(format!("{holder} has this host too: change `host` in one of the two"));
        return report;
    }
    match site.role {
        Role::Unwilling => {
            let todo = "write for_others = true under [front] in its agent.toml, and run `swell reload`";
            report.state = HostState::NotAllowed;
            report.last_error = Some(format!("this machine has not agreed to be an ingress: {todo}"));
        }
        _ if condition.report.is_none() && condition.problem.is_none() => report.state = HostState::Starting,
        _ if condition.report.is_none() => report.state = HostState::FrontDown,
        Role::Front if condition.http.is_empty() => report.state = HostState::FrontDown,
        Role::Front => {}
        Role::None => report.state = HostState::Backend,
    }
    report
}

pub(super) fn add_certificate(report: &mut HostReport, held: &Credentials, front: &Report, now_unix_ms: u64) {
    if let Some(certificate) = &held.certificate {
        report.issued_unix_ms = Some(certificate.not_before.saturating_mul(1000));
        report.expires_unix_ms = Some(certificate.not_after.saturating_mul(1000));
    }
    if report.state != HostState::Serving {
        return;
    }

    let mut error = held.error.clone();
    if report.is_near_expiry(now_unix_ms) {
        error = error.or_else(|| held.renewal_advice.clone());
    }
    if report.expires_unix_ms.is_none_or(|end| end <= now_unix_ms) {
        report.state = HostState::NoCertificate;
    }
    if let Some(why) = front.bad_certificates.get(&report.name) {
        report.state = HostState::NoCertificate;
        error = Some(format!("its certificate cannot be used: {why}"));
    }
    if error.is_some() {
        report.last_error = error;
    }
}

/// Counts the instances that are known to be ready, and that the front has not failed to reach.
pub(super) fn add_instances(
    report: &mut HostReport,
    site: &Site,
    service: &Service,
    heard: &Heard,
    front: &Report,
) {
    report.instances = usize::from(service.local.is_some() && !service.is_starting);
    if !site.is_front() {
        return;
    }

    let name = site.service();
    let mut failure = None;
    for (node, backend) in &heard.backends {
        if !site.route.backends.contains(node) || !backend.has_ready(&name) {
            continue;
        }
        match front.unreachable.iter().find(|(key, _)| *key == backend.key.0) {
            Some((_, why)) => failure = Some((node, why.as_str())),
            None if backend.addresses.is_empty() => failure = Some((node, "it has no address for others")),
            None => report.instances += 1,
        }
    }
    if report.instances == 0
        && report.state == HostState::Serving
        && let Some((node, why)) = failure
    {
        let todo = "open its HTTPS port to this machine";
        report.last_error = Some(format!("the instance on {} is out of reach ({why}): {todo}", node.short()));
    }
}
