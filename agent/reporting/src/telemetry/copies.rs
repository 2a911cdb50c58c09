//! Prometheus metrics of the copies of this machine's state.

use groundswell_api::calls::CopyView;

use super::series::Series;

const UNSAVED: &str = "restore_unsaved";

pub(super) const HELP: [(&str, &str); 1] =
    [(UNSAVED, "1 if a component's data was restored or moved, and has had no snapshot or no copy since")];

pub(super) fn series(views: &[CopyView]) -> Series {
    let mut series = Series::new();
    for view in views {
        let labels = vec![("component", view.component.to_string())];
        series.insert((UNSAVED, labels), f64::from(view.unsaved.is_some()));
    }
    series
}
