//! The console's first view: what needs attention, the components, and the steps from one of them to an operation.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::health::attention::{self, Item};
use groundswell_explain::health::components::{Row, Standing, environment_of, installations, rows};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_web::operations::Preview;

use super::key::Key;

const NUMBER_LENGTH_MAX: usize = 5;

/// A machine in the list below a component.
#[derive(Clone, Debug)]
pub struct Machine {
    pub name: String,
    pub standing: Standing,
    pub version: String,
    pub operations: Vec<Operation>,
}

/// One step on the way to an operation. It covers the view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dialogue {
    /// Fixed when it opens, because the lists change.
    Menu {
        operations: Vec<Operation>,
        chosen: usize,
    },
    Number(Operation),
    Waiting(Operation),
    Confirm(Box<Preview>),
    /// `scroll` counts lines from the end.
    Text {
        title: String,
        text: String,
        scroll: usize,
    },
}

/// What the event loop is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Preview(Operation),
    Perform(Operation),
    Logs(Operation),
}

#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub items: Vec<Item>,
    pub rows: Vec<(Row, Vec<Machine>)>,
    /// Among the items, and then the rows.
    pub chosen: usize,
    pub dialogue: Option<Dialogue>,
    /// For each item.
    operations: Vec<Vec<Operation>>,
}

impl Overview {
    /// The choice stays on its component.
    pub fn update(&mut self, agent: &AgentStatus, wording: &Wording) {
        let before = self.chosen_row().map(|(row, _)| (row.component.clone(), row.environment.clone()));
        let had_trouble = !self.items.is_empty();
        let all = installations(agent, &[]);
        self.items = attention::find(agent, &all, wording);
        let operations = |item: &Item| {
            item.remedies.iter().chain(&item.tasks).cloned().chain(item.silence(wording)).collect()
        };
        self.operations = self.items.iter().map(operations).collect();
        let mut grouped = std::collections::BTreeMap::<_, Vec<Machine>>::new();
        for one in all.iter().filter(|one| one.report.is_some() || one.standing != Standing::Ready) {
            let mut operations = one.operations(wording);
            if agent.node.placement.groups.iter().any(|group| group.component == *one.component) {
                operations.push(Operation::new(Verb::Drain).on(&wording.names.argument(&one.node())));
            }
            let name = wording.machine(&one.node());
            let version = one.version.unwrap_or("-").to_owned();
            let machine = Machine { name, standing: one.standing, version, operations };
            grouped
                .entry((one.component.clone(), environment_of(agent, one).to_owned()))
                .or_default()
                .push(machine);
        }
        let with_machines = |row: Row| {
            let mut machines =
                grouped.remove(&(row.component.clone(), row.environment.clone())).unwrap_or_default();
            machines.sort_by(|one, other| (one.standing, &one.name).cmp(&(other.standing, &other.name)));
            (row, machines)
        };
        self.rows = rows(agent, &all).into_iter().map(with_machines).collect();
        let same = self.rows.iter().position(|(row, _)| {
            before.as_ref().is_some_and(|(name, ring)| (name, ring) == (&row.component, &row.environment))
        });
        self.chosen = match same {
            _ if !had_trouble && !self.items.is_empty() => 0,
            Some(index) => self.items.len() + index,
            None => self.chosen.min(self.last()),
        };
    }

    fn last(&self) -> usize {
        (self.items.len() + self.rows.len()).saturating_sub(1)
    }

    pub fn chosen_row(&self) -> Option<&(Row, Vec<Machine>)> {
        self.rows.get(self.chosen.checked_sub(self.items.len())?)
    }

    fn chosen_operations(&self) -> Vec<Operation> {
        let Some((row, machines)) = self.chosen_row() else {
            return self.operations.get(self.chosen).cloned().unwrap_or_default();
        };
        let all: Vec<Row> = self.rows.iter().map(|(row, _)| row.clone()).collect();
        row.operations(&all)
            .into_iter()
            .chain(machines.iter().flat_map(|machine| machine.operations.clone()))
            .collect()
    }

    fn begin(&mut self, operation: Operation) -> Option<Request> {
        if operation.verb == Verb::Scale && operation.value.is_empty() {
            self.dialogue = Some(Dialogue::Number(operation));
            return None;
        }
        self.dialogue = Some(Dialogue::Waiting(operation.clone()));
        Some(if operation.verb == Verb::Logs {
            Request::Logs(operation)
        } else {
            Request::Preview(operation)
        })
    }

    /// Shows the answer to a request, unless the operator has gone on to something else.
    pub fn answer(&mut self, to: &Operation, dialogue: Dialogue) -> bool {
        let waits = matches!(&self.dialogue, Some(Dialogue::Waiting(operation)) if operation == to);
        if waits {
            self.dialogue = Some(dialogue);
        }
        waits
    }

    pub fn handle_key(&mut self, key: Key) -> Option<Request> {
        let Some(dialogue) = self.dialogue.take() else {
            match key {
                Key::Up => self.chosen = self.chosen.saturating_sub(1),
                Key::Down => self.chosen = self.last().min(self.chosen + 1),
                Key::Letter('l') => {
                    return self
                        .begin(self.chosen_operations().into_iter().find(|one| one.verb == Verb::Logs)?);
                }
                Key::Letter('\n') => {
                    let operations = Some(self.chosen_operations()).filter(|all| !all.is_empty())?;
                    self.dialogue = Some(Dialogue::Menu { operations, chosen: 0 });
                }
                _ => {}
            }
            return None;
        };
        self.dialogue = Some(match (dialogue, key) {
            (_, Key::Escape | Key::Letter('q')) => return None,
            (Dialogue::Menu { operations, chosen }, Key::Up) => {
                Dialogue::Menu { operations, chosen: chosen.saturating_sub(1) }
            }
            (Dialogue::Menu { operations, chosen }, Key::Down) => {
                Dialogue::Menu { chosen: (chosen + 1).min(operations.len() - 1), operations }
            }
            (Dialogue::Menu { mut operations, chosen }, Key::Letter('\n')) => {
                return self.begin(operations.swap_remove(chosen));
            }
            (Dialogue::Number(operation), Key::Letter('\n')) => return self.begin(operation),
            (Dialogue::Number(mut operation), Key::Letter(letter))
                if letter.is_ascii_alphanumeric() && operation.value.len() < NUMBER_LENGTH_MAX =>
            {
                operation.value.push(letter);
                Dialogue::Number(operation)
            }
            (Dialogue::Number(mut operation), Key::Backspace) => {
                operation.value.pop();
                Dialogue::Number(operation)
            }
            (Dialogue::Confirm(preview), Key::Letter('y' | 'Y')) => {
                self.dialogue = Some(Dialogue::Waiting(preview.operation.clone()));
                return Some(Request::Perform(preview.operation));
            }
            (Dialogue::Text { title, text, scroll }, Key::Up) => {
                Dialogue::Text { title, scroll: (scroll + 1).min(text.lines().count()), text }
            }
            (Dialogue::Text { title, text, scroll }, Key::Down) => {
                Dialogue::Text { title, text, scroll: scroll.saturating_sub(1) }
            }
            (Dialogue::Confirm(_) | Dialogue::Text { .. }, _) => return None,
            (dialogue, _) => dialogue,
        });
        None
    }
}
