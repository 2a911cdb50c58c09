//! Shows how to write a port's `from` or a `trusted_proxies`, in the kind of file that a release was made from.

use groundswell_application::Release;
use groundswell_project::compose::Mark;
use groundswell_release::definition::Port;

fn compose_service(release: &Release) -> Option<String> {
    Some(Mark::parse(release.manifest.definition.as_deref()?)?.service.to_string())
}

/// Says where the lines go.
pub fn place(release: &Release) -> String {
    match compose_service(release) {
        Some(service) => format!("in the x-swell block of the service {service}"),
        None if release.definition.application.is_some() => {
            "in its process's table of component.toml".to_owned()
        }
        None => "in component.toml".to_owned(),
    }
}

/// Returns the line that gives the port the word `clients` as its `from`.
pub fn from(release: &Release, port: &Port, clients: &str) -> String {
    if compose_service(release).is_some() {
        return format!("from: {{ \"{}\": {clients} }}", port.address.port());
    }
    // The whole entry is shown, since the file has none for a port that comes from an image's EXPOSE.
    let keys = written_keys(release.manifest.definition.as_deref().unwrap_or_default(), port);
    format!("ports.{} = {{ {keys}, from = \"{clients}\" }}", port.name)
}

/// Returns the line that trusts the proxies in `list`, which is written as in TOML.
pub(crate) fn trusted_proxies(release: &Release, list: &str) -> String {
    let separator = if compose_service(release).is_some() { ":" } else { " =" };
    format!("trusted_proxies{separator} {list}")
}

/// Returns the other keys that a definition has for a port, since an entry without them would mean something else.
fn written_keys(definition: &str, port: &Port) -> String {
    let file: toml::Table = definition.parse().unwrap_or_default();
    let Some(toml::Value::Table(entry)) = file.get("ports").and_then(|ports| ports.get(&port.name)) else {
        return format!("address = \"{}\"", port.address);
    };
    let others = entry.iter().filter(|(key, _)| *key != "from");
    Vec::from_iter(others.map(|(key, value)| format!("{key} = {value}"))).join(", ")
}

#[cfg(test)]
mod tests {
    use groundswell_release::definition::Definition;

    use super::*;

    #[test]
    fn the_line_keeps_the_other_keys_of_a_port() {
        let text = "run = ['a']\nports.db = { address = 11211, opened_by = 'program', from = [] }";
        let port = Definition::parse(text).unwrap().ports.remove(0);
        assert_eq!(written_keys(text, &port), "address = 11211, opened_by = \"program\"");
    }
}
