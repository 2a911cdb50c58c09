//! Reads a page as it arrives, and keeps only the series that matter. A fault spoils only the family that has it.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::measure::Missing;

use crate::conventions::{self, Convention, Outcome};
use crate::line::{self, Kind, Label, Line, SyntaxError};
use crate::page::{Family, Page, Series};
use crate::selector::Selector;
use crate::{Failure, quote};

/// Bytes of a page, before and after decompression.
pub(super) const PAGE_MAX: usize = 32 << 20;
pub(super) const LINE_MAX: usize = 64 << 10;
/// Series of one conventional family or selector.
pub(super) const SERIES_MAX: usize = 20_000;
/// Buckets or quantiles of one series.
pub(super) const BOUNDS_MAX: usize = 512;
/// Numbers kept of one page.
pub(super) const NUMBERS_MAX: usize = 250_000;
/// Conventional families under a namespace; further ones are ignored.
const FAMILIES_MAX: usize = 64;
const NAME_MAX: usize = 256;
/// Above this a float no longer counts by ones.
const COUNT_MAX: f64 = (1_u64 << 53) as f64;

/// Which of a family's lines this is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Plain,
    Total,
    Count,
    Sum,
    Bucket,
    Created,
}

fn split(name: &str) -> (&str, Part) {
    let Some((stem, suffix)) = name.rsplit_once('_') else { return (name, Part::Plain) };
    match suffix {
        "total" => (stem, Part::Total),
        "count" => (stem, Part::Count),
        "sum" => (stem, Part::Sum),
        "bucket" => (stem, Part::Bucket),
        "created" => (stem, Part::Created),
        _ => (name, Part::Plain),
    }
}

/// The lines of one series.
#[derive(Default)]
struct Lines {
    outcome: Outcome,
    plain: Option<f64>,
    total: Option<f64>,
    count: Option<f64>,
    sum: Option<f64>,
    buckets: Vec<(f64, f64)>,
    quantiles: Vec<(f64, f64)>,
}

/// A family while it is read.
#[derive(Default)]
struct Draft {
    declared: Option<Kind>,
    /// What its lines look like, also those that were left out.
    guessed: Option<Kind>,
    series: HashMap<u64, Lines>,
    size: usize,
    problem: Option<Failure>,
}

impl Draft {
    fn fail(&mut self, missing: Missing, why: &str) {
        self.problem.get_or_insert_with(|| Failure::new(missing, why));
        self.series = HashMap::new();
        self.size = 0;
    }

    fn guess(&mut self, kind: Kind) {
        // A gauge `jobs` may have neighbours `jobs_total` and `jobs_count`, and is then the one that is meant.
        let order = [Kind::Summary, Kind::Histogram, Kind::Counter, Kind::Gauge];
        let rank = |kind| order.iter().position(|other| Some(*other) == kind);
        if rank(Some(kind)) > rank(self.guessed) {
            self.guessed = Some(kind);
        }
    }

    /// `bound` is the label that tells the lines of this part apart. `room` is how many more numbers the page may hold.
    fn add(&mut self, name: &str, part: Part, bound: Option<&str>, line: &Line<'_>, room: usize) {
        if self.problem.is_some() {
            return;
        }
        let labels = line.labels.iter().filter(|(key, _)| Some(key.as_ref()) != bound);
        let key = labels.map(hash).fold(0, u64::wrapping_add);
        let lines = self.series.entry(key).or_insert_with(|| {
            self.size += 1;
            Lines { outcome: conventions::outcome(&line.labels), ..Lines::default() }
        });
        if let Some(bound) = bound {
            let label = line.labels.iter().find(|(key, _)| key == bound);
            let number = label.and_then(|(_, text)| text.parse::<f64>().ok()).filter(|at| !at.is_nan());
            let Some(at) = number else {
                let why = format!("the label `{bound}` of {name} is not a number; fix the exporter");
                return self.fail(Missing::Malformed, &why);
            };
            let list = if part == Part::Bucket { &mut lines.buckets } else { &mut lines.quantiles };
            list.push((at, line.value));
            self.size += 1;
        } else {
            let slot = match part {
                Part::Total => &mut lines.total,
                Part::Count => &mut lines.count,
                Part::Sum => &mut lines.sum,
                _ => &mut lines.plain,
            };
            *slot = Some(line.value);
        }
        let excess = if lines.buckets.len().max(lines.quantiles.len()) > BOUNDS_MAX {
            format!("more than {BOUNDS_MAX} buckets")
        } else if self.series.len() > SERIES_MAX {
            format!("more than {SERIES_MAX} series")
        } else if room == 0 {
            format!("too many series: a page may have {NUMBERS_MAX} numbers that are read")
        } else {
            return;
        };
        let why = format!("{name} has {excess}; drop labels with many values, such as ids or raw paths");
        self.fail(Missing::TooManySeries, &why);
    }

    fn finish(self, name: &str) -> Family {
        let kind = self.declared.or(self.guessed);
        let mut family = Family { kind, series: HashMap::new(), problem: self.problem };
        for (key, mut lines) in self.series {
            lines.buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
            lines.buckets.dedup_by_key(|(bound, _)| *bound);
            let value = match kind {
                Some(Kind::Gauge) => lines.plain,
                Some(Kind::Counter) => lines.plain.or(lines.total),
                _ => lines.count.or(lines.buckets.last().map(|(_, count)| *count)),
            };
            let Some(value) = value else { continue };
            let is_valid = |number: &f64| match kind {
                Some(Kind::Gauge) => number.is_finite(),
                _ => (0.0..=COUNT_MAX).contains(number),
            };
            let mut numbers = lines.buckets.iter().map(|(_, count)| *count).chain([value]);
            if let Some(number) = numbers.find(|number| !is_valid(number)) {
                let why = format!("{name} has the value {number:e}, which cannot be used; fix the exporter");
                return Family {
                    kind,
                    series: HashMap::new(),
                    problem: Some(Failure::new(Missing::NotANumber, why)),
                };
            }
            lines.buckets.retain(|(bound, _)| bound.is_finite());
            let Lines { outcome, sum, buckets, quantiles, .. } = lines;
            family.series.insert(key, Series { outcome, value, sum, buckets, quantiles, is_gone: false });
        }
        family
    }
}

fn hash(label: &Label<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    label.hash(&mut hasher);
    hasher.finish()
}

struct Selection {
    selector: Arc<Selector>,
    draft: Draft,
    /// Required labels that no line has had so far.
    unseen_labels: Vec<String>,
    /// Of the family whose `_total`, `_count`, `_sum` or `_bucket` the selector names.
    stem_kind: Option<Kind>,
}

impl Selection {
    fn add(&mut self, name: &str, line: &Line<'_>, room: usize) {
        let has = |label: &str| line.labels.iter().any(|(key, _)| key == label);
        let suffix = split(name).1;
        let part = if name == self.selector.name { Part::Plain } else { suffix };
        let (kind, bound) = match part {
            Part::Plain if has("quantile") && self.selector.mentions("quantile") => {
                self.draft.declared = Some(Kind::Gauge);
                (Kind::Gauge, None)
            }
            Part::Plain if has("quantile") && self.draft.declared != Some(Kind::Gauge) => {
                (Kind::Summary, Some("quantile"))
            }
            Part::Plain => {
                let is_of_counting_family = self.stem_kind.is_some_and(|kind| kind != Kind::Gauge);
                let counts = suffix != Part::Plain && suffix != Part::Created;
                let counts = counts && (is_of_counting_family || suffix == Part::Total || has("le"));
                (if counts { Kind::Counter } else { Kind::Gauge }, None)
            }
            Part::Total => (Kind::Counter, None),
            Part::Bucket => (Kind::Histogram, Some("le")),
            _ => (Kind::Summary, None),
        };
        self.draft.guess(kind);
        self.unseen_labels.retain(|label| !has(label));
        if self.selector.accepts(&line.labels) {
            self.draft.add(name, part, bound, line, room);
        }
    }

    fn finish(mut self) -> (String, Family) {
        let name = &self.selector.name;
        // Otherwise a misspelt label would read as a counter that stays at zero.
        if let Some(label) = self.unseen_labels.first().filter(|_| self.draft.guessed.is_some()) {
            let why = format!("no series of {name} has the label `{label}`; correct the selector");
            self.draft.fail(Missing::NotExposed, &why);
        }
        (self.selector.text.clone(), self.draft.finish(name))
    }
}

pub(super) struct Reader {
    /// Of the metrics, without its outer slashes.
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
            stem_kind: None,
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
            let room = (LINE_MAX + 1).saturating_sub(self.unfinished.len());
            self.unfinished.extend_from_slice(&piece[..piece.len().min(room)]);
            if piece.ends_with(b"\n") {
                self.end_line()?;
            }
        }
        Ok(())
    }

    fn end_line(&mut self) -> Result<(), Failure> {
        let mut bytes = std::mem::take(&mut self.unfinished);
        self.lines += 1;
        let text = String::from_utf8_lossy(&bytes);
        let text = text.trim_start_matches('\u{feff}').trim_ascii();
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

    fn read_comment(&mut self, text: &str) {
        self.has_end_mark |= text == "# EOF";
        let Some((name, kind)) = line::declaration(text) else { return };
        self.has_metrics = true;
        let (stem, part) = split(&name);
        for selection in &mut self.selections {
            let wanted = &selection.selector.name;
            if *wanted == name {
                selection.draft.declared = kind;
            } else if split(wanted).0 == name {
                selection.stem_kind = kind;
            } else if wanted == stem && part == Part::Total {
                selection.draft.guess(Kind::Counter);
            }
        }
        let family = if part == Part::Total { stem } else { &name };
        if let Some(convention) = self.look_up(family).filter(|convention| !convention.needs_route)
            && convention.seconds.is_some() == matches!(kind, Some(Kind::Histogram | Kind::Summary))
            && matches!(kind, Some(Kind::Counter | Kind::Histogram | Kind::Summary))
        {
            self.draft(family, convention).declared = kind;
        }
    }

    fn look_up(&mut self, family: &str) -> Option<Convention> {
        if self.looked_up.0 != family {
            let has_room = family.len() <= NAME_MAX
                && (self.conventional.len() < FAMILIES_MAX || self.conventional.contains_key(family));
            let convention = conventions::find(family).filter(|_| has_room);
            self.looked_up = (family.to_owned(), convention);
        }
        self.looked_up.1
    }

    fn draft(&mut self, family: &str, convention: Convention) -> &mut Draft {
        &mut self.conventional.entry(family.to_owned()).or_insert_with(|| (convention, Draft::default())).1
    }

    fn read_sample(&mut self, text: &str, is_cut: bool) {
        let Some(name) = line::name(text) else { return };
        let (stem, part) = split(&name);
        let is_selected = |selection: &Selection| {
            selection.selector.name == name || selection.selector.name == stem && part != Part::Created
        };
        let convention = self.look_up(stem).filter(|convention| match part {
            Part::Plain => true,
            Part::Total => convention.seconds.is_none(),
            Part::Count | Part::Sum | Part::Bucket => convention.seconds.is_some(),
            Part::Created => false,
        });
        let is_start = name == "process_start_time_seconds";
        let is_wanted = convention.is_some() || self.selections.iter().any(is_selected);
        if self.has_metrics && !is_wanted && !is_start && part != Part::Created {
            return;
        }
        let line = match line::sample(text) {
            Ok(line) if !is_cut => line,
            broken => {
                let (missing, why) = match broken {
                    Err(error @ SyntaxError::TooManyLabels) => (Missing::TooManySeries, error.to_string()),
                    Err(error) if !is_cut => (Missing::Malformed, error.to_string()),
                    _ => (Missing::TooLarge, format!("it is longer than {} KiB", LINE_MAX >> 10)),
                };
                let why =
                    format!("line {} cannot be read: {why}; fix the exporter: {}", self.lines, quote(text));
                if let Some(convention) = convention {
                    self.draft(stem, convention).fail(missing, &why);
                }
                let selections = self.selections.iter_mut().filter(|selection| is_selected(selection));
                return selections.for_each(|selection| selection.draft.fail(missing, &why));
            }
        };
        self.has_metrics = true;
        if is_start && line.value.is_finite() {
            self.process_start.get_or_insert(line.value);
        } else if part == Part::Created && is_timestamp(line.value) {
            self.first_created = Some(self.first_created.map_or(line.value, |first| first.min(line.value)));
        }
        let drafts = self.conventional.values().map(|(_, draft)| draft);
        let drafts = drafts.chain(self.selections.iter().map(|selection| &selection.draft));
        let room = NUMBERS_MAX.saturating_sub(drafts.map(|draft| draft.size).sum());
        for selection in self.selections.iter_mut().filter(|selection| is_selected(selection)) {
            selection.add(&name, &line, room);
        }
        if let Some(convention) = convention {
            self.add_conventional(stem, part, convention, &line, room);
        }
    }

    fn add_conventional(
        &mut self,
        family: &str,
        part: Part,
        convention: Convention,
        line: &Line<'_>,
        room: usize,
    ) {
        let (kind, bound) = match part {
            _ if convention.needs_route && !conventions::has_route(&line.labels) => return,
            // Without `_total` it may as well be a gauge of open requests.
            Part::Plain if convention.seconds.is_none() => {
                if self.conventional.get(family).is_none_or(|(_, draft)| draft.declared.is_none()) {
                    return;
                }
                (Kind::Counter, None)
            }
            Part::Plain if !line.labels.iter().any(|(key, _)| key == "quantile") => return,
            Part::Plain => (Kind::Summary, Some("quantile")),
            Part::Total => (Kind::Counter, None),
            Part::Bucket => (Kind::Histogram, Some("le")),
            _ => (Kind::Summary, None),
        };
        let is_own = conventions::is_own_request(&line.labels, &self.path);
        let draft = self.draft(family, convention);
        draft.guess(kind);
        if !is_own {
            draft.add(family, part, bound, line, room);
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
        let selected = self.selections.into_iter().map(|mut selection| {
            // OpenMetrics declares `jobs` for the lines `jobs_total`, of which there may be none yet.
            let is_total = split(&selection.selector.name).1 == Part::Total;
            if is_total && selection.stem_kind == Some(Kind::Counter) {
                selection.draft.declared = Some(Kind::Counter);
            }
            selection.finish()
        });
        Ok(Page {
            at,
            started: self.process_start.or(self.first_created),
            conventional: conventional.collect(),
            selected: selected.collect(),
        })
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

/// So that a decompressor can write to it. Its errors hold a [`Failure`].
impl io::Write for Reader {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.feed(bytes).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
