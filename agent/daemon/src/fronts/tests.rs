//! Sites and tables in a fleet of three, in which each machine has a class of its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use groundswell_api::hosts::{BackendOffer, HostPort};
use groundswell_application::{Fleet, Release, Stage};
use groundswell_components::listing::Listing;
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::audience::Select;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::PastRelease;
use groundswell_release::testing::{enrolment, released, small_fleet};
use groundswell_running::service::Overview;
use tokio::sync::watch;

use super::exchange::{Backend, Heard, reachable};
use super::locals::{Local, Locals, Readiness};
use super::routing;
use super::sites::{Role, Site, plan};
use crate::testing::{TestMembers, web};

const TAKES_ALL: &str = "allow.root = true";
const SHOP: &str = "host = 'shop.test'\nhttps.authority = 'own'\n";
const SERVICE: &str = "web shop.test";

fn node(number: u8) -> NodeId {
    enrolment(number).node
}

fn release(component: &str, sequence: u64, machines: &[u8], lines: &str) -> Release {
    let (keys, bundle) = small_fleet();
    let sample = PastRelease::of(released(&bundle, "web", &keys.release).1, &bundle).unwrap();
    let manifest = Manifest {
        component: ComponentName::new(component).unwrap(),
        order: ReleaseOrder { epoch: 0, sequence },
        select: Select { classes: machines.iter().map(u8::to_string).collect(), ..Select::default() },
        definition: Some(format!(
            "run = ['./web']\nports.http = {{ address = 8080, opened_by = 'proxy' }}\n{lines}"
        )),
        ..Manifest::clone(&sample.manifest)
    };
    Release::new(sample.rollout, Arc::new(manifest), Stage::Done)
}

/// Returns the sites of machine 0.
fn sites(releases: &[Release], config: &str) -> Vec<Site> {
    let members = [0_u8, 1, 2].map(|number| Enrolment { class: number.to_string(), ..enrolment(number) });
    plan(&Fleet::new(members.to_vec(), releases.to_vec()), node(0), &TestMembers::new(1).config(0, config))
}

fn roles(releases: &[Release], config: &str) -> Vec<Role> {
    sites(releases, config).into_iter().map(|site| site.role).collect()
}

/// Both other machines claim to be fronts, and to have the service ready.
fn claims() -> Heard {
    let mut heard = Heard::default();
    for number in [1, 2] {
        let key = PublicKey([number; 32]);
        let addresses = vec![SocketAddr::from(([192, 0, 2, number], 443))];
        let services = BTreeMap::from([(SERVICE.to_owned(), true)]);
        heard.callers.insert(node(number), key);
        heard.backends.insert(node(number), Backend { key, addresses, services, is_current: true });
    }
    heard
}

fn local(readiness: Readiness) -> Local {
    Local { address: SocketAddr::from(([127, 0, 0, 1], 8080)), has_proxy: true, readiness }
}

#[test]
fn a_machine_fronts_what_it_may_run_and_the_rest_only_with_consent() {
    let everywhere = [release("web", 1, &[], SHOP)];
    assert_eq!(roles(&everywhere, TAKES_ALL), [Role::Front]);
    assert!(roles(&everywhere, "allow.ports = [8080]").is_empty());
    assert!(roles(&[release("web", 1, &[1], SHOP)], TAKES_ALL).is_empty());

    let chosen = [release("web", 1, &[1], &format!("{SHOP}https.fronts = {{ class = '0' }}"))];
    assert_eq!(roles(&chosen, TAKES_ALL), [Role::Unwilling]);
    assert_eq!(roles(&chosen, "front.for_others = true"), [Role::Front]);
}

#[test]
fn a_name_ends_only_where_a_release_without_it_is_done() {
    let after = |next| roles(&[release("web", 1, &[], SHOP), next], TAKES_ALL);
    assert_eq!(after(Release { stage: Stage::UnderWay, ..release("web", 2, &[], "") }), [Role::Front]);
    assert_eq!(after(release("web", 2, &[1], "")), [Role::Front]);
    assert!(after(release("web", 2, &[0], "")).is_empty());
}

#[test]
fn a_front_has_all_paths_of_its_name_and_one_component_for_each() {
    let api = SHOP.replace("shop.test", "shop.test/api");
    let releases =
        [release("api", 1, &[1], &api), release("web", 1, &[0], SHOP), release("www", 1, &[0], SHOP)];
    let sites = sites(&releases, TAKES_ALL);
    let table = routing::table(&sites, &Locals::new(), &Heard::default());
    assert_eq!(Vec::from_iter(table.names["shop.test"].paths.keys()), ["", "/api"]);
    assert_eq!(table.names["shop.test"].paths[""], SERVICE);
    assert!(sites.iter().any(|site| !site.holds_host()));
}

#[test]
fn a_route_moves_only_to_a_target_that_is_ready() {
    let targets = |releases: &[Release], ready: &[&str]| {
        let locals =
            ready.iter().map(|name| (ComponentName::new(name).unwrap(), local(Readiness::Ready))).collect();
        let table = routing::table(&sites(releases, TAKES_ALL), &locals, &Heard::default());
        Vec::from_iter(table.names["shop.test"].paths.values().cloned())
    };
    let under_way = |release: Release| Release { stage: Stage::UnderWay, ..release };

    let mut renamed = vec![release("web", 1, &[], SHOP), release("www", 1, &[], SHOP)];
    assert_eq!(targets(&renamed, &["www"]), [SERVICE], "a failure gives no host away");
    renamed.push(under_way(release("web", 2, &[], "")));
    assert_eq!(targets(&renamed, &["web", "www"]), [SERVICE]);
    assert_eq!(targets(&renamed, &["www"]), ["www shop.test"]);

    let api = SHOP.replace("shop.test", "shop.test/api");
    let split = [release("web", 1, &[], SHOP), under_way(release("api", 1, &[], &api))];
    assert_eq!(targets(&split, &["web"]), [SERVICE]);
    assert_eq!(targets(&split, &["web", "api"]), [SERVICE, "api shop.test/api"]);
}

#[test]
fn a_member_outside_the_audience_neither_gets_requests_nor_may_send_any() {
    let sites = sites(&[release("web", 1, &[0, 1], SHOP)], TAKES_ALL);
    let table = routing::table(&sites, &Locals::from([(web(), local(Readiness::Ready))]), &claims());
    let service = &table.services[SERVICE];
    assert_eq!(service.callers, [[1_u8; 32]]);
    assert_eq!(Vec::from_iter(service.remote.iter().map(|peer| peer.key)), [[1_u8; 32]]);
}

#[test]
fn a_silent_backend_is_the_last_resort() {
    let sites = sites(&[release("web", 1, &[], SHOP)], TAKES_ALL);
    let remote = |heard: &Heard| -> Vec<u8> {
        let table = routing::table(&sites, &Locals::new(), heard);
        table.services[SERVICE].remote.iter().map(|peer| peer.key[0]).collect()
    };
    let mut heard = claims();
    heard.backends.get_mut(&node(1)).unwrap().is_current = false;
    assert_eq!(remote(&heard), [2]);
    heard.backends.get_mut(&node(2)).unwrap().services.clear();
    assert_eq!(remote(&heard), [1]);
}

#[test]
fn an_instance_keeps_its_place_across_an_agents_start_and_its_own_restart() {
    let mut status = ComponentStatus::default();
    let inherited = Some(local(Readiness::Inherited));
    assert_eq!(Local::next(inherited, &status, true), inherited);
    assert_eq!(Local::next(inherited, &status, false), Some(local(Readiness::Unready)));

    status.listing = Listing::Leaving;
    status.overview = Some(watch::channel(Overview::default()).1);
    assert_eq!(Local::next(inherited, &status, false), None, "its version has no host");
    status.traits.host_port = Some(HostPort { name: "http".to_owned(), has_proxy: true });
    assert_eq!(Local::next(inherited, &status, false), Some(local(Readiness::Leaving)));
}

#[test]
fn an_instance_of_the_agent_before_gets_no_requests_once_its_replica_has_ended() {
    let mut status = ComponentStatus::default();
    status.is_open = true;
    let inherited = Some(local(Readiness::Inherited));
    assert_eq!(Local::next(inherited, &status, true), Some(local(Readiness::Unready)));
}

#[test]
fn a_backend_is_tried_at_its_links_address_first_and_never_on_this_machines_loopback() {
    let offer = BackendOffer {
        ports: ["0.0.0.0:443", "[::]:443"].map(|text| text.parse().unwrap()).to_vec(),
        addresses: ["127.0.0.1", "2001:db8::5", "192.0.2.5"].map(|text| text.parse().unwrap()).to_vec(),
        ..BackendOffer::default()
    };
    let found = reachable(&offer, "192.0.2.5".parse().ok());
    assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), ["192.0.2.5:443", "[2001:db8::5]:443"]);
}
