//! Validates a roster file field by field, so that errors name the node and the field.

use groundswell_protocol::trust::names::is_label;
use groundswell_simulator::scenario::notation::nearest;
use serde_json::{Map, Value};

/// Labels that every node has.
const LABELS: [&str; 3] = ["zone", "ring", "class"];

/// Every node field that `swell fleet show --json` prints.
const FIELDS: [&str; 5] = ["node", "zone", "ring", "class", "elector"];

/// Normalises a roster to a JSON list of nodes with trimmed, valid labels.
pub(super) fn clean(text: &str) -> Result<String, String> {
    let roster: Value = serde_json::from_str(text).map_err(|error| format!("it is not JSON: {error}"))?;
    let nodes = match &roster {
        Value::Array(nodes) => nodes,
        Value::Object(shown) => field(shown, "nodes")?.as_array().ok_or("`nodes` is not a list")?,
        _ => return Err("it is neither a list of nodes nor an object that has one".to_owned()),
    };
    let nodes: Result<Vec<Value>, String> = (1..)
        .zip(nodes)
        .map(|(number, node)| clean_node(node).map_err(|why| format!("node {number} of its list: {why}")))
        .collect();
    Ok(Value::Array(nodes?).to_string())
}

fn clean_node(node: &Value) -> Result<Value, String> {
    let Value::Object(node) = node else { return Err("it is not an object with labels".to_owned()) };
    let mut cleaned = Map::new();
    for name in LABELS {
        let label = field(node, name)?.as_str().ok_or_else(|| format!("`{name}` is not a string"))?.trim();
        if !is_label(label) {
            return Err(format!("`{name}` is {label:?}: a label is a short word without spaces"));
        }
        cleaned.insert(name.to_owned(), label.into());
    }
    let elector = field(node, "elector")?;
    if !elector.is_boolean() {
        return Err(format!("`elector` is {elector}: write true or false"));
    }
    cleaned.insert("elector".to_owned(), elector.clone());
    Ok(Value::Object(cleaned))
}

fn field<'a>(object: &'a Map<String, Value>, name: &str) -> Result<&'a Value, String> {
    object.get(name).ok_or_else(|| {
        // A valid field name is not a typo for another.
        let is_free = |written: &&String| name == "nodes" || !FIELDS.contains(&written.as_str());
        let written = object.keys().filter(is_free).find(|written| nearest(written, &[name]).is_some());
        let hint = written.map(|written| format!("; is `{written}` meant for it?")).unwrap_or_default();
        format!("`{name}` is missing{hint}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = r#"{"node": "ab", "zone": "a", "ring": "r", "class": "c", "elector": true}"#;

    #[test]
    fn spaces_around_a_label_do_not_matter() {
        let with_spaces = NODE.replace("\"a\"", "\" a \"");
        assert_eq!(clean(&format!("[{with_spaces}]")), clean(&format!("{{\"nodes\": [{NODE}]}}")));
    }

    #[test]
    fn errors_name_the_node_and_the_likely_typo() {
        for (from, to, why) in [
            ("zone", "zoen", "node 2 of its list: `zone` is missing; is `zoen` meant for it?"),
            ("\"a\"", "\"rack 7\"", "`zone` is \"rack 7\": a label"),
            ("true", "\"yes\"", "`elector` is \"yes\": write true or false"),
        ] {
            let error = clean(&format!("[{NODE}, {}]", NODE.replace(from, to))).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        assert!(clean("{\"node\": []}").unwrap_err().contains("is `node` meant"));
        assert!(clean("zone;ring").unwrap_err().contains("not JSON"));
    }
}
