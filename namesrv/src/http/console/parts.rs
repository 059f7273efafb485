//! The parts of pages: names, numbers, tables, paging and charts. The functions are pure.
//!
//! No page may grow with the cluster. So every list is cut or paged, and so is every text from outside.

use std::borrow::Cow;
use std::time::{Duration, UNIX_EPOCH};

use maud::{Html, html};

use super::fields::Fields;
use super::sections::Section;
use crate::http::names::Checked;
use crate::routes::span;

/// How many rows a page has.
pub(super) const ROWS: usize = 50;
/// How much a list shows of a name, and of a sentence.
const NAME_CHARS_MAX: usize = 100;
const SENTENCE_CHARS_MAX: usize = 600;

fn cut(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// A name from outside. `bdi` keeps a name that is written from right to left from turning its neighbours around.
pub(super) fn name(name: &str) -> Html {
    html! { bdi { (cut(name, NAME_CHARS_MAX)) } }
}

/// A sentence that may have names in it.
pub(super) fn sentence(text: &str) -> Html {
    html! { bdi { (cut(text, SENTENCE_CHARS_MAX)) } }
}

/// The first `shown` names of a list.
pub(super) fn some_names(mut names: impl Iterator<Item = impl AsRef<str>>, shown: usize) -> Html {
    let first: Vec<_> = names.by_ref().take(shown).collect();
    let more = names.count();
    html! {
        @for (at, one) in first.iter().enumerate() { @if at > 0 { ", " } (name(one.as_ref())) }
        @if more > 0 { span.dim { " and " (count(more)) " more" } }
    }
}

pub(super) fn topic_address(topic: &str) -> String {
    url(Section::Topic.path(), &[("topic", topic)])
}

pub(super) fn topic_link(topic: &str) -> Html {
    html! { a href=(topic_address(topic)) { (name(topic)) } }
}

/// `1,234,567`.
pub(super) fn count(number: impl ToString) -> String {
    let mut digits = number.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// `1 topic`, `2 topics`.
pub(super) fn counted(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

pub(super) fn duration(ms: u64) -> String {
    span(Duration::from_millis(ms))
}

/// `25 Dec 2026 21:55:54`, in UTC.
pub(super) fn time(since_1970_ms: u64) -> String {
    // The time is another replica's, and HTTP's dates end with the year 9999.
    let seconds = (since_1970_ms / 1_000).min(253_402_300_799);
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds))[5..25].to_owned()
}

/// RocketMQ's `perm`, in words.
pub(super) fn permission(perm: u32) -> &'static str {
    match (perm & 4 != 0, perm & 2 != 0) {
        (true, true) => "read and write",
        (true, false) => "read only",
        (false, true) => "write only",
        (false, false) => "none",
    }
}

/// A table. A heading that begins with `#` marks a column of numbers. On a narrow screen the table scrolls separately
/// from the page. It can take the focus, so that it can be scrolled with the keyboard.
pub(super) fn table(label: &str, headings: &[&str], rows: Html) -> Html {
    html! {
        div.scroll role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr {
                    @for heading in headings {
                        th.n[heading.starts_with('#')] scope="col" { (heading.trim_start_matches('#')) }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

/// A link in a row of a table. Screen readers list links without their rows, so they are also told what it is about.
pub(super) fn row_action(address: &str, label: &str, about: &str) -> Html {
    html! { a href=(address) { (label) span.unseen { " " (name(about)) } } }
}

/// A form with one field, which reloads the page. `more` are further fields.
pub(super) fn search(label: &str, fields: &Fields, more: Html) -> Html {
    html! {
        form.row role="search" {
            label { (label) input type="search" name="q" value=(fields.text("q")); }
            (more)
            button { "Search" }
        }
    }
}

/// Whether a name contains the text that is searched for, ignoring ASCII case.
pub(super) fn is_found(name: &str, wanted: &str) -> bool {
    let (name, wanted) = (name.as_bytes(), wanted.trim().as_bytes());
    wanted.is_empty() || name.windows(wanted.len()).any(|part| part.eq_ignore_ascii_case(wanted))
}

pub(super) struct Paged<T> {
    pub(super) rows: Vec<T>,
    pub(super) total: usize,
    /// The first page is 1.
    page: usize,
    size: usize,
}

impl<T> Paged<T> {
    /// The page that the field `page` names. Beyond the end of the list it is the last one.
    pub(super) fn of(all: impl Iterator<Item = T>, size: usize, fields: &Fields) -> Checked<Self> {
        let wanted = fields.number("page")?.unwrap_or(1).max(1);
        let mut paged = Self { rows: Vec::new(), total: 0, page: 1, size };
        for row in all {
            if paged.total == paged.page * size && (paged.page as u64) < wanted {
                paged.page += 1;
                paged.rows.clear();
            }
            if paged.rows.len() < size {
                paged.rows.push(row);
            }
            paged.total += 1;
        }
        Ok(paged)
    }

    /// Says which rows these are, and links to the others. The links keep the fields in `kept`.
    pub(super) fn links(&self, noun: &str, path: &str, fields: &Fields, kept: &[&str]) -> Html {
        let (last, first_row) = (self.total.div_ceil(self.size), (self.page - 1) * self.size);
        let link = |page: usize, label: &str| {
            let page = page.to_string();
            let mut pairs: Vec<_> = kept.iter().map(|name| (*name, fields.text(name))).collect();
            pairs.push(("page", &page));
            html! { a.button href=(url(path, &pairs)) { (label) } }
        };
        html! {
            nav.pages aria-label="Paging" {
                span.dim {
                    @if last > 1 { (count(first_row + 1)) " to " (count(first_row + self.rows.len())) " of " }
                    (counted(self.total, noun))
                }
                @if self.page > 1 { (link(1, "First")) (link(self.page - 1, "Previous")) }
                @if self.page < last { (link(self.page + 1, "Next")) (link(last, "Last")) }
            }
        }
    }
}

/// A bar beside a number. Screen readers skip it, because they read the number.
pub(super) fn bar(value: u64, of: u64, class: &str) -> Html {
    let percent = (value as f64 / of.max(1) as f64 * 100.0).min(100.0);
    html! {
        svg.bar viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true" {
            rect.track width="100" height="8" {}
            rect class=(class) width=(format!("{percent:.1}")) height="8" {}
        }
    }
}

/// A chart with a column for each value. Its captions are outside the SVG, so that they keep their size on a phone.
pub(super) fn columns(label: &str, values: &[usize]) -> Html {
    let highest = values.iter().copied().max().unwrap_or(0).max(1);
    html! {
        svg.columns viewBox=(format!("0 0 {} 100", values.len() * 10)) preserveAspectRatio="none" role="img"
            aria-label=(label) {
            @for (at, value) in values.iter().enumerate() {
                @let height = (value * 100).div_ceil(highest).max(1);
                rect class=(if *value == 0 { "track" } else { "info" }) x=(at * 10 + 1) y=(100 - height) width="8"
                    height=(height) { title { (count(value)) } }
            }
        }
    }
}

/// A path with those of these fields that are not empty. Names go into the query, because browsers would resolve a
/// name such as `..` in a path.
pub(super) fn url(path: &str, fields: &[(&str, &str)]) -> String {
    let given = fields.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}
