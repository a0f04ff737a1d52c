//! Lists the client's public API from its source, with one line for each item that a program can
//! depend on.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quote::ToTokens;
use syn::{Attribute, Fields, FnArg, ImplItem, Item, Signature, TraitItem, UseTree, Visibility};

pub fn list_public_api(src: &Path) -> Vec<String> {
    let mut exported = BTreeSet::new();
    for item in parse(&src.join("lib.rs")) {
        if let Item::Use(syn::ItemUse {
            vis: Visibility::Public(_),
            tree,
            ..
        }) = item
        {
            collect_use_names(&tree, &mut exported);
        }
    }
    let described = parse_recursively(src)
        .into_iter()
        .filter_map(|item| render_item(&item));
    let public = described.filter(|(name, _)| exported.contains(name));
    let lines = public
        .flat_map(|(name, lines)| lines.into_iter().map(move |line| format!("{name}: {line}")));
    lines.chain(exported.iter().cloned()).collect()
}

fn parse(file: &Path) -> Vec<Item> {
    syn::parse_file(&fs::read_to_string(file).expect("a source file"))
        .expect("valid Rust")
        .items
}

fn parse_recursively(path: &Path) -> Vec<Item> {
    match fs::read_dir(path) {
        Ok(folder) => folder
            .flat_map(|entry| parse_recursively(&entry.expect("a file").path()))
            .collect(),
        Err(_) => parse(path),
    }
}

fn collect_use_names(tree: &UseTree, found: &mut BTreeSet<String>) {
    match tree {
        UseTree::Path(path) => collect_use_names(&path.tree, found),
        UseTree::Group(group) => group
            .items
            .iter()
            .for_each(|tree| collect_use_names(tree, found)),
        UseTree::Name(name) => drop(found.insert(name.ident.to_string())),
        UseTree::Rename(name) => drop(found.insert(name.rename.to_string())),
        UseTree::Glob(_) => panic!("export each name, so that it can be listed"),
    }
}

/// Renders tokens as text, normalised so that formatting makes no difference.
fn render_tokens(tokens: &impl ToTokens) -> String {
    let tight = [
        (" ,", ","),
        (" ::", "::"),
        (":: ", "::"),
        (" <", "<"),
        ("< ", "<"),
        (" >", ">"),
        ("& ", "&"),
    ];
    let tight = tight.into_iter().chain([
        (" :", ":"),
        (" (", "("),
        (",)", ")"),
        (", }", " }"),
        (",>", ">"),
    ]);
    tight.fold(tokens.to_token_stream().to_string(), |text, (from, to)| {
        text.replace(from, to)
    })
}

/// The name of the type or function that an item belongs to, and its lines in the API listing.
fn render_item(item: &Item) -> Option<(String, Vec<String>)> {
    let (name, lines) = match item {
        Item::Struct(item) if is_public(&item.vis) => {
            let public = item.fields.iter().filter(|field| is_public(&field.vis));
            let mut lines: Vec<String> = public.map(render_field).collect();
            // Callers can construct or destructure this struct, so a new field would break them.
            if lines.len() == item.fields.len() && is_exhaustive(&item.attrs) {
                lines.push(format!("has only {}", render_fields(&item.fields)));
            }
            (&item.ident, [lines, render_derives(&item.attrs)].concat())
        }
        Item::Enum(item) if is_public(&item.vis) => {
            let mut lines: Vec<String> = item
                .variants
                .iter()
                .map(|one| format!("{} {}", one.ident, render_fields(&one.fields)))
                .collect();
            if is_exhaustive(&item.attrs) {
                lines.push(format!("has only {} variants", lines.len()));
            }
            (&item.ident, [lines, render_derives(&item.attrs)].concat())
        }
        Item::Trait(item) => {
            let functions = item.items.iter().filter_map(|one| {
                if let TraitItem::Fn(one) = one {
                    Some(one)
                } else {
                    None
                }
            });
            let required = functions
                .clone()
                .filter(|one| one.default.is_none())
                .count();
            let head = format!(
                "extends [{}], requires {required} methods",
                render_tokens(&item.supertraits)
            );
            (
                &item.ident,
                functions
                    .map(|one| render_signature(&one.sig))
                    .chain([head])
                    .collect(),
            )
        }
        Item::Const(item) if is_public(&item.vis) => (&item.ident, vec![render_tokens(&item.ty)]),
        Item::Type(item) if is_public(&item.vis) => {
            (&item.ident, vec![format!("= {}", render_tokens(&item.ty))])
        }
        Item::Impl(item) => return render_impl(item),
        // In `reasons!`, each line starts with the name of a `Reason` variant.
        Item::Macro(item) if item.mac.path.is_ident("reasons") => {
            let text = item.mac.tokens.to_string();
            let words: Vec<&str> = text.split_whitespace().collect();
            let pairs = words
                .windows(3)
                .filter(|three| three[1] == "=" && three[2].starts_with('"'));
            let pairs = pairs
                .filter(|three| three[0] != "[doc")
                .map(|three| three.join(" ").trim_end_matches([',', ';']).to_owned());
            return Some(("Reason".into(), pairs.collect()));
        }
        _ => return None,
    };
    Some((name.to_string(), lines))
}

fn render_impl(item: &syn::ItemImpl) -> Option<(String, Vec<String>)> {
    let syn::Type::Path(path) = &*item.self_ty else {
        return None;
    };
    let head = format!(
        "impl{} {}",
        render_tokens(&item.generics),
        render_tokens(&item.generics.where_clause)
    );
    let head = head.trim_end().trim_end_matches(',');
    let lines = match &item.trait_ {
        Some((name, _)) => vec![format!(
            "{head} {} for {}",
            render_tokens(name),
            render_tokens(path)
        )],
        None => {
            let public = item.items.iter().filter_map(|one| match one {
                ImplItem::Fn(one) if is_public(&one.vis) => Some(render_signature(&one.sig)),
                ImplItem::Const(one) if is_public(&one.vis) => {
                    Some(format!("const {}: {}", one.ident, render_tokens(&one.ty)))
                }
                _ => None,
            });
            public.map(|line| format!("{head} {line}")).collect()
        }
    };
    Some((path.path.segments.last()?.ident.to_string(), lines))
}

/// Renders a signature without its argument names. Callers cannot depend on those names, so they
/// are not part of the API.
fn render_signature(signature: &Signature) -> String {
    let mut signature = signature.clone();
    for input in &mut signature.inputs {
        match input {
            FnArg::Typed(input) => *input.pat = syn::parse_quote!(_),
            FnArg::Receiver(receiver) => receiver.mutability = None,
        }
    }
    render_tokens(&signature)
}

fn render_field(field: &syn::Field) -> String {
    format!(
        "{}: {}",
        render_tokens(&field.ident),
        render_tokens(&field.ty)
    )
}

fn render_fields(fields: &Fields) -> String {
    format!(
        "({})",
        fields
            .iter()
            .map(render_field)
            .collect::<Vec<_>>()
            .join(", ")
    )
}

fn render_derives(attributes: &[Attribute]) -> Vec<String> {
    let lists = attributes
        .iter()
        .filter(|one| one.path().is_ident("derive"));
    let lists = lists.filter_map(|one| Some(render_tokens(&one.meta.require_list().ok()?.tokens)));
    lists
        .flat_map(|list| {
            list.split(',')
                .map(|name| format!("derives {}", name.trim()))
                .collect::<Vec<_>>()
        })
        .collect()
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes
        .iter()
        .any(|one| one.path().is_ident("non_exhaustive"))
}
