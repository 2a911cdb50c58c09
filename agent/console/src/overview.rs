//! The console's first view: what needs attention, the applications, and the steps from one of them to an operation.

use groundswell_explain::health::attention::Item;
use groundswell_explain::health::components::{Installation, Row, Standing};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::model::FleetModel;
use groundswell_explain::model::applications::ApplicationRow;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_web::operations::Preview;

use super::key::Key;

const NUMBER_LENGTH_MAX: usize = 5;

/// One process on one machine, in the list below an application.
#[derive(Clone, Debug)]
pub struct Machine {
    pub name: String,
    pub process: ComponentName,
    pub standing: Standing,
    pub version: String,
    pub operations: Vec<Operation>,
}

impl Machine {
    fn new(installation: &Installation<'_>, fleet: &FleetModel<'_>) -> Self {
        let node = installation.node();
        let mut operations = installation.operations(fleet.wording);
        let groups = &fleet.agent.node.placement.groups;
        if groups.iter().any(|group| group.component == *installation.component) {
            operations.push(Operation::new(Verb::Drain).on(&fleet.wording.names.argument(&node)));
        }
        Self {
            name: fleet.wording.machine(&node),
            process: installation.component.clone(),
            standing: installation.standing,
            version: installation.version.unwrap_or("-").to_owned(),
            operations,
        }
    }
}

fn machines_of(application: &ApplicationRow, fleet: &FleetModel<'_>) -> Vec<Machine> {
    let installations = application.processes.iter().flat_map(|process| fleet.notable_installations(process));
    let mut machines: Vec<_> = installations.map(|installation| Machine::new(&installation, fleet)).collect();
    machines.sort_by_key(|machine| machine.standing);
    machines
}

/// One step on the way to an operation. It covers either view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dialogue {
    /// Offers operations. They are fixed when it opens, because the lists change.
    Menu {
        operations: Vec<Operation>,
        chosen: usize,
    },
    /// Asks for the number of a scale.
    Number(Operation),
    Waiting {
        operation: Operation,
        /// What it has said so far.
        text: String,
    },
    Confirm(Box<Preview>),
    /// Shows a result. `scroll` counts lines from the end.
    Text {
        title: String,
        text: String,
        scroll: usize,
    },
}

impl Dialogue {
    fn waiting(operation: &Operation) -> Self {
        Self::Waiting { operation: operation.clone(), text: String::new() }
    }
}

/// What the event loop is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Preview(Operation),
    /// Applies the plan that was confirmed.
    Perform(Box<Preview>),
    /// Plans and applies what needs no confirmation.
    PerformAtOnce(Operation),
    Logs(Operation),
}

#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub items: Vec<Item>,
    /// Which agents are yet to be upgraded, and how.
    pub upgrades: Vec<String>,
    pub applications: Vec<ApplicationRow>,
    /// The machines of each application, the worst first.
    machines: Vec<Vec<Machine>>,
    /// The selected line, counted through the items and then the applications.
    pub chosen: usize,
    pub dialogue: Option<Dialogue>,
    /// The rows of all components, by which an operation knows whether it must name its environment.
    rows: Vec<Row>,
    /// The menu of each item.
    item_operations: Vec<Vec<Operation>>,
}

impl Overview {
    /// Takes a new status. The selection stays on its application, unless the first trouble appears.
    pub fn update(&mut self, fleet: &FleetModel<'_>) {
        let applications = &fleet.applications().rows;
        let same_row = self.chosen_application().and_then(|(chosen, _)| {
            applications
                .iter()
                .position(|row| row.name == chosen.name && row.environment == chosen.environment)
        });
        let is_first_trouble = self.items.is_empty() && !fleet.attention.is_empty();

        self.items = fleet.attention.clone();
        self.item_operations = self.items.iter().map(|item| item.operations(fleet.wording)).collect();
        self.upgrades = fleet.awaiting_upgrade().iter().map(|older| older.describe(fleet.wording)).collect();
        self.rows = fleet.rows().to_vec();
        self.applications.clone_from(applications);
        self.machines = applications.iter().map(|application| machines_of(application, fleet)).collect();

        self.chosen = if is_first_trouble {
            0
        } else if let Some(index) = same_row {
            self.items.len() + index
        } else {
            self.chosen.min(self.last_line())
        };
    }

    fn last_line(&self) -> usize {
        (self.items.len() + self.applications.len()).saturating_sub(1)
    }

    /// Returns `None` while an item is selected.
    pub fn chosen_application(&self) -> Option<(&ApplicationRow, &[Machine])> {
        let index = self.chosen.checked_sub(self.items.len())?;
        Some((self.applications.get(index)?, self.machines.get(index)?))
    }

    fn chosen_operations(&self) -> Vec<Operation> {
        let Some((application, machines)) = self.chosen_application() else {
            return self.item_operations.get(self.chosen).cloned().unwrap_or_default();
        };
        let mut operations: Vec<_> =
            application.parts().flat_map(|part| part.operations(&self.rows)).collect();
        for operation in machines.iter().flat_map(|machine| &machine.operations) {
            if !operations.contains(operation) {
                operations.push(operation.clone());
            }
        }
        operations
    }

    pub(crate) fn begin(&mut self, operation: Operation) -> Option<Request> {
        if operation.verb == Verb::Scale && operation.value.is_empty() {
            self.dialogue = Some(Dialogue::Number(operation));
            return None;
        }
        self.dialogue = Some(Dialogue::waiting(&operation));
        Some(if operation.verb == Verb::Logs {
            Request::Logs(operation)
        } else {
            Request::Preview(operation)
        })
    }

    /// Shows the answer to a request, unless the operator has gone on to something else. Returns whether it is shown.
    pub fn answer(&mut self, to: &Operation, dialogue: Dialogue) -> bool {
        let waits = matches!(&self.dialogue, Some(Dialogue::Waiting { operation, .. }) if operation == to);
        if waits {
            self.dialogue = Some(dialogue);
        }
        waits
    }

    pub fn handle_key(&mut self, key: Key) -> Option<Request> {
        match self.dialogue.take() {
            Some(dialogue) => self.handle_dialogue_key(dialogue, key),
            None => self.handle_list_key(key),
        }
    }

    fn handle_list_key(&mut self, key: Key) -> Option<Request> {
        match key {
            Key::Up => self.chosen = self.chosen.saturating_sub(1),
            Key::Down => self.chosen = self.last_line().min(self.chosen + 1),
            Key::Letter('l') => {
                let logs =
                    self.chosen_operations().into_iter().find(|operation| operation.verb == Verb::Logs)?;
                return self.begin(logs);
            }
            Key::Letter('\n') => {
                let operations = self.chosen_operations();
                if !operations.is_empty() {
                    self.dialogue = Some(Dialogue::Menu { operations, chosen: 0 });
                }
            }
            _ => {}
        }
        None
    }

    /// Applies a key to the `dialogue` that was taken out of `self`. Returning early closes or replaces it.
    fn handle_dialogue_key(&mut self, mut dialogue: Dialogue, key: Key) -> Option<Request> {
        if matches!(key, Key::Escape | Key::Letter('q')) {
            return None;
        }
        match &mut dialogue {
            Dialogue::Menu { operations, chosen } => match key {
                Key::Up => *chosen = chosen.saturating_sub(1),
                Key::Down => *chosen = (*chosen + 1).min(operations.len() - 1),
                Key::Letter('\n') => return self.begin(operations[*chosen].clone()),
                _ => {}
            },
            Dialogue::Number(operation) => match key {
                Key::Letter('\n') => return self.begin(operation.clone()),
                Key::Letter(letter)
                    if letter.is_ascii_alphanumeric() && operation.value.len() < NUMBER_LENGTH_MAX =>
                {
                    operation.value.push(letter);
                }
                Key::Backspace => {
                    operation.value.pop();
                }
                _ => {}
            },
            Dialogue::Waiting { .. } => {}
            Dialogue::Confirm(preview) => {
                if !matches!(key, Key::Letter('y' | 'Y')) {
                    return None;
                }
                self.dialogue = Some(Dialogue::waiting(&preview.operation));
                return Some(Request::Perform(preview.clone()));
            }
            Dialogue::Text { text, scroll, .. } => match key {
                Key::Up => *scroll = (*scroll + 1).min(text.lines().count()),
                Key::Down => *scroll = scroll.saturating_sub(1),
                _ => return None,
            },
        }
        self.dialogue = Some(dialogue);
        None
    }
}
