//! Validates a roster file field by field, so that errors name the node and the field.

use groundswell_protocol::trust::names::is_label;
use groundswell_simulator::scenario::notation::nearest;
use serde_json::{Map, Value};

/// Labels that every node has.
const LABELS: [&str; 3] = ["zone", "ring", "class"];

/// Every node field that `swell fleet show --json` prints.
const FIELDS: [&str; 5] = ["node", "zone", "ring", "class", "elector"];

/// Why a file is no roster.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadRoster {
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
}

/// Normalises a roster to a JSON list of nodes with trimmed, valid labels.
pub(super) fn clean(text: &str) -> Result<String, BadRoster> {
    let roster: Value = serde_json::from_str(text)?;
    let nodes = match &roster {
        Value::Array(nodes) => nodes,
        Value::Object(shown) => field(shown, "nodes")?.as_array().ok_or(BadRoster::NoList)?,
        _ => return Err(BadRoster::NoNodes),
    };
    let nodes: Result<Vec<Value>, BadRoster> = (1..)
        .zip(nodes)
        .map(|(number, node)| clean_node(node).map_err(|why| BadRoster::Node { number, why: Box::new(why) }))
        .collect();
    Ok(Value::Array(nodes?).to_string())
}

fn clean_node(node: &Value) -> Result<Value, BadRoster> {
    let Value::Object(node) = node else { return Err(BadRoster::NoObject) };
    let mut cleaned = Map::new();
    for name in LABELS {
        let label = field(node, name)?.as_str().ok_or(BadRoster::NoString(name))?.trim();
        if !is_label(label) {
            return Err(BadRoster::Label { name, label: label.to_owned() });
        }
        cleaned.insert(name.to_owned(), label.into());
    }
    let elector = field(node, "elector")?;
    if !elector.is_boolean() {
        return Err(BadRoster::Elector(elector.clone()));
    }
    cleaned.insert("elector".to_owned(), elector.clone());
    Ok(Value::Object(cleaned))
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

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = r#"{"node": "ab", "zone": "a", "ring": "r", "class": "c", "elector": true}"#;

    #[test]
    fn spaces_around_a_label_do_not_matter() {
        let with_spaces = NODE.replace("\"a\"", "\" a \"");
        assert_eq!(
            clean(&format!("[{with_spaces}]")).unwrap(),
            clean(&format!("{{\"nodes\": [{NODE}]}}")).unwrap()
        );
    }

    #[test]
    fn errors_name_the_node_and_the_likely_typo() {
        for (from, to, why) in [
            ("zone", "zoen", "node 2 of its list: `zone` is missing; is `zoen` meant for it?"),
            ("\"a\"", "\"rack 7\"", "`zone` is \"rack 7\": a label"),
            ("true", "\"yes\"", "`elector` is \"yes\": write true or false"),
        ] {
            let error = clean(&format!("[{NODE}, {}]", NODE.replace(from, to))).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(clean("{\"node\": []}").unwrap_err().to_string().contains("is `node` meant"));
        assert!(clean("zone;ring").unwrap_err().to_string().contains("not JSON"));
    }
}
