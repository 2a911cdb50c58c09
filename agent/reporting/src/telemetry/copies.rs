//! Prometheus metrics of the copies of this machine's state.

use groundswell_api::calls::CopyView;
use prometheus_client::registry::Registry;

use super::series::{Gauges, Series};

const UNSAVED: &str = "restore_unsaved";

const HELP: [(&str, &str); 1] =
    [(UNSAVED, "1 if a component's data was restored or moved, and has had no snapshot or no copy since")];

#[derive(Default)]
pub struct CopyMetrics {
    gauges: Gauges,
}

impl CopyMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        Self { gauges: Gauges::registered_in(registry, &HELP) }
    }

    pub fn set(&self, views: &[CopyView]) {
        let mut series = Series::new();
        for view in views {
            let labels = vec![("component", view.component.to_string())];
            series.insert((UNSAVED, labels), f64::from(view.unsaved.is_some()));
        }
        self.gauges.replace(series);
    }
}
