//! What commands print: tables for people, JSON for programs. To stdout; everything else (logs,
//! progress, errors) goes to stderr, so that a pipe carries answers only.
//!
//! Clients choose names, and replicas and brokers send texts. So control characters are escaped here, for all commands.

use std::fmt;
use std::io::{self, Write as _};

use clap::ValueEnum;
use serde::Serialize;
use signpost_client::types::Written;

use crate::text::{plain_lines, printable};

/// Who reads the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns, for people.
    Table,
    /// One JSON document per answer and line, for programs.
    Json,
}

/// Prints an answer in the form that was asked for.
/// Fails when stdout cannot be written. A reader that has gone away (`| head`) is no failure.
pub(crate) fn answer<T: Serialize + ?Sized>(
    format: Format,
    value: &T,
    for_people: impl FnOnce() -> String,
) -> io::Result<()> {
    streamed(format, value, for_people).map(drop)
}

/// Prints one of many answers. Returns false if the reader has gone away: then the command should end.
pub(crate) fn streamed<T: Serialize + ?Sized>(
    format: Format,
    value: &T,
    for_people: impl FnOnce() -> String,
) -> io::Result<bool> {
    match format {
        Format::Table => write(&plain_lines(&for_people())),
        Format::Json => write(&json_line(value)?),
    }
}

/// serde_json escapes only the control characters below U+0020. Terminals obey those from U+007F to U+009F, too.
fn json_line<T: Serialize + ?Sized>(value: &T) -> io::Result<String> {
    let json = serde_json::to_string(value)?;
    // In UTF-8 each of them begins with one of these bytes. Most lines have none, and need no copy.
    if ![0x7f, 0xc2].iter().any(|first| json.as_bytes().contains(first)) {
        return Ok(json + "\n");
    }
    let mut line = String::with_capacity(json.len() + 1);
    for character in json.chars() {
        match character {
            '\u{7f}'..='\u{9f}' => line += &format!("\\u{:04x}", u32::from(character)),
            _ => line.push(character),
        }
    }
    Ok(line + "\n")
}

/// Prints that a change was made, and at which index.
pub(crate) fn written(format: Format, written: Written, what: String) -> io::Result<()> {
    answer(format, &written, || format!("{what}, at index {}\n", written.index))
}

/// Prints text as it is.
pub(crate) fn text(text: &str) -> io::Result<()> {
    write(text).map(drop)
}

/// Returns false if stdout has no reader any more.
fn write(text: &str) -> io::Result<bool> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => written.map(|()| true),
    }
}

/// Prints one line of a running report (`dev`, `demo`).
pub(crate) fn line(line: impl fmt::Display) {
    // A failed write is ignored: the command still reports its result when it ends.
    let _ = text(&format!("{line}\n"));
}

/// Prints a line to stderr. It takes one write, so that processes that share a file do not mix their lines.
pub(crate) fn complain(line: impl fmt::Display) {
    let _ = io::stderr().write_all(plain_lines(&format!("{line}\n")).as_bytes());
}

/// Columns, aligned to the left, two blanks between them.
pub(crate) struct Table<const N: usize> {
    rows: Vec<[String; N]>,
}

impl<const N: usize> Table<N> {
    pub(crate) fn new(headers: [&str; N]) -> Self {
        Self { rows: vec![headers.map(str::to_owned)] }
    }

    /// Adds a row; an empty cell is shown as `-`.
    pub(crate) fn row(&mut self, cells: [&dyn fmt::Display; N]) {
        let cells = cells.map(|cell| printable(&cell.to_string()));
        self.rows.push(cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }));
    }
}

/// A cell that may be empty.
pub(crate) fn cell(value: Option<impl fmt::Display>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

impl<const N: usize> fmt::Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = |column: usize| self.rows.iter().map(|row| row[column].chars().count()).max();
        let widths: Vec<usize> = (0..N).filter_map(width).collect();
        for row in &self.rows {
            // A width in a format string would panic above 65,535.
            let padded = |(cell, width): (&String, &usize)| {
                cell.clone() + &" ".repeat(width - cell.chars().count() + 2)
            };
            let line: String = row.iter().zip(&widths).map(padded).collect();
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_no_control_characters() {
        assert_eq!(json_line("\u{7f}").expect("a string"), "\"\\u007f\"\n");
        assert_eq!(json_line("\u{1b}\u{9b}é").expect("a string"), "\"\\u001b\\u009bé\"\n");
    }

    #[test]
    fn columns_are_aligned_and_lines_end_with_their_last_letter() {
        let mut table = Table::new(["ID", "ROLE", "HTTP"]);
        assert_eq!(table.to_string(), "ID  ROLE  HTTP\n", "without rows it shows its headers");
        table.row([&1, &"leader", &"127.0.0.1:8876"]);
        table.row([&12, &"", &"é"]);
        let expected = "ID  ROLE    HTTP\n1   leader  127.0.0.1:8876\n12  -       é\n";
        assert_eq!(table.to_string(), expected);
        let long = "x".repeat(70_000);
        table.row([&3, &"\x1b[2J\n", &long]);
        assert!(table.to_string().ends_with(&format!("\n3   \\u{{1b}}[2J\\n  {long}\n")));
    }
}
