//! Sorts a project's GGUF files into models, their further parts, and what is loaded with them.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use groundswell_release::problem::Problem;

use crate::recognition::refusal;
use crate::recognition::sources::folder_of;

const MAGIC: &[u8] = b"GGUF";
/// Converters write the keys that say what a file is before all others.
const HEAD_BYTES: u64 = 4096;
const STRING_TYPE: u32 = 8;

/// One model. Its paths are within the project.
#[derive(Debug)]
pub(in crate::recognition) struct Weights {
    /// The first of `parts`, by which the server finds the others.
    pub(super) model: String,
    pub(super) parts: Vec<String>,
    /// Options of `llama-server`, each with its file.
    pub(super) additions: Vec<(&'static str, String)>,
    pub(super) notes: Vec<String>,
}

impl Weights {
    pub(super) fn check_complete(&self, project: &Path) -> Result<(), Problem> {
        for part in &self.parts {
            if !read_head(&project.join(part)).starts_with(MAGIC) {
                let why = format!("{part} is missing or is not a GGUF file");
                return Err(refusal(why, "download it, or run `git lfs pull`"));
            }
        }
        Ok(())
    }

    /// Adds the one of `files` that lies beside the model. Among several, a guess could change its answers.
    fn add(&mut self, option: &'static str, files: &[&str]) {
        match files {
            [] => {}
            [only] if folder_of(only) == folder_of(&self.model) => {
                self.additions.push((option, (*only).to_owned()));
                self.notes.push(format!("it is loaded with {only}"));
            }
            _ => self.notes.push(format!(
                "to load {} too, name it in `files`, and after \"{option}\" in `run`",
                files.join(" or ")
            )),
        }
    }
}

/// Returns the models among `files`, in their order.
pub(super) fn find(project: &Path, files: &[String]) -> Vec<Weights> {
    let mut models: Vec<Weights> = Vec::new();
    let mut projectors = Vec::new();
    let mut adapters = Vec::new();
    for path in files.iter().filter(|path| path.ends_with(".gguf")) {
        let head = read_head(&project.join(path));
        let is_further_part = models.iter().any(|weights| weights.parts.contains(path));
        if has_entry(&head, "general.architecture", "clip") {
            projectors.push(path.as_str());
        } else if has_entry(&head, "general.type", "adapter") {
            adapters.push(path.as_str());
        } else if !is_further_part && !has_entry(&head, "general.type", "imatrix") {
            let parts = all_parts(path).unwrap_or_else(|| vec![path.clone()]);
            models.push(Weights { model: parts[0].clone(), parts, additions: Vec::new(), notes: Vec::new() });
        }
    }
    for weights in &mut models {
        weights.add("--mmproj", &projectors);
        weights.add("--lora", &adapters);
    }
    models
}

/// Returns the parts of a split model, given one with a name like `a-00002-of-00003.gguf`.
fn all_parts(path: &str) -> Option<Vec<String>> {
    let (numbered, count) = path.strip_suffix(".gguf")?.rsplit_once("-of-")?;
    let (stem, _) = numbered.rsplit_once('-')?;
    let count: u16 = count.parse().ok()?;
    let parts: Vec<String> =
        (1..=count).map(|number| format!("{stem}-{number:05}-of-{count:05}.gguf")).collect();
    if parts.iter().any(|part| part == path) { Some(parts) } else { None }
}

/// Returns the beginning of a file, as far as it can be read.
fn read_head(path: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    if let Ok(file) = File::open(path) {
        let _ = file.take(HEAD_BYTES).read_to_end(&mut head);
    }
    head
}

fn has_entry(head: &[u8], key: &str, value: &str) -> bool {
    let length = value.len() as u64;
    let entry =
        [key.as_bytes(), &STRING_TYPE.to_le_bytes(), &length.to_le_bytes(), value.as_bytes()].concat();
    head.windows(entry.len()).any(|bytes| bytes == entry)
}
