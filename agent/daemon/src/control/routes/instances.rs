//! The routes that say where a component's ready instances are.

use std::collections::BTreeMap;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::stream::{self, BoxStream, StreamExt as _};
use groundswell_api::discovery::{Instance, Instances};
use groundswell_protocol::trust::names::ComponentName;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ApiError, RouterState};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    ring: Option<String>,
    /// For targets. The default is the first.
    port: Option<String>,
    watch: Option<String>,
}

type Asked = Result<Query<Options>, axum::extract::rejection::QueryRejection>;

pub(super) fn routes() -> Router<RouterState> {
    for_prometheus().route("/v1/instances/{component}", get(instances))
}

pub(super) fn for_prometheus() -> Router<RouterState> {
    Router::new().route("/v1/targets/{component}", get(targets))
}

async fn look_up(
    shared: &RouterState,
    component: &str,
    asked: Asked,
) -> Result<(Options, Instances, BoxStream<'static, Instances>), ApiError> {
    let Query(options) = asked.map_err(|error| {
        ApiError::bad_request(
            "cannot tell which instances are meant",
            error.body_text(),
            "use ring=, port= or watch",
        )
    })?;
    let not_found = |what, why: String, todo| ApiError::new(StatusCode::NOT_FOUND, what, why, todo);
    let unknown = || match &options.ring {
        Some(ring) => not_found(
            "no such component or ring",
            format!("the fleet has no release of {component}, or no machine in the ring {ring}"),
            "see `swell status` and `swell fleet show`",
        ),
        None => not_found(
            "no such component",
            format!("the fleet has no release of {component}"),
            "see those that it has with `swell status`",
        ),
    };
    let name = ComponentName::new(&component.to_ascii_lowercase()).map_err(|_| unknown())?;
    let mut changes = shared.backend.instances(name, options.ring.clone());
    let first = changes.next().await.ok_or_else(unknown)?;
    if let Some(port) = options.port.as_ref().filter(|port| first.lack_port(port)) {
        let why = format!("no instance of {component} has a port {port}");
        return Err(not_found("no such port", why, "use a name from `ports` in its definition"));
    }
    Ok((options, first, changes))
}

async fn instances(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
    asked: Asked,
) -> Result<Response, ApiError> {
    let (options, first, changes) = look_up(&shared, &component, asked).await?;
    if matches!(options.watch.as_deref(), None | Some("0" | "false")) {
        return Ok(Json(first).into_response());
    }
    let line = |instances: Instances| serde_json::to_string(&instances).map(|text| Bytes::from(text + "\n"));
    let lines = stream::iter([first]).chain(changes).map(line).take_until(shared.stop.cancelled_owned());
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}

/// In the format of Prometheus' HTTP service discovery.
async fn targets(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
    asked: Asked,
) -> Result<Json<Vec<Value>>, ApiError> {
    let (options, found, _) = look_up(&shared, &component, asked).await?;
    let target = |instance: &Instance| {
        let is_wanted =
            |name: &str| options.port.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(name));
        let port = instance.ports.iter().find(|port| is_wanted(&port.name))?;
        let labels = BTreeMap::from([
            ("component", &component),
            ("machine", &instance.machine),
            ("__meta_swell_zone", &instance.zone),
            ("__meta_swell_ring", &instance.ring),
            ("__meta_swell_version", &instance.version),
        ]);
        Some(json!({ "targets": [port.address], "labels": labels }))
    };
    Ok(Json(found.instances.iter().filter_map(target).collect()))
}
