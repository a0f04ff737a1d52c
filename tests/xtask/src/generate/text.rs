//! Converts the case of names, and wraps comments.

/// The width of generated comments. It leaves space for three levels of indentation within 100
/// columns.
const COMMENT_COLUMNS: usize = 84;

pub fn to_pascal_case(name: &str) -> String {
    let capitalize = |word: &str| word[..1].to_uppercase() + &word[1..].to_lowercase();
    name.split('_').map(capitalize).collect()
}

pub fn to_camel_case(name: &str) -> String {
    name[..1].to_owned() + &to_pascal_case(name)[1..]
}

pub fn to_kebab_case(name: &str) -> String {
    name.replace('_', "-")
}

pub fn join<T>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
    format: impl FnMut(T) -> String,
) -> String {
    Vec::from_iter(items.into_iter().map(format)).join(separator)
}

fn wrap(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= columns => *line += &format!(" {word}"),
            _ => lines.push(word.into()),
        }
    }
    lines
}

pub fn rust_doc(text: &str) -> String {
    join(wrap(text, COMMENT_COLUMNS), "\n", |it| format!("/// {it}"))
}

pub fn python_doc(text: &str) -> String {
    format!(r#""""{}""""#, wrap(text, 100).join("\n"))
}

pub fn typescript_doc(text: &str) -> String {
    match &wrap(text, 100)[..] {
        [line] => format!("/** {line} */"),
        lines => format!("/**\n * {}\n */", lines.join("\n * ")),
    }
}
