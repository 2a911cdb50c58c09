//! Reads the output of `swell fleet show --json` into scenario groups.
//!
//! It is read field by field, so that errors name the node and the field.

use std::collections::BTreeMap;

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::names::is_label;
use serde_json::{Map, Value};

use crate::scenario::notation::nearest;
use crate::scenario::{Group, NODES_MAX};

/// Every node field that `swell fleet show --json` prints.
const FIELDS: [&str; 5] = ["node", "zone", "ring", "class", "elector"];

/// Why a file is no roster.
#[derive(Debug, thiserror::Error)]
pub enum BadRoster {
    #[error("it is not JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("it is neither a list of nodes nor an object that has one")]
    NoNodes,
    #[error("`nodes` is not a list")]
    NoList,
    #[error("node {number} of its list: {why}")]
    Node { number: usize, why: Box<BadRoster> },
    #[error("it is not an object with labels")]
    NoObject,
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("`{name}` is missing; is `{written}` meant for it?")]
    Misspelt { name: &'static str, written: String },
    #[error("`{0}` is not a string")]
    NoString(&'static str),
    #[error("`{name}` is {label:?}: a label is a short word without spaces")]
    Label { name: &'static str, label: String },
    #[error("`elector` is {0}: write true or false")]
    Elector(Value),
    #[error("it has {0} nodes; 1 to {NODES_MAX} can be simulated")]
    Size(usize),
    #[error("none of its nodes is an elector: no release could ever open")]
    NoElector,
}

/// An enrolled node. Its key does not matter: simulated machines have their own.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Enrolled {
    zone: String,
    ring: String,
    class: String,
    elector: bool,
}

/// Parses the whole output, or just its list of nodes, and groups nodes that have the same labels.
pub fn read_roster(text: &str) -> Result<Vec<Group>, BadRoster> {
    let roster: Value = serde_json::from_str(text)?;
    let written = match &roster {
        Value::Array(nodes) => nodes,
        Value::Object(shown) => field(shown, "nodes")?.as_array().ok_or(BadRoster::NoList)?,
        _ => return Err(BadRoster::NoNodes),
    };
    let mut nodes = Vec::new();
    for (number, node) in (1..).zip(written) {
        nodes.push(read_node(node).map_err(|why| BadRoster::Node { number, why: Box::new(why) })?);
    }

    if nodes.is_empty() || nodes.len() > NODES_MAX as usize {
        return Err(BadRoster::Size(nodes.len()));
    }
    if !nodes.iter().any(|node| node.elector) {
        return Err(BadRoster::NoElector);
    }
    Ok(grouped(nodes))
}

fn read_node(node: &Value) -> Result<Enrolled, BadRoster> {
    let Value::Object(node) = node else { return Err(BadRoster::NoObject) };
    let zone = read_label(node, "zone")?;
    let ring = read_label(node, "ring")?;
    let class = read_label(node, "class")?;
    let elector = field(node, "elector")?;
    let elector = elector.as_bool().ok_or_else(|| BadRoster::Elector(elector.clone()))?;
    Ok(Enrolled { zone, ring, class, elector })
}

fn read_label(node: &Map<String, Value>, name: &'static str) -> Result<String, BadRoster> {
    let label = field(node, name)?.as_str().ok_or(BadRoster::NoString(name))?.trim().to_owned();
    if !is_label(&label) {
        return Err(BadRoster::Label { name, label });
    }
    Ok(label)
}

fn field<'a>(object: &'a Map<String, Value>, name: &'static str) -> Result<&'a Value, BadRoster> {
    object.get(name).ok_or_else(|| {
        // A valid field name is not a typo for another.
        let is_free = |written: &&String| name == "nodes" || !FIELDS.contains(&written.as_str());
        let written = object.keys().filter(is_free).find(|written| nearest(written, &[name]).is_some());
        match written {
            Some(written) => BadRoster::Misspelt { name, written: written.clone() },
            None => BadRoster::Missing(name),
        }
    })
}

/// Groups the members of a census that have the same labels.
pub fn groups_of(members: &[Enrolment]) -> Vec<Group> {
    let labels = |Enrolment { zone, ring, class, elector, .. }| Enrolled { zone, ring, class, elector };
    grouped(members.iter().cloned().map(labels))
}

fn grouped(nodes: impl IntoIterator<Item = Enrolled>) -> Vec<Group> {
    let mut groups: BTreeMap<Enrolled, u32> = BTreeMap::new();
    for node in nodes {
        *groups.entry(node).or_default() += 1;
    }
    let group = |(node, nodes): (Enrolled, u32)| Group {
        nodes,
        zone: node.zone,
        ring: node.ring,
        class: node.class,
        elector: node.elector,
    };
    groups.into_iter().map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = r#"{"node": "ab", "zone": "a", "ring": "r", "class": "c", "elector": true}"#;

    #[test]
    fn spaces_around_a_label_do_not_matter() {
        let with_spaces = NODE.replace("\"a\"", "\" a \"");
        assert_eq!(
            read_roster(&format!("[{with_spaces}]")).unwrap(),
            read_roster(&format!("{{\"nodes\": [{NODE}]}}")).unwrap()
        );
    }

    #[test]
    fn errors_name_the_node_and_the_likely_typo() {
        for (from, to, why) in [
            ("zone", "zoen", "node 2 of its list: `zone` is missing; is `zoen` meant for it?"),
            ("\"a\"", "\"rack 7\"", "`zone` is \"rack 7\": a label"),
            ("true", "\"yes\"", "`elector` is \"yes\": write true or false"),
        ] {
            let error =
                read_roster(&format!("[{NODE}, {}]", NODE.replace(from, to))).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(read_roster("{\"node\": []}").unwrap_err().to_string().contains("is `node` meant"));
        assert!(read_roster("zone;ring").unwrap_err().to_string().contains("not JSON"));
    }
}
