//! The lines of `swell status` on pending updates of the operating system, and of agents.

use groundswell_explain::model::FleetModel;
use groundswell_explain::updates::by_machines;
use groundswell_units::formatting::count;
use groundswell_units::formatting::literal;

pub(super) fn render(fleet: &FleetModel<'_>, most: usize) -> String {
    let groups = by_machines(&fleet.agent.health);
    let mut lines = Vec::new();
    for (text, machines) in groups.iter().take(most) {
        lines.push(format!("updates on {}: {}\n", fleet.wording.machines(machines), literal(text)));
    }
    let others: usize = groups.iter().skip(most).map(|(_, machines)| machines.len()).sum();
    if others > 0 {
        lines
            .push(format!("updates on {}: see `swell status --all`\n", count(others as u64, "more machine")));
    }
    lines.concat()
}

pub(super) fn older_agents(fleet: &FleetModel<'_>) -> String {
    let mut text = String::new();
    for older in fleet.awaiting_upgrade() {
        text += &format!("upgrade {}\n", literal(&older.describe(fleet.wording)));
    }
    text
}
