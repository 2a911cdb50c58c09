//! Makes one machine's files: merges the overlays, and fills in values, labels and secrets.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_release::placeholders::Part;
use serde_json::Value;

use crate::folder::{FILE_BYTES_MAX, File, Folder};
use crate::formats::{
    Document, EditError, FillError, Format, Written, decode, describe_dispute, fill_text, is_template,
};
use crate::overlay::{Machine, Overlay};
use crate::{Mistake, keys, schema, secret_files, suggest};

/// What `${value:KEY}` reads.
pub const VALUE_FILES: [&str; 4] = ["values.toml", "values.yaml", "values.yml", "values.json"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderedFile {
    pub bytes: Vec<u8>,
    pub is_executable: bool,
    /// What it parses as, if its format is known.
    pub value: Option<Value>,
    /// The names of the secrets that it holds.
    pub secrets: BTreeSet<String>,
}

pub type Rendered = BTreeMap<String, RenderedFile>;

/// Fills in the placeholders of one machine's files, a file at a time.
struct Filler<'a> {
    machine: &'a Machine,
    values: Value,
    /// How the numbers in `values` are written, by dotted key.
    numbers: BTreeMap<String, String>,
    /// The names of the secrets that are set for this machine.
    known: BTreeSet<&'a str>,
    secrets: Option<&'a BTreeMap<String, Vec<u8>>>,
    /// The secrets that the current file uses. This and the next field start anew with each file.
    used: BTreeSet<String>,
    added_bytes: usize,
    doubts: Vec<Mistake>,
}

/// Returns the files that the machine's services read; schemas and secrets are not among them. Without `secrets`,
/// their placeholders stay.
pub fn render(
    folder: &Folder,
    machine: &Machine,
    secrets: Option<&BTreeMap<String, Vec<u8>>>,
) -> Result<Rendered, Vec<Mistake>> {
    render_with_doubts(folder, machine, secrets).map(|(files, _)| files)
}

/// Renders, and also returns the values that some programs would misread. Those are for whoever publishes: a machine
/// takes what was signed.
pub(crate) fn render_with_doubts(
    folder: &Folder,
    machine: &Machine,
    secrets: Option<&BTreeMap<String, Vec<u8>>>,
) -> Result<(Rendered, Vec<Mistake>), Vec<Mistake>> {
    let layers = folder.layers(machine);
    let values = VALUE_FILES.iter().find_map(|name| Some(merged(Format::of(name)?, layers.get(name)?)));
    let values = values.transpose().map_err(|mistake| vec![mistake])?;
    let (numbers, values) = values.map(|document| (document.numbers(), document.value)).unwrap_or_default();
    let known = layers.keys().filter_map(|name| secret_files::name_of(name)).collect();
    let mut filler = Filler {
        machine,
        values,
        numbers,
        known,
        secrets,
        used: BTreeSet::new(),
        added_bytes: 0,
        doubts: Vec::new(),
    };

    let mut rendered = Rendered::new();
    let mut mistakes = Vec::new();
    for (name, files) in
        layers.iter().filter(|(name, _)| secret_files::name_of(name).is_none() && !schema::is_schema(name))
    {
        match filler.render_file(name, files) {
            Ok(file) => {
                rendered.insert((*name).to_owned(), file);
            }
            Err(mistake) => mistakes.push(mistake),
        }
    }
    if mistakes.is_empty() { Ok((rendered, filler.doubts)) } else { Err(mistakes) }
}

/// A file's values under these overlays, before anything is filled in. Null if none has it.
pub fn merged_value(folder: &Folder, overlays: &[Overlay], name: &str) -> Result<Value, Mistake> {
    let files: Vec<&File> =
        overlays.iter().filter_map(|overlay| folder.overlays.get(overlay)?.get(name)).collect();
    let format = Format::of(name).filter(|_| !files.is_empty());
    format.map_or(Ok(Value::Null), |format| merged(format, &files).map(|merged| merged.value))
}

/// Merges each of `files` over those before it. There must be at least one.
fn merged(format: Format, files: &[&File]) -> Result<Document, Mistake> {
    files[1..].iter().try_fold(files[0].parse(format)?, |below, file| {
        below.merge(&file.parse(format)?).map_err(|why| Mistake::new(&file.origin, why))
    })
}

fn unfilled(file: &str, error: &EditError) -> Mistake {
    let lacks_secret = matches!(error, EditError::Fill(FillError::UnsetSecret { .. }));
    Mistake { lacks_secret, ..Mistake::new(file, error) }
}

impl Filler<'_> {
    /// Merges the layers of one file and fills it in. If its format is unknown, only the last layer counts.
    fn render_file(&mut self, name: &str, files: &[&File]) -> Result<RenderedFile, Mistake> {
        let last = files[files.len() - 1];
        self.used = BTreeSet::new();
        self.added_bytes = 0;
        let origin = if files.len() == 1 { &last.origin } else { name };
        let (bytes, value) = match (Format::of(name), decode(&last.bytes)) {
            (Some(format), _) => {
                let filled = merged(format, files)?.fill(&mut |part| self.fill(part));
                let filled = filled.map_err(|error| {
                    let mut mistake = unfilled(origin, &error);
                    mistake.why += &self.describe_used_secrets();
                    mistake
                })?;
                self.doubts
                    .extend(filled.disputed.iter().map(|key| Mistake::new(origin, describe_dispute(key))));
                (filled.text.into_bytes(), Some(filled.value))
            }
            (None, Ok(text)) if !text.contains('\0') && is_template(&text) => {
                let filled = fill_text(&text, &mut |part| self.fill(part));
                (filled.map_err(|error| unfilled(origin, &error.into()))?.into_bytes(), None)
            }
            (None, Err(why)) if is_template(&String::from_utf8_lossy(&last.bytes)) => {
                return Err(Mistake::new(origin, why));
            }
            (None, _) => (last.bytes.clone(), None),
        };
        Ok(RenderedFile {
            bytes,
            is_executable: last.is_executable,
            value,
            secrets: std::mem::take(&mut self.used),
        })
    }

    /// Names the secrets whose real values went into the current file, for the end of an error message.
    fn describe_used_secrets(&self) -> String {
        if self.secrets.is_none() {
            return String::new();
        }
        self.used.iter().map(|name| format!("; it holds the secret {name}")).collect()
    }

    fn value(&mut self, key: &str) -> Result<Written, FillError> {
        let found = keys::get(&self.values, key).cloned().ok_or_else(|| {
            let known = keys::flatten(&self.values);
            let near = suggest(key, known.iter().map(|(key, _)| key.as_str()));
            FillError::UnknownValue { key: key.to_owned(), near }
        })?;
        Ok(match found {
            Value::String(text) => {
                Value::from(fill_text(&text, &mut |part| self.fill_inside_value(part))?).into()
            }
            value if is_template(&value.to_string()) => {
                return Err(FillError::NestedPlaceholder(key.to_owned()));
            }
            value => Written { value, digits: self.numbers.get(key).cloned() },
        })
    }

    /// Returns what a placeholder stands for.
    fn fill(&mut self, part: Part<'_>) -> Result<Written, FillError> {
        let filled = match part {
            Part::Text(text) => Value::from(text).into(),
            Part::Value(key) => self.value(key)?,
            Part::Machine(label) => Value::from(self.label(label)?).into(),
            Part::Secret(name) => Value::from(self.secret(name)?).into(),
        };
        self.added_bytes += filled.text().len();
        if self.added_bytes > FILE_BYTES_MAX {
            return Err(FillError::TooLarge);
        }
        Ok(filled)
    }

    /// Fills in a placeholder that stands in the file of values itself.
    fn fill_inside_value(&mut self, part: Part<'_>) -> Result<Written, FillError> {
        if let Part::Value(key) = part {
            return Err(FillError::ValueInValue(key.to_owned()));
        }
        self.fill(part)
    }

    fn label(&self, label: &str) -> Result<String, FillError> {
        let Machine { node, labels } = self.machine;
        Ok(match label {
            "environment" | "ring" => labels.ring.clone(),
            "zone" => labels.zone.clone(),
            "class" => labels.class.clone(),
            "id" => node.map_or_else(|| "0".repeat(64), |node| node.to_string()),
            _ => return Err(FillError::UnknownLabel(label.to_owned())),
        })
    }

    fn secret(&mut self, name: &str) -> Result<String, FillError> {
        if !self.known.contains(name) {
            let near = suggest(name, self.known.iter().copied());
            return Err(FillError::UnsetSecret { name: name.to_owned(), near });
        }
        self.used.insert(name.to_owned());
        let Some(secrets) = self.secrets else { return Ok(format!("${{secret:{name}}}")) };
        let bytes = secrets.get(name).ok_or_else(|| FillError::ForeignSecret(name.to_owned()))?;
        String::from_utf8(bytes.clone()).map_err(|_| FillError::BinarySecret(name.to_owned()))
    }
}
