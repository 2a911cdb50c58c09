//! The handlers for past releases and snapshots. Making and restoring a snapshot are actions of its component.

use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use groundswell_api::snapshots::{SnapshotVerdict, SnapshotView};
use groundswell_components::record::ComponentRecord;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::ArchivedRelease;
use groundswell_state::snapshots::{SnapshotError, Snapshots, pinned_by_migrations};
use groundswell_storage::archive;

use super::{ApiError, RouterState};
use crate::control::Backend;
use crate::control::stored::Storage;

const SEE_LIST: &str = "see those that exist with `swell snapshot list`";

pub(super) async fn releases(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
) -> Result<Json<Vec<ArchivedRelease>>, ApiError> {
    on_disk(&*shared.backend, &component, |storage, component| {
        archive::read(&storage.data, component, |tree| storage.slots.read_index(tree).is_some())
            .map_err(|error| disk_error(&error))
    })
    .await
}

pub(super) async fn list_snapshots(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
) -> Result<Json<Vec<SnapshotView>>, ApiError> {
    on_disk(&*shared.backend, &component, |storage, component| {
        // A damaged record must not hide the snapshots.
        let pinned = pinned(storage, component).unwrap_or_default();
        let snapshots = Snapshots::new(&storage.data, component.as_str()).list()?;
        let views = snapshots
            .into_iter()
            .map(|snapshot| SnapshotView { pinned: pinned.contains(&snapshot.id), snapshot });
        Ok(views.collect())
    })
    .await
}

pub(super) async fn verify_snapshot(
    State(shared): State<RouterState>,
    Path((component, id)): Path<(String, String)>,
) -> Result<Json<SnapshotVerdict>, ApiError> {
    let id = parse_id(&id)?;
    on_disk(&*shared.backend, &component, move |storage, component| {
        let snapshots = Snapshots::new(&storage.data, component.as_str());
        match snapshots.verify(id).and_then(|()| snapshots.get(id)) {
            Ok(snapshot) if snapshot.unix_ms == 0 => {
                let why = format!(
                    "snapshot {id} has a damaged summary: restore it by its id, since --at cannot find it"
                );
                Ok(SnapshotVerdict { id, damage: Some(why) })
            }
            Ok(_) => Ok(SnapshotVerdict { id, damage: None }),
            Err(error @ SnapshotError::NotFound { .. }) => Err(error.into()),
            Err(damage) => Ok(SnapshotVerdict { id, damage: Some(damage.to_string()) }),
        }
    })
    .await
}

pub(super) async fn remove_snapshot(
    State(shared): State<RouterState>,
    Path((component, id)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<Json<()>, ApiError> {
    let id = parse_id(&id)?;
    let force = query.as_deref() == Some("force=true");
    on_disk(&*shared.backend, &component, move |storage, component| {
        let snapshots = Snapshots::new(&storage.data, component.as_str());
        let version = snapshots.get(id)?.version;
        if !force && pinned(storage, component)?.contains(&id) {
            let why =
                format!("it holds the state that {component} {version} left, and a rollback may need it");
            let what = format!("snapshot {id} was not removed");
            return Err(ApiError::new(StatusCode::CONFLICT, &what, why, "use --force to remove it anyway"));
        }
        Ok(snapshots.remove(id)?)
    })
    .await
}

/// Checks the component's name, and runs `work` on a thread that may block.
pub(super) async fn on_disk<T: Send + 'static>(
    backend: &dyn Backend,
    component: &str,
    work: impl FnOnce(&Storage, &ComponentName) -> Result<T, ApiError> + Send + 'static,
) -> Result<Json<T>, ApiError> {
    let component = ComponentName::new(component).map_err(|why| {
        ApiError::bad_request("cannot tell which component is meant", why, "see `swell component list`")
    })?;
    let storage = backend.storage().ok_or_else(|| disk_error(&"it has no data directory"))?;
    let done = tokio::task::spawn_blocking(move || work(&storage, &component)).await;
    done.map_err(|panic| disk_error(&panic))?.map(Json)
}

/// Returns the ids of the snapshots that a rollback may need.
fn pinned(storage: &Storage, component: &ComponentName) -> Result<Vec<u64>, ApiError> {
    let record =
        ComponentRecord::read(&storage.data, component.as_str()).map_err(|error| disk_error(&error))?;
    let mut pinned = pinned_by_migrations(&Snapshots::new(&storage.data, component.as_str()).list()?);
    pinned.extend(record.versions.iter().filter_map(|version| version.snapshot));
    Ok(pinned)
}

fn parse_id(text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| {
        ApiError::bad_request("cannot tell which snapshot is meant", "ids are numbers", SEE_LIST)
    })
}

fn disk_error(why: &dyn std::fmt::Display) -> ApiError {
    let what = "the agent cannot use its files";
    let todo = "check its log and its disk";
    ApiError::new(StatusCode::INSUFFICIENT_STORAGE, what, why.to_string(), todo)
}

impl From<SnapshotError> for ApiError {
    fn from(error: SnapshotError) -> Self {
        let SnapshotError::NotFound { id } = error else { return disk_error(&error) };
        let what = format!("there is no snapshot {id}");
        Self::new(StatusCode::NOT_FOUND, &what, "it was never made here, or has been removed", SEE_LIST)
    }
}
