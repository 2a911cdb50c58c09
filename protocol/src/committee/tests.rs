use super::handover::{Adoptions, Predecessor};
use super::*;
use crate::digest::Digest;
use crate::identity::PublicKey;
use crate::trust::census::Enrolment;
use crate::trust::inventory::Description;

fn node(number: u8) -> NodeId {
    PublicKey([number; 32])
}

/// Each letter is a machine and names its ring. Those in capitals are no voters.
fn census(machines: &str) -> Census {
    let enrol = |(number, letter): (u8, char)| Enrolment {
        node: node(number),
        zone: "default".to_owned(),
        ring: letter.to_ascii_lowercase().to_string(),
        class: "default".to_owned(),
        elector: letter.is_lowercase(),
        description: Description::default(),
    };
    let members: Vec<Enrolment> = (0..).zip(machines.chars()).map(enrol).collect();
    Census { needs_agent: OWN_VOTERS_SINCE, ..Census::new(1, 1, Digest([0; 32]), &members) }
}

fn numbers(nodes: &[NodeId]) -> Vec<u8> {
    nodes.iter().map(|node| node.0[0]).collect()
}

#[test]
fn an_environment_uses_outsiders_only_without_voters_or_to_break_a_tie() {
    let cases: [(&str, &[u8]); 5] =
        [("ssp", &[2]), ("sspp", &[0, 2, 3]), ("pp", &[0, 1]), ("spspp", &[1, 3, 4]), ("sPt", &[0, 2])];
    for (machines, expected) in cases {
        for committee in [Committee::SeatGrantors, Committee::DutyGrantors, Committee::Witnesses] {
            assert_eq!(numbers(&committee.members_in(&census(machines), "p")), expected, "{machines}");
        }
    }
}

#[test]
fn a_census_that_the_previous_agent_reads_keeps_its_committees() {
    let shared = Census { needs_agent: AgentVersion::PREVIOUS, ..census("ssp") };
    assert_eq!(numbers(&Committee::SeatGrantors.members_in(&shared, "p")), [0, 1, 2]);
    assert_eq!(numbers(&failover_voters(&shared, "p")), [0, 1, 2]);
}

#[test]
fn devices_and_takeovers_find_machines_of_their_own_environment() {
    assert!(Committee::Hubs.members(&census("ssssssssp")).contains(&node(8)));
    assert_eq!(numbers(&failover_voters(&census("ssPp"), "p")), [3, 2, 0]);
    assert_eq!(numbers(&failover_voters(&census("ssppp"), "p")), [2, 3, 4]);
}

#[test]
fn a_predecessor_is_awaited_while_it_could_find_a_majority() {
    let newest = census("pppp");
    // The last of them was retired.
    let old = Predecessor { members: (0..5).map(node).collect(), replaced_by: 7 };
    let mut adoptions = Adoptions::default();
    assert!(adoptions.raise(node(0), 7) && adoptions.raise(node(1), 6));
    assert_eq!(numbers(&old.awaited(&adoptions, &newest)), [1, 2, 3]);

    assert!(adoptions.raise(node(1), 8) && !adoptions.raise(node(1), 7));
    assert_eq!(old.awaited(&adoptions, &newest), []);
}
