//! The columns of the table of applications, and which of them a view shows.

use groundswell_units::formatting::truncated_list;

use super::ApplicationRow;
use crate::health::components::{Figure, sparkline};

const PROBLEMS_NAMED: usize = 2;
/// So many blanks stand between two columns in a terminal.
const GAP: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    Name,
    Environment,
    Version,
    Ready,
    Problems,
    Address,
    Figure(Figure),
    Chart,
}

impl Column {
    /// Returns the columns that have something to say of these rows.
    pub fn needed_by(rows: &[ApplicationRow], has_environments: bool) -> Vec<Self> {
        let mut columns = vec![Self::Name];
        if has_environments {
            columns.push(Self::Environment);
        }
        columns.extend([Self::Version, Self::Ready]);
        if rows.iter().any(|row| !row.problems.is_empty()) {
            columns.push(Self::Problems);
        }
        columns.push(Self::Address);
        for figure in Figure::OF_REQUESTS {
            if rows.iter().any(|row| figure.of(&row.figures()).is_some()) {
                columns.push(Self::Figure(figure));
            }
        }
        if rows.iter().any(|row| !row.recent().is_empty()) {
            columns.push(Self::Chart);
        }
        columns
    }

    /// Leaves out figures until a row fits a terminal of this width. The errors go last.
    pub fn fitting(rows: &[ApplicationRow], has_environments: bool, width: usize) -> Vec<Self> {
        let mut columns = Self::needed_by(rows, has_environments);
        let [requests, errors, latency] = Figure::OF_REQUESTS.map(Self::Figure);
        for spare in [Self::Chart, latency, requests, errors] {
            let needed: usize = columns.iter().map(|column| column.width(rows) + GAP).sum();
            if needed - GAP <= width {
                break;
            }
            columns.retain(|column| *column != spare);
        }
        columns
    }

    /// Counts the characters of its longest cell.
    pub fn width(self, rows: &[ApplicationRow]) -> usize {
        rows.iter().map(|row| self.text(row).chars().count()).fold(self.heading().len(), usize::max)
    }

    pub fn heading(self) -> &'static str {
        match self {
            Self::Name => "Application",
            Self::Environment => "Environment",
            Self::Version => "Version",
            Self::Ready => "Ready",
            Self::Problems => "Problem",
            Self::Address => "Address",
            Self::Figure(Figure::Requests) => "Requests",
            Self::Figure(Figure::Errors) => "Errors",
            Self::Figure(Figure::Latency) => "P95",
            Self::Figure(Figure::Cpu) => "CPU",
            Self::Figure(Figure::Memory) => "Memory",
            Self::Chart => "15 min",
        }
    }

    pub fn text(self, row: &ApplicationRow) -> String {
        match self {
            Self::Name => row.name.to_string(),
            Self::Environment if row.environment.is_empty() => "-".to_owned(),
            Self::Environment => row.environment.clone(),
            Self::Version => row.processes[0].describe_versions(),
            Self::Ready => row.describe_ready(),
            Self::Problems => truncated_list(&row.problems, PROBLEMS_NAMED),
            Self::Address => row.addresses.first().map_or("-", |address| &address.text).to_owned(),
            Self::Figure(figure) => figure.describe(&row.figures()),
            Self::Chart => sparkline(&row.recent()),
        }
    }
}
