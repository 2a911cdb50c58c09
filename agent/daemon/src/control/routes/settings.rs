//! The routes for settings and feature flags.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use data_encoding::BASE64;
use groundswell_api::settings::{FlagList, SettingsFile, SettingsView};
use groundswell_components::decryption::plain_files;
use groundswell_components::record::ComponentRecord;
use groundswell_settings::folder::Folder;

use super::stored::on_disk;
use super::{ApiError, RouterState};

pub(super) fn routes() -> Router<RouterState> {
    Router::new().route("/v1/flags", get(flags)).route("/v1/settings/{component}", get(settings))
}

async fn flags(State(shared): State<RouterState>) -> Json<FlagList> {
    Json(shared.backend.flags())
}

/// The active version as it was released, so secrets stay sealed.
async fn settings(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
) -> Result<Json<SettingsView>, ApiError> {
    on_disk(&*shared.backend, &component, |storage, component| {
        let missing = |why: String| {
            let what = format!("this agent has no settings {component}");
            ApiError::new(
                StatusCode::NOT_FOUND,
                &what,
                why,
                "ask one that has them, or compare with a release by --from",
            )
        };
        let record = ComponentRecord::read(&storage.data, component.as_str()).unwrap_or_default();
        let slot =
            (!record.versions.is_empty()).then(|| storage.slots.component(component.as_str()).ok()?.active());
        let slot =
            slot.flatten().ok_or_else(|| missing("no version of them is installed here".to_owned()))?;
        let path =
            plain_files(&slot).ok_or_else(|| missing("they are encrypted for other machines".to_owned()))?;
        let folder = Folder::read(&path).map_err(|problem| missing(problem.why))?;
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
    })
    .await
}
