//! Renders text tables. They have no borders, so they work with `cut` and `grep`.

use std::sync::atomic::{AtomicBool, Ordering};

use comfy_table::{Attribute, Color, ContentArrangement, presets};

use super::terminal::{is_control_char, is_stdout_coloured};
use crate::partition::Part;

/// Whether `--wide` was given. It can be global because a process runs one command.
static WIDE: AtomicBool = AtomicBool::new(false);

/// Makes tables keep all columns from now on, however narrow the terminal is.
pub(crate) fn keep_all_columns() {
    WIDE.store(true, Ordering::Relaxed);
}

/// Column headings and rows.
pub(crate) struct Table {
    names: Vec<&'static str>,
    /// Columns to drop if the terminal is too narrow, least important first.
    optional: &'static [&'static str],
    rows: Vec<Vec<Cell>>,
}

/// One cell of a table.
#[derive(Clone)]
pub(crate) struct Cell {
    text: String,
    /// Colours the cell green if true, or red if false.
    good: Option<bool>,
}

/// A table with these columns.
pub(crate) fn table(names: &[&'static str]) -> Table {
    Table {
        names: names.to_vec(),
        optional: &[],
        rows: Vec::new(),
    }
}

/// A cell that is green if `good`, otherwise red.
pub(crate) fn pass_fail_cell(text: &str, good: bool) -> Cell {
    Cell {
        good: Some(good),
        ..text.into()
    }
}

/// A multi-line cell. Line breaks within an item are masked, since they could forge a row.
pub(crate) fn multiline_cell(lines: impl Iterator<Item = String>) -> Cell {
    Cell {
        text: lines
            .map(|line| Cell::from(line).text)
            .collect::<Vec<_>>()
            .join("\n"),
        good: None,
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        // The text is untrusted: it may come from a message or a session name.
        Self {
            text: text.replace(is_control_char, "·"),
            good: None,
        }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl Table {
    /// Sets the columns to drop if the terminal is too narrow, least important first.
    pub(crate) fn optional_columns(self, optional: &'static [&'static str]) -> Self {
        Self { optional, ..self }
    }

    /// Prepends a partition column if the queue is partitioned.
    pub(crate) fn partitioned(mut self, parts: &[Part]) -> Self {
        if parts.iter().any(|part| part.number.is_some()) {
            self.names.insert(0, "PARTITION");
        }
        self
    }

    /// Adds a row to a [`Self::partitioned`] table.
    pub(crate) fn add_row_in(
        &mut self,
        part: &Part,
        cells: impl IntoIterator<Item = impl Into<Cell>>,
    ) {
        let number = part.number.map(|number| Cell::from(number.to_string()));
        self.add_row(number.into_iter().chain(cells.into_iter().map(Into::into)));
    }

    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item = impl Into<Cell>>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// Renders the table, dropping optional columns to fit the given line width.
    pub(crate) fn render(&self, max_width: usize) -> String {
        let max_width = if WIDE.load(Ordering::Relaxed) {
            usize::MAX
        } else {
            max_width
        };
        let mut shown: Vec<usize> = (0..self.names.len()).collect();
        for optional in self.optional {
            if shown.iter().map(|at| self.column_width(*at)).sum::<usize>() <= max_width {
                break;
            }
            shown.retain(|at| self.names[*at] != *optional);
        }
        let colours = is_stdout_coloured();
        let mut table = comfy_table::Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(shown.iter().map(|at| {
            let cell = comfy_table::Cell::new(self.names[*at]);
            if colours {
                cell.add_attribute(Attribute::Bold)
            } else {
                cell
            }
        }));
        for row in &self.rows {
            table.add_row(
                shown
                    .iter()
                    .filter_map(|at| row.get(*at))
                    .map(|Cell { text, good }| {
                        let cell = comfy_table::Cell::new(text);
                        match good.filter(|_| colours) {
                            Some(good) => cell.fg(if good { Color::Green } else { Color::Red }),
                            None => cell,
                        }
                    }),
            );
        }
        table.trim_fmt()
    }

    /// A column's width, including one space of padding on each side.
    fn column_width(&self, column: usize) -> usize {
        let cells = self
            .rows
            .iter()
            .filter_map(|row| row.get(column))
            .flat_map(|cell| cell.text.lines());
        let chars = cells
            .chain([self.names[column]])
            .map(|text| text.chars().count());
        chars.max().unwrap_or(0) + 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_important_columns_are_dropped_first() {
        let mut some = table(&["NAME", "ID", "STATE"]).optional_columns(&["ID", "STATE"]);
        some.add_row(["orders", "12345678", "ready"]);
        assert_eq!(
            some.render(25),
            " NAME    ID        STATE\n orders  12345678  ready"
        );
        assert_eq!(some.render(24), " NAME    STATE\n orders  ready");
        assert_eq!(some.render(9), " NAME\n orders");
        assert_eq!(
            some.render(1),
            " NAME\n orders",
            "what is no spare column stays"
        );
    }

    #[test]
    fn control_characters_never_reach_the_terminal() {
        let mut some = table(&["KEY"]);
        some.add_row(["a\x1b[31mb\u{9b}2J\nc"]);
        assert_eq!(some.render(80), " KEY\n a·[31mb·2J·c");
    }
}
