//! The handlers for settings and feature flags.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use data_encoding::BASE64;
use groundswell_api::settings::{FlagList, SettingsFile, SettingsView};
use groundswell_components::decryption::plain_files;
use groundswell_components::record::ComponentRecord;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::folder::Folder;
use groundswell_storage::slots::Slot;

use super::stored::on_disk;
use super::{ApiError, RouterState};
use crate::control::stored::Storage;

pub(super) async fn flags(State(shared): State<RouterState>) -> Json<FlagList> {
    Json(shared.backend.flags())
}

/// Returns the active version as it was released, so secrets stay sealed.
pub(super) async fn settings(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
) -> Result<Json<SettingsView>, ApiError> {
    on_disk(&*shared.backend, &component, read_settings).await
}

fn read_settings(storage: &Storage, component: &ComponentName) -> Result<SettingsView, ApiError> {
    let record = ComponentRecord::read(&storage.data, component.as_str()).unwrap_or_default();
    let Some(slot) = active_slot(storage, component, &record) else {
        return Err(no_settings(component, "no version of them is installed here"));
    };
    let Some(path) = plain_files(&slot) else {
        return Err(no_settings(component, "they are encrypted for other machines"));
    };
    let folder = Folder::read(&path).map_err(|problem| no_settings(component, &problem.why))?;

    let files = folder.files().map(|(.., file)| SettingsFile {
        path: file.origin.clone(),
        base64: BASE64.encode(&file.bytes),
        executable: file.is_executable,
    });
    let definition = record.version(slot.tree).and_then(|version| version.definition.clone());
    Ok(SettingsView {
        version: record.version_name(slot.tree),
        definition,
        encrypted: path != slot.path,
        files: files.collect(),
    })
}

fn active_slot(storage: &Storage, component: &ComponentName, record: &ComponentRecord) -> Option<Slot> {
    if record.versions.is_empty() {
        return None;
    }
    storage.slots.component(component.as_str()).ok()?.active()
}

fn no_settings(component: &ComponentName, why: &str) -> ApiError {
    let what = format!("this agent has no settings {component}");
    let todo = "ask one that has them, or compare with a release by --from";
    ApiError::new(StatusCode::NOT_FOUND, &what, why, todo)
}
