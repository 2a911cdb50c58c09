//! The handlers for service discovery: they say where in the fleet a component's ready instances are.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, BoxStream, StreamExt as _};
use groundswell_api::discovery::{Instance, Instances};
use groundswell_protocol::trust::names::ComponentName;
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::{json_lines, json_lines_response};
use super::{ApiError, RouterState};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    ring: Option<String>,
    /// The name of the port that targets have. The default is an instance's first.
    port: Option<String>,
    /// Whether to stream every change. Any value but `0` and `false` says yes.
    watch: Option<String>,
}

struct Lookup {
    current: Instances,
    changes: BoxStream<'static, Instances>,
}

fn parse_options(query: Result<Query<Options>, QueryRejection>) -> Result<Options, ApiError> {
    let Query(options) = query.map_err(|error| {
        let todo = "use ring=, port= or watch";
        ApiError::bad_request("cannot tell which instances are meant", error.body_text(), todo)
    })?;
    Ok(options)
}

async fn look_up(shared: &RouterState, component: &str, options: &Options) -> Result<Lookup, ApiError> {
    let Ok(name) = ComponentName::new(&component.to_ascii_lowercase()) else {
        return Err(unknown_component(component, options));
    };
    let mut changes = shared.backend.instances(name, options.ring.clone());
    let Some(current) = changes.next().await else {
        return Err(unknown_component(component, options));
    };

    if let Some(port) = &options.port
        && current.lack_port(port)
    {
        let why = format!("no instance of {component} has a port {port}");
        let todo = "use a name from `ports` in its definition";
        return Err(ApiError::new(StatusCode::NOT_FOUND, "no such port", why, todo));
    }
    Ok(Lookup { current, changes })
}

fn unknown_component(component: &str, options: &Options) -> ApiError {
    match &options.ring {
        Some(ring) => ApiError::new(
            StatusCode::NOT_FOUND,
            "no such component or environment",
            format!("the fleet has no release of {component}, or no machine in the environment {ring}"),
            "see `swell status` and `swell fleet show`",
        ),
        None => ApiError::new(
            StatusCode::NOT_FOUND,
            "no such component",
            format!("the fleet has no release of {component}"),
            "see those that it has with `swell status`",
        ),
    }
}

pub(super) async fn instances(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
    query: Result<Query<Options>, QueryRejection>,
) -> Result<Response, ApiError> {
    let options = parse_options(query)?;
    let Lookup { current, changes } = look_up(&shared, &component, &options).await?;
    if matches!(options.watch.as_deref(), None | Some("0" | "false")) {
        return Ok(Json(current).into_response());
    }

    let lines = stream::iter([current]).chain(changes).map(|instances| json_lines([instances]));
    Ok(json_lines_response(lines, shared.stop))
}

/// Returns the instances in the format of Prometheus' HTTP service discovery.
pub(super) async fn targets(
    State(shared): State<RouterState>,
    Path(component): Path<String>,
    query: Result<Query<Options>, QueryRejection>,
) -> Result<Json<Vec<Value>>, ApiError> {
    let options = parse_options(query)?;
    let instances = look_up(&shared, &component, &options).await?.current.instances;
    let targets = instances.iter().filter_map(|instance| target_of(instance, &component, &options));
    Ok(Json(targets.collect()))
}

/// Returns `None` if the instance lacks the wanted port.
fn target_of(instance: &Instance, component: &str, options: &Options) -> Option<Value> {
    let port = match &options.port {
        Some(name) => instance.ports.iter().find(|port| name.eq_ignore_ascii_case(&port.name))?,
        None => instance.ports.first()?,
    };
    let labels = BTreeMap::from([
        ("component", component),
        ("machine", instance.machine.as_str()),
        ("__meta_swell_zone", instance.zone.as_str()),
        ("__meta_swell_ring", instance.ring.as_str()),
        ("__meta_swell_version", instance.version.as_str()),
    ]);
    Some(json!({ "targets": [port.address], "labels": labels }))
}
