//! Waits until the fronts serve a deployment's hosts, or finds what is in the way.
//!
//! The fronts are asked, and not the name itself, which the operator's computer may be unable to reach.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use groundswell_api::calls::request;
use groundswell_api::hosts::{HostReport, HostState};
use groundswell_application::routes::Claim;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Host;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;
use serde::Serialize;

use super::parts::Contents;
use super::session::Session;
use crate::catalog::claims;
use crate::context::Context;
use crate::members::machines_to_ask;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// What only a person can remove is waited for this long, since the report may be older than the release.
const BRIEF: Duration = Duration::from_secs(3);
/// A first try may have failed because other fronts were not up yet.
const FOR_RETRY: Duration = Duration::from_secs(20);
const FOR_ORDER: Duration = Duration::from_secs(90);

/// Whether a host is served, as its fronts say.
#[derive(Serialize)]
pub struct Address {
    pub url: String,
    component: ComponentName,
    /// At least one front has a certificate and a ready instance.
    pub is_served: bool,
    /// The fronts that do not serve it, by the reason.
    pub obstacles: BTreeMap<String, Vec<NodeId>>,
}

/// What one front says of one host.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Serves { port: Option<u16> },
    NotYet { why: String, patience: Duration },
}

impl Answer {
    fn not_yet(why: &str, patience: Duration) -> Self {
        Self::NotYet { why: literal(why), patience }
    }

    fn of(report: &HostReport) -> Self {
        let error_or =
            |usual: &str, patience| Self::not_yet(report.last_error.as_deref().unwrap_or(usual), patience);
        match report.state {
            HostState::Serving if report.instances > 0 => Self::Serves { port: report.https_port },
            HostState::Serving => Self::not_yet("it reaches no instance that is ready", FOR_RETRY),
            HostState::NoCertificate => match &report.last_error {
                Some(error) => Self::not_yet(error, FOR_RETRY),
                None => Self::not_yet("it has no certificate yet", FOR_ORDER),
            },
            HostState::FrontDown => error_or("its ingress does not run", BRIEF),
            HostState::NotAllowed => error_or("its agent.toml does not let it be an ingress", BRIEF),
            HostState::Conflict => error_or("another component has the host name", BRIEF),
            HostState::Starting | HostState::Backend | HostState::Other => {
                error_or("its ingress does not serve the host name yet", FOR_RETRY)
            }
        }
    }

    fn is_final(&self, waited: Duration) -> bool {
        match self {
            Self::Serves { .. } => true,
            Self::NotYet { patience, .. } => waited >= *patience,
        }
    }
}

/// A host, and the latest answer of each front that is asked.
struct Watched {
    claim: Claim,
    answers: BTreeMap<NodeId, Answer>,
}

impl Watched {
    fn update(&mut self, front: NodeId, reports: &[HostReport]) {
        let Some(answer) = self.answers.get_mut(&front) else { return };
        let Host { name, path } = &self.claim.site.host;
        let mut own = reports.iter().filter(|report| report.component == self.claim.component);
        *answer = match own.find(|report| report.name == *name && report.path == *path) {
            Some(report) => Answer::of(report),
            None => Answer::not_yet("it does not have the release", FOR_RETRY),
        };
    }

    fn into_address(self) -> Address {
        let mut ports = BTreeSet::new();
        let mut obstacles: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for (front, answer) in self.answers {
            match answer {
                Answer::Serves { port } => {
                    ports.insert(port.unwrap_or(443));
                }
                Answer::NotYet { why, .. } => obstacles.entry(why).or_default().push(front),
            }
        }
        let host = &self.claim.site.host;
        let url = match ports.first() {
            None | Some(443) => host.url(),
            Some(port) => format!("https://{}:{port}{}", host.name, host.path),
        };
        Address { url, component: self.claim.component, is_served: !ports.is_empty(), obstacles }
    }
}

/// Waits until each front serves the deployment's hosts, or has had its time.
pub(super) fn wait_until_served(claims: &[Claim], context: &Context) -> Result<Vec<Address>, Problem> {
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    let _spinner = context.observer.spinner("waiting for HTTPS");
    let daemon = context.daemon()?;
    let node = daemon.status()?.node;

    let mut hosts = Vec::new();
    for claim in claims {
        let fronts = machines_to_ask(&node, &claim.site.fronts).into_iter();
        let answers = fronts.map(|front| (front, Answer::not_yet("it does not answer", BRIEF))).collect();
        hosts.push(Watched { claim: claim.clone(), answers });
    }

    let began = Instant::now();
    while !open_fronts(&hosts, began.elapsed()).is_empty() {
        // Those that have had their time are asked too, since the certificate that another orders is also theirs.
        for (front, reply) in daemon.ask_each(&open_fronts(&hosts, Duration::ZERO), &request::Report) {
            let Ok((report, _)) = reply else { continue };
            for host in &mut hosts {
                host.update(front, &report.hosts);
            }
        }
        if !open_fronts(&hosts, began.elapsed()).is_empty() {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(hosts.into_iter().map(Watched::into_address).collect())
}

/// Returns the fronts that are still waited for after this time.
fn open_fronts(hosts: &[Watched], waited: Duration) -> Vec<NodeId> {
    let open = hosts.iter().flat_map(|host| &host.answers).filter(|(_, answer)| !answer.is_final(waited));
    let fronts: BTreeSet<NodeId> = open.map(|(front, _)| *front).collect();
    fronts.into_iter().collect()
}

/// Unchanged components count too, so that deploying again shows whether a remedy has helped.
pub(super) fn claims_of(contents: &Contents, session: &Session) -> Vec<Claim> {
    let mut found = Vec::new();
    for component in &contents.unchanged {
        for release in session.predecessors(component, &contents.audience).in_force {
            found.extend(claims::of_release(&release.manifest, &contents.audience, &session.node));
        }
    }
    for manifest in contents.built.iter().map(|part| &part.release.manifest) {
        found.extend(claims::of_release(manifest, &manifest.select, &session.node));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(state: &str, instances: usize, error: Option<&str>) -> Answer {
        let report = serde_json::json!({
            "name": "a.test", "component": "web", "state": state, "instances": instances, "last_error": error,
        });
        Answer::of(&serde_json::from_value(report).unwrap())
    }

    #[test]
    fn only_a_certificate_and_an_instance_count_as_served() {
        assert_eq!(answer("serving", 1, Some("the renewal fails")), Answer::Serves { port: None });
        assert!(!answer("serving", 0, None).is_final(BRIEF));
        assert!(!answer("of_a_later_agent", 1, None).is_final(BRIEF));
        assert!(!answer("no_certificate", 1, None).is_final(FOR_RETRY));
        assert_eq!(answer("no_certificate", 1, Some("wrong DNS")), Answer::not_yet("wrong DNS", FOR_RETRY));
    }
}
