//! Plans for networks that the tests with real packets do not have.

use std::collections::BTreeSet;
use std::net::IpAddr;

use groundswell_api::calls::firewall::{AdmittingPort, Introduction};
use groundswell_components::tenants::{ClosedPort, Tenant};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::NetworkPolicy;
use groundswell_running::firewall::Destination;

use super::known::{AllTenants, Delivery, Known, Member};
use super::plan::plan;

fn name(text: &str) -> ComponentName {
    ComponentName::new(text).unwrap()
}

fn addresses(text: &str) -> BTreeSet<IpAddr> {
    text.split(' ').map(|word| word.parse().unwrap()).collect()
}

fn policy() -> NetworkPolicy {
    NetworkPolicy {
        applications: [name("web")].into(),
        networks: vec!["10.8.0.0/16".parse().unwrap()],
        ..NetworkPolicy::default()
    }
}

fn member(own: &str, link: &str) -> Member {
    let introduction = Introduction {
        addresses: addresses(own),
        ports: Vec::new(),
        can_filter: true,
        is_router: false,
        filtered: [5432].into(),
    };
    Member { introduction: Some(introduction), link: link.parse().ok(), ..Member::default() }
}

fn database(policy: NetworkPolicy) -> AllTenants {
    let port = ClosedPort {
        name: "sql".to_owned(),
        address: "0.0.0.0:5432".parse().unwrap(),
        policy: Some(policy),
        front: None,
        is_bound_by_program: true,
        inside: None,
    };
    AllTenants::from([(name("db"), Tenant { ports: vec![port], ..Tenant::default() })])
}

#[test]
fn a_port_for_its_environment_admits_all_programs_of_those_machines() {
    let tenants = database(NetworkPolicy { environment: true, ..NetworkPolicy::default() });
    let mut known = Known { environment: Some([PublicKey([1; 32])].into()), ..Known::default() };
    known.members.insert(PublicKey([1; 32]), member("10.0.0.1", "10.0.0.1"));
    known.members.insert(PublicKey([2; 32]), member("10.0.0.2", "10.0.0.2"));
    let admitted = plan(&tenants, &known).ruleset.rules.remove(0).admitted;
    assert!(admitted.all_users);
    assert_eq!(admitted.members, addresses("10.0.0.1"));
}

#[test]
fn a_machine_that_cannot_filter_is_kept_out_if_it_would_bring_strangers() {
    let strict = NetworkPolicy { is_strict: true, ..policy() };
    let environment = NetworkPolicy { environment: true, ..strict.clone() };
    for (policy, is_router, is_admitted) in [
        (policy(), true, true),
        (strict, false, false),
        (environment.clone(), false, true),
        (environment, true, false),
    ] {
        let said = Introduction { addresses: addresses("10.0.0.1"), is_router, ..Introduction::default() };
        let mut known = Known::default();
        known.clients.insert(name("web"), [PublicKey([1; 32])].into());
        known.members.insert(PublicKey([1; 32]), Member { introduction: Some(said), ..Member::default() });
        let admitted = plan(&database(policy.clone()), &known).ruleset.rules.remove(0).admitted;
        assert_eq!(!admitted.members.is_empty(), is_admitted, "{policy:?}, router: {is_router}");
    }
}

#[test]
fn a_nat_is_admitted_unless_another_member_is_seen_behind_it() {
    let tenants = database(policy());
    let mut known = Known::default();
    known.clients.insert(name("web"), [PublicKey([1; 32])].into());
    known.members.insert(PublicKey([1; 32]), member("10.0.0.1", "192.0.2.1"));
    let admitted = |known: &Known| plan(&tenants, known).ruleset.rules.remove(0).admitted.members;

    known.members.insert(PublicKey([2; 32]), member("10.0.0.1 192.0.2.1", "192.0.2.2"));
    assert_eq!(admitted(&known), addresses("10.0.0.1 192.0.2.1"), "a mere claim shuts nobody out");
    known.members.insert(PublicKey([2; 32]), member("10.0.0.2", "192.0.2.1"));
    assert_eq!(admitted(&known), addresses("10.0.0.1"));
    known.members.insert(PublicKey([2; 32]), member("10.0.0.1", "10.0.0.1"));
    assert_eq!(admitted(&known), addresses("10.0.0.1 192.0.2.1"), "the former owner of an address is gone");

    for said in known.members.values_mut().flat_map(|member| &mut member.introduction) {
        said.filtered.clear();
    }
    assert!(admitted(&known).is_empty(), "it has not confirmed the port");
}

#[test]
fn programs_are_kept_only_from_a_server_of_their_environment_that_no_range_opens_to_them() {
    let mut server = member("10.0.0.1 10.8.0.1 192.168.122.1", "10.0.0.1");
    let port = AdmittingPort { component: name("db"), number: 5432, address: None, policy: policy() };
    server.introduction.as_mut().unwrap().ports.push(port);
    server.sources.insert("10.8.0.1".parse().unwrap(), "10.8.0.2".parse().unwrap());
    let mut known = Known { addresses: addresses("10.0.0.2 10.8.0.2 192.168.122.1"), ..Known::default() };
    known.members.insert(PublicKey([1; 32]), server.clone());
    let rules = plan(&AllTenants::new(), &known).ruleset.rules;
    assert_eq!(rules[0].destination, Destination::Member(addresses("10.0.0.1")));
    assert_eq!(rules[0].admitted.guests, policy().networks);

    server.other_environment = Some("staging".to_owned());
    known.members.insert(PublicKey([1; 32]), server);
    assert!(plan(&AllTenants::new(), &known).ruleset.is_empty());
}

#[test]
fn a_confirmation_does_not_count_while_its_withdrawal_is_under_way() {
    let without_ports = Introduction::default();
    for delivery in [Delivery::NotSent, Delivery::Unanswered, Delivery::Answered] {
        let said = Introduction { can_filter: true, filtered: [5432].into(), ..Introduction::default() };
        let mut member = Member { introduction: Some(said), ..Member::default() };
        assert!(member.has_confirmed(5432));
        member.withdrawn = member.withdrawn_by(&without_ports, &without_ports);
        assert!(!member.has_confirmed(5432));
        member.end_call(delivery);
        assert_eq!(member.has_confirmed(5432), delivery == Delivery::NotSent);
    }
}
