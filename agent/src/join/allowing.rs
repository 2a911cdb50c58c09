//! `swell join --allow`: writes permissions into `agent.toml`.

use groundswell_release::definition::values::Capability;
use groundswell_release::nearest::nearest;
use toml_edit::{Array, DocumentMut, InlineTable, Item, TableLike};

/// Each with its key in `allow`, and its item if that is a list.
const WORDS: [(&str, &str, Option<&str>); 9] = [
    ("containers", "images", None),
    ("privileged", "privileged", None),
    ("engine-socket", "engine_socket", None),
    ("gpus", "gpus", None),
    ("host-network", "host_namespaces", Some("network")),
    ("host-pid", "host_namespaces", Some("pid")),
    ("host-ipc", "host_namespaces", Some("ipc")),
    ("host-uts", "host_namespaces", Some("uts")),
    ("host-cgroup", "host_namespaces", Some("cgroup")),
];

#[derive(Clone, Debug)]
pub(super) struct Permission {
    key: &'static str,
    item: Option<String>,
}

pub(super) fn parse(text: &str) -> Result<Permission, String> {
    let word = text.to_lowercase().replace('_', "-");
    let word = if ["images", "container", "docker", "podman"].contains(&word.as_str()) {
        "containers"
    } else {
        &word
    };
    let listed = |key, item: &str| Ok(Permission { key, item: Some(item.to_owned()) });
    match WORDS.iter().find(|(own, ..)| *own == word) {
        Some((_, key, item)) => Ok(Permission { key, item: item.map(str::to_owned) }),
        None if text.starts_with("/dev/") || text.contains('=') => listed("devices", text),
        None if text.starts_with('/') => listed("paths", text),
        None => match Capability::try_from(toml::Value::from(text)) {
            Ok(capability) => listed("capabilities", &capability.0),
            Err(_) => {
                let words = WORDS.map(|(word, ..)| word);
                let hint =
                    nearest(word, &words).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
                Err(format!("there are {}, and paths, devices and capabilities{hint}", words.join(", ")))
            }
        },
    }
}

/// To `[allow]`, or without one to each component but the agent.
pub(super) fn add(text: &str, permissions: &[Permission]) -> Result<String, String> {
    if permissions.is_empty() {
        return Ok(text.to_owned());
    }
    let mut file: DocumentMut =
        text.parse().map_err(|error: toml_edit::TomlError| error.message().to_owned())?;
    let sections: Vec<&mut Item> = if file.contains_key("allow") {
        vec![&mut file["allow"]]
    } else {
        let all = file.get_mut("component").and_then(Item::as_array_of_tables_mut).into_iter();
        let others = all
            .flat_map(|all| all.iter_mut())
            .filter(|one| one.get("agent").and_then(Item::as_bool) != Some(true));
        others.map(|one| one.entry("allow").or_insert(InlineTable::new().into())).collect()
    };
    if sections.is_empty() {
        return Err("it has neither [allow] nor a [[component]] that could be allowed anything".to_owned());
    }
    for allow in sections.into_iter().filter_map(Item::as_table_like_mut) {
        permissions.iter().for_each(|permission| permission.add_to(allow));
    }
    Ok(file.to_string())
}

impl Permission {
    fn add_to(&self, allow: &mut dyn TableLike) {
        let key =
            if self.key == "images" && allow.contains_key("containers") { "containers" } else { self.key };
        match &self.item {
            None if allow.get(key).and_then(Item::as_bool) == Some(true) => {}
            None => drop(allow.insert(key, true.into())),
            Some(item) => {
                let list = allow.entry(key).or_insert(Array::new().into()).as_array_mut();
                if let Some(list) = list.filter(|list| list.iter().all(|known| known.as_str() != Some(item)))
                {
                    list.push(item);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_added_once_where_they_count() {
        let all =
            ["Containers", "host_network", "/srv", "/dev/snd", "net_admin"].map(|word| parse(word).unwrap());
        let expected: toml::Table = "images = true\nhost_namespaces = ['network']\npaths = ['/a', '/srv']\n\
                                     devices = ['/dev/snd']\ncapabilities = ['CAP_NET_ADMIN']"
            .parse()
            .unwrap();
        let agent = "[[component]]\nname = 'swell'\nagent = true\n";
        for before in [
            "# mine\n[allow]\npaths = ['/a']\n",
            "# mine\n[[component]]\nname = 'web'\nallow.paths = ['/a']\n",
        ] {
            let after = add(&(agent.to_owned() + before), &all).unwrap();
            assert_eq!(add(&after, &all).unwrap(), after);
            let read: toml::Table = after.parse().unwrap();
            let allow = read.get("allow").unwrap_or_else(|| &read["component"][1]["allow"]);
            assert!(allow.as_table() == Some(&expected) && after.contains("# mine"), "{after}");
        }
        assert!(add(agent, &all).is_err() && parse("contaners").unwrap_err().contains("`containers`?"));
    }
}
