//! The names under `swell.internal`, and their records.
//!
//! | name | means |
//! |---|---|
//! | `web`, `_web._tcp` | the component's first port |
//! | `_metrics._tcp.web` | its port `metrics` |
//! | `web.staging.ring` | the instances of one ring, in place of `web` in any of these |
//! | `0a000005.addr` | the address 10.0.0.5, as the target of an SRV record |

use std::net::{IpAddr, SocketAddr};

use data_encoding::HEXLOWER;
use groundswell_api::discovery::Instance;
use groundswell_protocol::trust::names::ComponentName;
use hickory_proto::rr::rdata::{A, AAAA, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};

const DOMAIN: &str = "swell.internal.";
/// The seconds for which an answer holds, also that a name is absent. An instance waits for longer before it stops.
const TTL: u32 = 1;
/// The weight in SRV records, which HAProxy divides by 256.
const WEIGHT: u16 = 256;

/// What a name stands for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Component {
        component: ComponentName,
        ring: Option<String>,
        port: Option<String>,
    },
    Address(IpAddr),
    /// `swell.internal` itself.
    Domain,
    Nothing,
    /// Not under `swell.internal`.
    Foreign,
}

pub(super) fn meaning(name: &Name) -> Meaning {
    let labels: Vec<String> =
        name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let Some(labels) = labels.strip_suffix(&["swell", "internal"]) else { return Meaning::Foreign };
    if let [digits, "addr"] = labels
        && let Some(ip) = address_of(digits)
    {
        return Meaning::Address(ip);
    }
    let (labels, ring) = match labels {
        [] => return Meaning::Domain,
        [labels @ .., ring, "ring"] if !labels.is_empty() => (labels, Some((*ring).to_owned())),
        _ => (labels, None),
    };
    let plain = |label: &str| label.trim_prefix('_').to_owned();
    let (component, port) = match labels {
        [component, "_tcp"] => (plain(component), None),
        [port, "_tcp", component @ ..] => (component.join("."), Some(plain(port))),
        _ => (labels.join("."), None),
    };
    ComponentName::new(&component).map_or(Meaning::Nothing, |component| Meaning::Component {
        component,
        ring,
        port,
    })
}

/// Returns whether names may exist below this one. NXDOMAIN for it would tell resolvers that none does.
pub(super) fn may_have_children(name: &Name) -> bool {
    let text = name.to_ascii().to_ascii_lowercase();
    let labels: Vec<&str> = text.split_terminator('.').collect();
    matches!(labels[..], ["_tcp", ..] | ["addr" | "ring", _, _] | [_, "ring", _, _])
}

fn address_of(digits: &str) -> Option<IpAddr> {
    let bytes = HEXLOWER.decode(digits.as_bytes()).ok()?;
    <[u8; 4]>::try_from(&*bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from))
        .ok()
}

fn name_of(ip: IpAddr) -> Option<Name> {
    let digits = match ip {
        IpAddr::V4(ip) => HEXLOWER.encode(&ip.octets()),
        IpAddr::V6(ip) => HEXLOWER.encode(&ip.octets()),
    };
    Name::from_ascii(format!("{digits}.addr.{DOMAIN}")).ok()
}

pub(super) fn address_record(name: &Name, ip: IpAddr) -> Record {
    let data = match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    };
    Record::from_rdata(name.clone(), TTL, data)
}

/// Tells caches how long an answer without records holds.
pub(super) fn authority() -> Option<Record> {
    let domain = Name::from_ascii(DOMAIN).ok()?;
    let data = SOA::new(domain.clone(), domain.clone(), 1, 3600, 600, 86_400, TTL);
    Some(Record::from_rdata(domain, TTL, RData::SOA(data)))
}

/// One record of a response.
#[derive(PartialEq)]
pub(super) struct Answer {
    pub(super) record: Record,
    /// The address of an SRV record's target, which saves a second query.
    pub(super) additional: Option<Record>,
}

/// Returns an answer for each instance that has one of this `kind`. `turn` rotates those that are equally near.
pub(super) fn records(
    name: &Name,
    kind: RecordType,
    mut instances: Vec<Instance>,
    port: Option<&str>,
    turn: usize,
) -> Vec<Answer> {
    for equally_near in instances.chunk_by_mut(|left, right| left.distance == right.distance) {
        equally_near.rotate_left(turn % equally_near.len());
    }

    let mut answers = Vec::new();
    for instance in &instances {
        if let Some(answer) = answer_for(name, kind, instance, port)
            && !answers.contains(&answer)
        {
            answers.push(answer);
        }
    }
    answers
}

/// Makes the answer for the instance's `port`, or for its first.
fn answer_for(name: &Name, kind: RecordType, instance: &Instance, port: Option<&str>) -> Option<Answer> {
    let wanted = port.unwrap_or(&instance.ports.first()?.name);
    let mut ports = instance.ports.iter().filter(|port| port.name.eq_ignore_ascii_case(wanted));
    if kind == RecordType::SRV {
        return service_answer(name, ports.next()?.address);
    }
    let mut records = ports.map(|port| address_record(name, port.address.ip()));
    let record = records.find(|record| record.record_type() == kind)?;
    Some(Answer { record, additional: None })
}

fn service_answer(name: &Name, address: SocketAddr) -> Option<Answer> {
    let target = name_of(address.ip())?;
    let data = RData::SRV(SRV::new(0, WEIGHT, address.port(), target.clone()));
    Some(Answer {
        record: Record::from_rdata(name.clone(), TTL, data),
        additional: Some(address_record(&target, address.ip())),
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn names_mean_a_component_with_its_ring_and_port() {
        let of = |name: &str| meaning(&Name::from_ascii(name).unwrap());
        let component = |name, ring: Option<&str>, port: Option<&str>| Meaning::Component {
            component: ComponentName::new(name).unwrap(),
            ring: ring.map(str::to_owned),
            port: port.map(str::to_owned),
        };
        assert_eq!(of("WEB.Swell.internal."), component("web", None, None));
        assert_eq!(of("_web._tcp.swell.internal"), component("web", None, None));
        assert_eq!(of("_admin._tcp.shop.web.swell.internal"), component("shop.web", None, Some("admin")));
        assert_eq!(of("_web._tcp.staging.ring.swell.internal"), component("web", Some("staging"), None));
        assert_eq!(of("shop.addr.swell.internal"), component("shop.addr", None, None));
        assert_eq!(of("_tcp.swell.internal"), Meaning::Nothing);
        let has_children =
            |name| may_have_children(&Name::from_ascii(format!("{name}.swell.internal.")).unwrap());
        assert!(["_tcp", "_tcp.web", "Ring", "staging.ring", "addr"].into_iter().all(has_children));
        assert!(!["web", "web.staging.ring", "_web._tcp"].into_iter().any(has_children));
        assert_eq!(of("web.swell.internal.example.org"), Meaning::Foreign);
        for ip in ["10.0.0.5", "fd00::5"].map(|ip| ip.parse().unwrap()) {
            assert_eq!(meaning(&name_of(ip).unwrap()), Meaning::Address(ip));
        }
    }
}
