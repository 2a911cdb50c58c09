//! Expands `${NAME}` in commands and environments, and names the variables of ports.

use std::collections::BTreeMap;

use groundswell_release::definition::variable_name;

/// Returns `SWELL_PORT_NAME` and `SWELL_ADDRESS_NAME` for a port, with their values.
pub fn port_variables(name: &str, address: std::net::SocketAddr) -> [(String, String); 2] {
    [
        (variable_name("SWELL_PORT", name), address.port().to_string()),
        (variable_name("SWELL_ADDRESS", name), address.to_string()),
    ]
}

/// Replaces each `${NAME}` by its value. Unknown names are left for the program, which may be a shell.
pub fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let mut parts = text.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let known = part.split_once('}').and_then(|(name, rest)| Some([variables.get(name)?.as_str(), rest]));
        expanded.extend(known.unwrap_or(["${", part]));
    }
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_variables_are_expanded_and_only_once() {
        let variables = BTreeMap::from([("A".to_owned(), "${A}/x".to_owned())]);
        assert_eq!(expand("-${A}${B} $A ${A", &variables), "-${A}/x${B} $A ${A");
    }
}
