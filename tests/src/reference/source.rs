//! Finds structs and enums in the source, and reads their attributes.

use std::collections::BTreeMap;
use std::path::Path;

use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ExprLit, GenericArgument, Item, Lit, Meta, PathArguments, Token, Type};

use super::ReferenceError;

/// The structs and enums of some folders, by name.
#[derive(Default)]
pub(super) struct Types {
    all: BTreeMap<String, Vec<Item>>,
    /// The type whose `impl` is being visited.
    owner: String,
}

impl Types {
    pub(super) fn read(workspace: &Path, folders: &[&str]) -> Result<Self, ReferenceError> {
        let mut types = Self::default();
        let mut pending: Vec<_> = folders.iter().map(|folder| workspace.join(folder)).collect();
        while let Some(path) = pending.pop() {
            let unreadable = |error| ReferenceError::Unreadable { path: path.clone(), error };
            if path.is_dir() {
                let entries = std::fs::read_dir(&path).map_err(unreadable)?;
                pending.extend(entries.flatten().map(|entry| entry.path()));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let code = std::fs::read_to_string(&path).map_err(unreadable)?;
                types.add(&code).map_err(|error| ReferenceError::Syntax { path: path.clone(), error })?;
            }
        }
        Ok(types)
    }

    pub(super) fn add(&mut self, code: &str) -> syn::Result<()> {
        syn::parse_file(code).map(|file| self.visit_file(&file))
    }

    /// What serde reads for the type `name`: the struct in its `try_from`, or `NameFile`, or else the type itself.
    pub(super) fn written_form(&self, name: &str) -> Result<&Item, ReferenceError> {
        let own = self.find(name)?;
        let from = match own {
            Some(Item::Struct(item)) => serde_option(&item.attrs, "try_from"),
            _ => None,
        };
        let from =
            self.find(from.as_deref().and_then(|path| path.rsplit("::").next()).unwrap_or_default())?;
        let found = from.or(self.find(&format!("{name}File"))?).or(own);
        found.ok_or_else(|| ReferenceError::UnknownType(name.to_owned()))
    }

    fn find(&self, name: &str) -> Result<Option<&Item>, ReferenceError> {
        match self.all.get(name).map(Vec::as_slice) {
            Some([_, _, ..]) => Err(ReferenceError::AmbiguousType(name.to_owned())),
            found => Ok(found.and_then(<[Item]>::first)),
        }
    }
}

impl Visit<'_> for Types {
    fn visit_item(&mut self, item: &Item) {
        let name = match item {
            // Several `try_from` functions each read through a local struct of this name.
            Item::Struct(one) if one.ident == "File" => Some(format!("{}File", self.owner)),
            Item::Struct(one) => Some(one.ident.to_string()),
            Item::Enum(one) => Some(one.ident.to_string()),
            Item::Impl(block) => {
                self.owner = split(&block.self_ty).0;
                None
            }
            _ => None,
        };
        if let Some(name) = name {
            self.all.entry(name).or_default().push(item.clone());
        }
        visit::visit_item(self, item);
    }
}

/// A type's name without its path, and its last type argument: `BTreeMap` and `V` for a map to `V`.
pub(super) fn split(of: &Type) -> (String, Option<&Type>) {
    let Type::Path(path) = of else { return (String::new(), None) };
    let Some(last) = path.path.segments.last() else { return (String::new(), None) };
    let argument = match &last.arguments {
        PathArguments::AngleBracketed(all) => all.args.last(),
        _ => None,
    };
    (
        last.ident.to_string(),
        if let Some(GenericArgument::Type(inner)) = argument { Some(inner) } else { None },
    )
}

/// The values of one option in `#[serde(…)]`. An option without a value, such as `skip`, gives an empty text.
pub(super) fn serde_options(attributes: &[Attribute], name: &str) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let options = lists.flat_map(|list| {
        list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).expect("serde accepts these")
    });
    options.filter(|option| option.path().is_ident(name)).map(|option| text_of(&option)).collect()
}

pub(super) fn serde_option(attributes: &[Attribute], name: &str) -> Option<String> {
    serde_options(attributes, name).pop()
}

/// The doc comment as one line.
pub(super) fn doc_comment(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    let text: Vec<String> = lines.map(|line| text_of(&line.meta)).collect();
    text.join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn text_of(meta: &Meta) -> String {
    match meta.require_name_value().map(|pair| &pair.value) {
        Ok(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) => text.value(),
        _ => String::new(),
    }
}
