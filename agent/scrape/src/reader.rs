//! Parses a metrics page as it arrives, and keeps only the series that matter.
//!
//! [`Reader`] cuts the bytes into lines. It hands each line to the [`Draft`] of its family, if that has a conventional
//! name for HTTP requests or a selector asks for it. A fault spoils only the family that has it.
//!
//! A family's type is the one that its `# TYPE` line *declares* (`read_comment`), or else is *guessed* from its samples
//! (`Selection::add`, `add_conventional`). A *stem* is a name without its suffix: `jobs` for `jobs_total`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::measure::Missing;
use groundswell_units::text;

use crate::conventions::{self, Convention};
use crate::draft::{Draft, NUMBERS_MAX, Part, split_suffix};
use crate::line::{self, Kind, Line, SyntaxError};
use crate::page::{Family, Page};
use crate::selector::Selector;
use crate::{Failure, quote};

/// The most bytes of a page, before and after decompression.
pub(super) const PAGE_MAX: usize = 32 << 20;
pub(super) const LINE_MAX: usize = 64 << 10;
/// The most conventional families, since any namespace may have them. Further ones are ignored.
const FAMILIES_MAX: usize = 64;
const NAME_MAX: usize = 256;
const PROCESS_START: &str = "process_start_time_seconds";

/// The name of a sample line, such as `jobs_total`, and what it splits into.
#[derive(Clone, Copy)]
struct LineName<'a> {
    full: &'a str,
    stem: &'a str,
    part: Part,
}

/// A selector, and the series that it has matched so far.
struct Selection {
    selector: Arc<Selector>,
    draft: Draft,
    /// Required labels that no line has had so far.
    unseen_labels: Vec<String>,
    /// The declared type of the family whose `_total`, `_count`, `_sum` or `_bucket` the selector names.
    declared_for_stem: Option<Kind>,
}

impl Selection {
    /// Whether the selector names this line, or the family that it belongs to.
    fn wants(&self, name: LineName<'_>) -> bool {
        self.selector.name == name.full || (self.selector.name == name.stem && name.part != Part::Created)
    }

    /// Guesses the family's type from a wanted line, and keeps the line if its labels match.
    fn add(&mut self, name: &str, line: &Line<'_>, numbers_left: usize) {
        let suffix = split_suffix(name).1;
        let part = if name == self.selector.name { Part::Plain } else { suffix };
        let (kind, bound) = match part {
            Part::Plain if line.has_label("quantile") && self.selector.mentions("quantile") => {
                // A selected quantile is read as a gauge, whatever the page declares.
                self.draft.declared = Some(Kind::Gauge);
                (Kind::Gauge, None)
            }
            Part::Plain if line.has_label("quantile") && self.draft.declared != Some(Kind::Gauge) => {
                (Kind::Summary, Some("quantile"))
            }
            Part::Plain => {
                let is_of_counting_family = self.declared_for_stem.is_some_and(|kind| kind != Kind::Gauge);
                let has_counting_suffix = suffix != Part::Plain && suffix != Part::Created;
                let counts = has_counting_suffix
                    && (is_of_counting_family || suffix == Part::Total || line.has_label("le"));
                (if counts { Kind::Counter } else { Kind::Gauge }, None)
            }
            Part::Total => (Kind::Counter, None),
            Part::Bucket => (Kind::Histogram, Some("le")),
            _ => (Kind::Summary, None),
        };
        self.draft.guess(kind);
        self.unseen_labels.retain(|label| !line.has_label(label));
        if self.selector.accepts(&line.labels) {
            self.draft.add(name, part, bound, line, numbers_left);
        }
    }

    fn finish(mut self) -> (String, Family) {
        let name = &self.selector.name;
        // OpenMetrics declares `jobs` for the lines `jobs_total`, of which there may be none yet.
        if split_suffix(name).1 == Part::Total && self.declared_for_stem == Some(Kind::Counter) {
            self.draft.declared = Some(Kind::Counter);
        }

        // Otherwise a misspelt label would read as a counter that stays at zero.
        let is_on_page = self.draft.guessed.is_some();
        if is_on_page && let Some(label) = self.unseen_labels.first() {
            let why = format!("no series of {name} has the label `{label}`; correct the selector");
            self.draft.fail(Missing::NotExposed, &why);
        }
        (self.selector.text.clone(), self.draft.finish(name))
    }
}

/// Parses one page. Write the bytes to it, then call [`Reader::finish`].
pub(super) struct Reader {
    /// The path of the metrics page, without its outer slashes.
    path: String,
    began: Instant,
    timeout: Duration,
    bytes: usize,
    lines: usize,
    /// The start of a line whose end has not arrived.
    unfinished: Vec<u8>,
    /// The first line that is neither blank nor a comment.
    first: Option<String>,
    has_metrics: bool,
    has_end_mark: bool,
    process_start: Option<f64>,
    /// The earliest `_created` time, which stands in for a missing `process_start`.
    first_created: Option<f64>,
    /// The last family that was looked up, which the next lines most likely share.
    looked_up: (String, Option<Convention>),
    conventional: BTreeMap<String, (Convention, Draft)>,
    selections: Vec<Selection>,
}

impl Reader {
    pub(super) fn new(selectors: impl Iterator<Item = Arc<Selector>>, path: &str, timeout: Duration) -> Self {
        let select = |selector: Arc<Selector>| Selection {
            unseen_labels: selector.required_labels(),
            selector,
            draft: Draft::default(),
            declared_for_stem: None,
        };
        Self {
            path: path.split('?').next().unwrap_or_default().trim_matches('/').to_owned(),
            began: Instant::now(),
            timeout,
            bytes: 0,
            lines: 0,
            unfinished: Vec::new(),
            first: None,
            has_metrics: false,
            has_end_mark: false,
            process_start: None,
            first_created: None,
            looked_up: (String::new(), None),
            conventional: BTreeMap::new(),
            selections: selectors.map(select).collect(),
        }
    }

    fn feed(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.bytes += bytes.len();
        if self.bytes > PAGE_MAX {
            return Err(too_large());
        }
        // Nothing else stops a blocking thread whose caller has given up.
        if self.began.elapsed() > self.timeout {
            return Err(too_slow(self.timeout));
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            // One byte beyond the limit is kept, which shows that the line was cut.
            let bytes_left = (LINE_MAX + 1).saturating_sub(self.unfinished.len());
            self.unfinished.extend_from_slice(&piece[..piece.len().min(bytes_left)]);
            if piece.ends_with(b"\n") {
                self.end_line()?;
            }
        }
        Ok(())
    }

    fn end_line(&mut self) -> Result<(), Failure> {
        let mut bytes = std::mem::take(&mut self.unfinished);
        self.lines += 1;
        let text = text::decode_lossy(&bytes);
        let text = text.trim_ascii();
        if text.starts_with('#') {
            self.read_comment(text);
        } else if !text.is_empty() {
            if self.first.is_none() {
                self.first = Some(quote(text));
                if text.starts_with('<') {
                    return Err(self.not_metrics());
                }
            }
            self.read_sample(text, bytes.len() > LINE_MAX);
        }
        bytes.clear();
        self.unfinished = bytes;
        Ok(())
    }

    /// Takes note of `# EOF`, and of the types that `# TYPE` lines declare.
    fn read_comment(&mut self, text: &str) {
        self.has_end_mark |= text == "# EOF";
        let Some((name, kind)) = line::declaration(text) else { return };
        self.has_metrics = true;
        let (stem, part) = split_suffix(&name);
        for selection in &mut self.selections {
            let wanted = &selection.selector.name;
            if *wanted == name {
                selection.draft.declared = kind;
            } else if split_suffix(wanted).0 == name {
                selection.declared_for_stem = kind;
            } else if wanted == stem && part == Part::Total {
                selection.draft.guess(Kind::Counter);
            }
        }

        let family = if part == Part::Total { stem } else { &name };
        let Some(convention) = self.look_up(family) else { return };
        let fits_convention = match kind {
            Some(Kind::Histogram | Kind::Summary) => convention.is_histogram_or_summary(),
            Some(Kind::Counter) => convention.is_counter(),
            Some(Kind::Gauge) | None => false,
        };
        if fits_convention && !convention.needs_route {
            self.draft(family, convention).declared = kind;
        }
    }

    /// Returns the convention that a family's name matches, and caches the answer.
    fn look_up(&mut self, family: &str) -> Option<Convention> {
        if self.looked_up.0 != family {
            let is_within_limits = family.len() <= NAME_MAX
                && (self.conventional.len() < FAMILIES_MAX || self.conventional.contains_key(family));
            let convention = if is_within_limits { conventions::find(family) } else { None };
            self.looked_up = (family.to_owned(), convention);
        }
        self.looked_up.1
    }

    fn draft(&mut self, family: &str, convention: Convention) -> &mut Draft {
        &mut self.conventional.entry(family.to_owned()).or_insert_with(|| (convention, Draft::default())).1
    }

    /// Hands a sample line to the families that want it. `is_cut` says that it was longer than [`LINE_MAX`].
    fn read_sample(&mut self, text: &str, is_cut: bool) {
        let Some(full_name) = line::name(text) else { return };
        let (stem, part) = split_suffix(&full_name);
        let name = LineName { full: &full_name, stem, part };
        let convention = self.look_up(stem).filter(|convention| match part {
            Part::Plain => true,
            Part::Total => convention.is_counter(),
            Part::Count | Part::Sum | Part::Bucket => convention.is_histogram_or_summary(),
            Part::Created => false,
        });

        // Other lines are parsed only until one of them has shown that this is a metrics page.
        let is_wanted = convention.is_some() || self.selections.iter().any(|selection| selection.wants(name));
        let may_be_start_time = name.full == PROCESS_START || part == Part::Created;
        if self.has_metrics && !is_wanted && !may_be_start_time {
            return;
        }

        match parse_sample(text, is_cut) {
            Ok(line) => {
                self.has_metrics = true;
                self.note_start_time(name, line.value);
                self.add_to_families(name, convention, &line);
            }
            Err((missing, why)) => {
                let why =
                    format!("line {} cannot be read: {why}; fix the exporter: {}", self.lines, quote(text));
                self.fail_families(name, convention, missing, &why);
            }
        }
    }

    fn note_start_time(&mut self, name: LineName<'_>, value: f64) {
        if name.full == PROCESS_START && value.is_finite() {
            self.process_start.get_or_insert(value);
        } else if name.part == Part::Created && is_timestamp(value) {
            self.first_created = Some(self.first_created.map_or(value, |first| first.min(value)));
        }
    }

    fn add_to_families(&mut self, name: LineName<'_>, convention: Option<Convention>, line: &Line<'_>) {
        let numbers_left = NUMBERS_MAX.saturating_sub(self.numbers_kept());
        for selection in self.selections.iter_mut().filter(|selection| selection.wants(name)) {
            selection.add(name.full, line, numbers_left);
        }
        if let Some(convention) = convention {
            self.add_conventional(name.stem, name.part, convention, line, numbers_left);
        }
    }

    fn fail_families(
        &mut self,
        name: LineName<'_>,
        convention: Option<Convention>,
        missing: Missing,
        why: &str,
    ) {
        if let Some(convention) = convention {
            self.draft(name.stem, convention).fail(missing, why);
        }
        for selection in self.selections.iter_mut().filter(|selection| selection.wants(name)) {
            selection.draft.fail(missing, why);
        }
    }

    fn numbers_kept(&self) -> usize {
        let conventional: usize = self.conventional.values().map(|(_, draft)| draft.size).sum();
        let selected: usize = self.selections.iter().map(|selection| selection.draft.size).sum();
        conventional + selected
    }

    /// Adds a line to a conventional family, unless it counts the requests for the metrics page itself.
    fn add_conventional(
        &mut self,
        family: &str,
        part: Part,
        convention: Convention,
        line: &Line<'_>,
        numbers_left: usize,
    ) {
        if convention.needs_route && !conventions::has_route(&line.labels) {
            return;
        }
        let (kind, bound) = match part {
            // Without `_total` it may as well be a gauge of open requests.
            Part::Plain if convention.is_counter() => {
                if self.conventional.get(family).is_none_or(|(_, draft)| draft.declared.is_none()) {
                    return;
                }
                (Kind::Counter, None)
            }
            Part::Plain if !line.has_label("quantile") => return,
            Part::Plain => (Kind::Summary, Some("quantile")),
            Part::Total => (Kind::Counter, None),
            Part::Bucket => (Kind::Histogram, Some("le")),
            _ => (Kind::Summary, None),
        };
        let is_own = conventions::is_own_request(&line.labels, &self.path);
        let draft = self.draft(family, convention);
        draft.guess(kind);
        if !is_own {
            draft.add(family, part, bound, line, numbers_left);
        }
    }

    fn not_metrics(&self) -> Failure {
        let first = self.first.as_deref().unwrap_or_default();
        let format = match first.chars().next() {
            Some('<') => "HTML",
            Some('{' | '[') => "JSON",
            _ => "something else",
        };
        let why =
            format!("the answer is {format}, not Prometheus or OpenMetrics text; check the path: {first}");
        Failure::new(Missing::Malformed, why)
    }

    /// Returns the page, which was received `at`. An OpenMetrics page needs the end mark `# EOF`.
    pub(super) fn finish(mut self, at: tokio::time::Instant, needs_end_mark: bool) -> Result<Page, Failure> {
        self.end_line()?;
        if self.first.is_some() && !self.has_metrics {
            return Err(self.not_metrics());
        }
        if needs_end_mark && !self.has_end_mark {
            let why = "the OpenMetrics page lacks `# EOF`, so it may be cut off; check the exporter";
            return Err(Failure::new(Missing::Malformed, why));
        }
        let conventional = self.conventional.into_iter().map(|(name, (convention, draft))| {
            let family = draft.finish(&name);
            (name, (convention, family))
        });
        let selected = self.selections.into_iter().map(Selection::finish);
        Ok(Page {
            at,
            started: self.process_start.or(self.first_created),
            conventional: conventional.collect(),
            selected: selected.collect(),
        })
    }
}

/// Parses a sample line, or returns the kind of its fault and a description.
fn parse_sample(text: &str, is_cut: bool) -> Result<Line<'_>, (Missing, String)> {
    match line::sample(text) {
        Err(error @ SyntaxError::TooManyLabels) => Err((Missing::TooManySeries, error.to_string())),
        _ if is_cut => Err((Missing::TooLarge, format!("it is longer than {} KiB", LINE_MAX >> 10))),
        Err(error) => Err((Missing::Malformed, error.to_string())),
        Ok(line) => Ok(line),
    }
}

/// Tells `_created` lines from a metric such as `users_created`: seconds from 2020 to 2100.
fn is_timestamp(value: f64) -> bool {
    (1.58e9..4.1e9).contains(&value)
}

pub(super) fn too_large() -> Failure {
    let why = format!("the page is larger than {} MiB; publish fewer series", PAGE_MAX >> 20);
    Failure::new(Missing::TooLarge, why)
}

pub(super) fn too_slow(timeout: Duration) -> Failure {
    let why = format!("the page was not complete after {timeout:?}; make the endpoint faster or smaller");
    Failure::new(Missing::TooSlow, why)
}

/// Lets a decompressor write to the reader. Its errors hold a [`Failure`].
impl io::Write for Reader {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.feed(bytes).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
