//! Finds the services that a release of settings restarts.

use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, ReloadBy};
use groundswell_release::problem::Problem;

use crate::catalog::{Agent, model};
use crate::component::effects::downtime_of_restart;
use crate::context::Context;
use crate::orders::FleetView;

pub(super) struct Restarts {
    readers: Vec<ComponentName>,
    audience: Select,
    reports: FleetView,
}

impl Restarts {
    /// Returns `None` if no reader restarts, since the machines need not be asked then.
    pub(super) fn gather(
        settings: &Manifest,
        agent: Agent<'_>,
        context: &Context,
    ) -> Result<Option<Self>, Problem> {
        let model = model::read(agent)?;
        let mut readers = Vec::new();
        for name in model.components() {
            let releases = model.present(name, &settings.select);
            if releases.iter().any(|release| restarts_for(&release.definition, &settings.component)) {
                readers.push(name.clone());
            }
        }
        if readers.is_empty() {
            return Ok(None);
        }

        let reports = FleetView::new(agent.daemon.fleet_status(&*context.observer)?, context);
        Ok(Some(Self { readers, audience: settings.select.clone(), reports }))
    }

    pub(super) fn downtime(&self) -> Vec<String> {
        let Self { readers, audience, reports } = self;
        readers.iter().flat_map(|reader| downtime_of_restart(reader, audience, reports)).collect()
    }
}

fn restarts_for(reader: &Definition, settings: &ComponentName) -> bool {
    let cannot_reload = reader.reload.by == ReloadBy::Restart || reader.container().is_some();
    cannot_reload && reader.config.contains(settings)
}
