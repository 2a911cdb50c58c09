//! Follows the types from a file's root struct, and lists the keys of each table on the way.

use std::collections::BTreeMap;

use syn::{Attribute, Fields, Item, ItemEnum, Type, Variant};

use super::pages::WORDS;
use super::source::{Types, doc_comment, serde_option, serde_options, split};
use super::{Page, ReferenceError, TOP_LEVEL};

pub struct Key {
    pub name: String,
    pub aliases: Vec<String>,
    /// The kind of value, in a user's words.
    pub(super) kind: String,
    pub meaning: String,
}

/// The keys of each table, by its heading.
pub(super) fn tables(page: &Page, types: &Types) -> Result<BTreeMap<String, Vec<Key>>, ReferenceError> {
    let mut walk = Walk { page, types, tables: BTreeMap::new() };
    let top = walk.keys(types.written_form(page.root)?, "")?;
    walk.tables.insert(TOP_LEVEL.to_owned(), top);
    Ok(walk.tables)
}

struct Walk<'a> {
    page: &'a Page,
    types: &'a Types,
    tables: BTreeMap<String, Vec<Key>>,
}

impl Walk<'_> {
    /// `prefix` is the table's path and a dot, or empty at the top level.
    fn keys(&mut self, item: &Item, prefix: &str) -> Result<Vec<Key>, ReferenceError> {
        match item {
            Item::Struct(item) => self.fields(&item.fields, prefix),
            Item::Enum(item) => self.variants(item, prefix),
            _ => unreachable!("only structs and enums are collected"),
        }
    }

    fn fields(&mut self, fields: &Fields, prefix: &str) -> Result<Vec<Key>, ReferenceError> {
        let mut keys = Vec::new();
        for field in fields {
            let has = |option| serde_option(&field.attrs, option).is_some();
            if has("flatten") {
                keys.extend(self.keys(self.types.written_form(&split(&field.ty).0)?, prefix)?);
            } else if let Some(name) =
                field.ident.as_ref().filter(|_| !has("skip") && !has("skip_deserializing"))
            {
                keys.extend(self.key(name.to_string(), &field.attrs, Some(&field.ty), prefix)?);
            }
        }
        Ok(keys)
    }

    /// An enum with data is a table with one of its variants as the key. A variant's fields follow as dotted keys.
    fn variants(&mut self, item: &ItemEnum, prefix: &str) -> Result<Vec<Key>, ReferenceError> {
        let mut keys = Vec::new();
        for variant in &item.variants {
            let name = variant_name(item, variant);
            let inner = self.fields(&variant.fields, &format!("{prefix}{name}."))?;
            keys.extend(self.key(name.clone(), &variant.attrs, wrapped(&variant.fields), prefix)?);
            keys.extend(inner.into_iter().map(|key| Key { name: format!("{name}.{}", key.name), ..key }));
        }
        Ok(keys)
    }

    /// `None` if the page hides it.
    fn key(
        &mut self,
        name: String,
        attributes: &[Attribute],
        of: Option<&Type>,
        prefix: &str,
    ) -> Result<Option<Key>, ReferenceError> {
        let name = serde_option(attributes, "rename").unwrap_or(name);
        let path = format!("{prefix}{name}");
        if self.page.hidden.contains(&path.as_str()) {
            return Ok(None);
        }
        let meaning = doc_comment(attributes);
        if meaning.is_empty() {
            return Err(ReferenceError::Undocumented(path));
        }
        let given = self.page.kinds.iter().find(|(_, paths)| paths.contains(&path.as_str()));
        let by_reader = serde_option(attributes, "deserialize_with").and_then(|reader| word_for(&reader));
        let kind = match (given.map(|(kind, _)| *kind).or(by_reader), of) {
            (Some(kind), _) => kind.to_owned(),
            (None, Some(of)) => self.kind(of, &path, false)?,
            (None, None) => "table".to_owned(),
        };
        Ok(Some(Key { name, aliases: serde_options(attributes, "alias"), kind, meaning }))
    }

    /// Names the kind of value. For a table it also lists the keys, and gives a link to them.
    fn kind(&mut self, of: &Type, path: &str, is_listed: bool) -> Result<String, ReferenceError> {
        let list = if is_listed { "list of " } else { "" };
        let (name, inner) = split(of);
        match (word_for(&name), name.as_str(), inner) {
            (Some(word), ..) if is_listed && word != "text" => return Ok(format!("list of {word}s")),
            (Some(word), ..) => return Ok(format!("{list}{word}")),
            (_, "Option" | "Spanned", Some(inner)) => return self.kind(inner, path, is_listed),
            (_, "Vec", Some(inner)) => return self.kind(inner, path, true),
            (_, "Short", Some(inner)) => return Ok(format!("text or {}", self.kind(inner, path, false)?)),
            (_, "BTreeMap", Some(inner)) => {
                return Ok(format!("name = {}", self.kind(inner, &format!("{path}.NAME"), false)?));
            }
            _ => {}
        }
        let item = self
            .types
            .written_form(&name)
            .map_err(|why| ReferenceError::InKey { path: path.to_owned(), why: Box::new(why) })?;
        if let Item::Struct(item) = item
            && let Some(inner) = wrapped(&item.fields)
        {
            return self.kind(inner, path, is_listed);
        }
        if let Item::Enum(item) = item
            && item.variants.iter().all(|variant| variant.fields.is_empty())
        {
            let words: Vec<_> =
                item.variants.iter().map(|one| format!("`\"{}\"`", variant_name(item, one))).collect();
            return Ok(format!("{list}{}", words.join(", ")));
        }
        let keys = self.keys(item, &format!("{path}."))?;
        self.tables.insert(if is_listed { format!("`[[{path}]]`") } else { format!("`[{path}]`") }, keys);
        let anchor = path.replace('.', "").to_lowercase();
        Ok(format!("[{}](#{anchor})", if is_listed { "list of tables" } else { "table" }))
    }
}

fn word_for(name: &str) -> Option<&'static str> {
    WORDS.iter().find(|(_, names)| names.contains(&name)).map(|(word, _)| *word)
}

/// The type inside a newtype.
fn wrapped(fields: &Fields) -> Option<&Type> {
    if let Fields::Unnamed(all) = fields { all.unnamed.first().map(|field| &field.ty) } else { None }
}

fn variant_name(item: &ItemEnum, variant: &Variant) -> String {
    let name = variant.ident.to_string();
    let joined = |separator: &str| {
        let marked = name.char_indices().map(|(at, letter)| {
            format!("{}{letter}", if at > 0 && letter.is_uppercase() { separator } else { "" })
        });
        marked.collect::<String>().to_lowercase()
    };
    serde_option(&variant.attrs, "rename").unwrap_or_else(|| {
        match serde_option(&item.attrs, "rename_all").as_deref() {
            None => name.clone(),
            Some("lowercase") => joined(""),
            Some("snake_case") => joined("_"),
            Some("kebab-case") => joined("-"),
            Some(other) => panic!("the reference does not know rename_all = {other:?}"),
        }
    })
}
