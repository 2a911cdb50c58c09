//! Turns each use of a volume with `driver_opts: { type: none, o: bind, device: PATH }` into the bind mount that it is.

use std::path::Path;

use serde_json::Value;

use super::source_files::normalise;

pub(super) fn rewrite(model: &mut Value, project: &Path) {
    let volumes = model.get("volumes").cloned().unwrap_or_default();
    let Some(services) = model.get_mut("services").and_then(Value::as_object_mut) else { return };
    let lists = services.values_mut().filter_map(|service| service.get_mut("volumes")?.as_array_mut());
    for mount in lists.flatten().filter(|mount| mount["type"] == "volume") {
        let volume = &volumes[mount["source"].as_str().unwrap_or_default()];
        let Some(device) = volume["driver_opts"]["device"].as_str() else { continue };
        let flags: Vec<&str> = volume["driver_opts"]["o"].as_str().unwrap_or_default().split(',').collect();
        let is_local = volume["driver"].is_null() || volume["driver"] == "local";
        let binds = flags.contains(&"bind") || flags.contains(&"rbind");
        if !is_local || !binds || device.is_empty() || device.starts_with('~') {
            continue;
        }

        mount["type"] = "bind".into();
        // Not every version of Compose makes the path absolute.
        mount["source"] = normalise(&project.join(device)).display().to_string().into();
        if flags.contains(&"ro") {
            mount["read_only"] = true.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::compose::tests::{project, translate_on};

    #[test]
    fn a_bound_volume_becomes_what_its_bind_mount_would() {
        let text = "services: { a: { volumes: [{ type: volume, source: data, target: /data }] } }
volumes: { data: { driver_opts: { type: none, OPTIONS } } }";
        for (options, expected) in [
            ("o: bind, device: ./data", Some("files-data:/data")),
            ("o: 'bind,ro', device: /srv", Some("/srv:/data:ro")),
            ("o: noatime, device: /dev/sdb", None),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let project = project(folder.path(), text, &[("OPTIONS", options)]);
            let volume = translate_on(1, &project, &json!({}))[0].1.volumes[0].to_string();
            assert_eq!(project.check().is_ok().then_some(volume.as_str()), expected);
        }
    }
}
