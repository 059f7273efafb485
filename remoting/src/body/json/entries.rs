//! Reads objects, and lists and tables with any number of entries. The entries are counted first, which takes
//! no memory; then their memory is taken from the [`Allowance`], and exactly that is allocated.

use std::cell::Cell;

use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Error, Result};

use crate::body::Table;
use crate::raw_json::{for_each_element, for_each_field, for_each_member};

/// Reading a body may take this many times the bytes that were received.
const FACTOR: usize = 4;
/// These bytes are allowed in addition, so that small bodies may be as dense as they like.
const FREE_BYTES: usize = 48 * 1024;

/// The bytes of memory that may still be allocated for a body. They are taken from the allowance
/// before they are allocated, and a body that needs more is refused.
pub(in crate::body) struct Allowance(Cell<usize>);

impl Allowance {
    /// The allowance for a body of this many bytes, after decompression.
    pub(in crate::body) fn of(received_bytes: usize) -> Self {
        Self(Cell::new(received_bytes.saturating_mul(FACTOR).saturating_add(FREE_BYTES)))
    }

    /// Takes bytes from the allowance.
    ///
    /// # Errors
    /// Fewer are left. Such a body has too many entries for its size: `{}` takes three bytes of a
    /// list, and more than a hundred as a struct.
    pub(in crate::body) fn take(&self, bytes: usize) -> Result<()> {
        let left = self.0.get().checked_sub(bytes);
        let left = left.ok_or_else(|| Error::custom(TOO_DENSE))?;
        self.0.set(left);
        Ok(())
    }

    /// Takes the bytes of `count` entries.
    pub(in crate::body) fn take_all(&self, count: usize, bytes: usize) -> Result<()> {
        self.take(count.saturating_mul(bytes))
    }

    /// Gives bytes back that have been freed.
    pub(in crate::body) fn give_back(&self, bytes: usize) {
        self.0.set(self.0.get().saturating_add(bytes));
    }
}

/// The error text for a body that exceeds its allowance.
const TOO_DENSE: &str = "too many entries for so few bytes";

/// A type that is written as an object; the macro `bodies!` implements it.
pub(in crate::body) trait Object: Default {
    /// Reads the field with this name. Other names are ignored.
    fn read_field(&mut self, name: &str, value: &RawValue, allowance: &Allowance) -> Result<()>;
}

/// Reads an object. Fields that are missing or null have the values of `Default`.
pub(in crate::body) fn object<T: Object>(object: &RawValue, allowance: &Allowance) -> Result<T> {
    let mut read = T::default();
    for_each_field(object, |name, value| read.read_field(name, value, allowance))?;
    Ok(read)
}

/// Reads a list of at most `max` entries, each of them with `read`. Null is an empty list.
pub(in crate::body) fn list<T>(
    max: usize,
    read: impl Fn(&RawValue, &Allowance) -> Result<T>,
) -> impl Fn(&RawValue, &Allowance) -> Result<Vec<T>> {
    move |list, allowance| {
        if list.get() == "null" {
            return Ok(Vec::new());
        }
        let mut count = 0;
        for_each_element(list, |_| count_one(&mut count, max))?;
        allowance.take_all(count, size_of::<T>())?;
        let mut entries = Vec::with_capacity(count);
        for_each_element(list, |entry| {
            entries.push(read(entry, allowance)?);
            Ok(())
        })?;
        Ok(entries)
    }
}

/// Reads an object of at most `max` members, each value with `read`. Null is an empty table.
pub(in crate::body) fn table<K: DeserializeOwned + Ord, V>(
    max: usize,
    read: impl Fn(&RawValue, &Allowance) -> Result<V>,
) -> impl Fn(&RawValue, &Allowance) -> Result<Table<K, V>> {
    table_by(max, move |key, value, allowance| Ok((key, read(value, allowance)?)))
}

/// Like `table`, but `read` also returns the key, which may differ from the one in the JSON.
pub(in crate::body) fn table_by<K: DeserializeOwned + Ord, V>(
    max: usize,
    read: impl Fn(K, &RawValue, &Allowance) -> Result<(K, V)>,
) -> impl Fn(&RawValue, &Allowance) -> Result<Table<K, V>> {
    move |object, allowance| {
        if object.get() == "null" {
            return Ok(Table::default());
        }
        let mut count = 0;
        for_each_member(object, |_: IgnoredAny, _| count_one(&mut count, max))?;
        allowance.take_all(count, Table::<K, V>::ENTRY_BYTES)?;
        let mut entries = Vec::with_capacity(count);
        for_each_member(object, |key, value| {
            entries.push(read(key, value, allowance)?);
            Ok(())
        })?;
        Ok(Table::of_listed(entries))
    }
}

/// Reads an entry without fastjson's conversions: a quoted number is not accepted as a number, nor a number as a text.
pub(in crate::body) fn exactly<T: DeserializeOwned>(
    value: &RawValue,
    _allowance: &Allowance,
) -> Result<T> {
    serde_json::from_str(value.get())
}

fn count_one(count: &mut usize, max: usize) -> Result<()> {
    if *count == max {
        return Err(Error::custom(format_args!("more than {max} entries")));
    }
    *count += 1;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read<T>(
        json: &str,
        read: impl Fn(&RawValue, &Allowance) -> Result<T>,
    ) -> std::result::Result<T, String> {
        let value = serde_json::from_str(json).unwrap();
        read(value, &Allowance::of(json.len())).map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_taken_is_gone_until_it_is_given_back() {
        let allowance = Allowance::of(100);
        assert!(allowance.take_all(2, 200).is_ok());
        assert!(allowance.take(FREE_BYTES + 1).is_err());
        assert!(allowance.take(FREE_BYTES).is_ok());
        assert_eq!(allowance.take(1).unwrap_err().to_string(), TOO_DENSE);
        allowance.give_back(1);
        assert!(allowance.take(1).is_ok());
        assert!(allowance.take_all(usize::MAX, 2).is_err());
    }

    #[test]
    fn entries_are_counted_before_they_are_kept() {
        let two = |json| read(json, list(2, exactly::<u8>));
        assert_eq!(two("[1,2]"), Ok(vec![1, 2]));
        assert_eq!(two("null"), Ok(vec![]));
        assert!(two("[1,2,\"x\"]").unwrap_err().starts_with("more than 2 entries"));
        assert!(two("{}").unwrap_err().contains("expected a list"));
        let two = |json| read(json, table::<u8, _>(2, exactly::<u8>));
        assert_eq!(two(r#"{"2":2,"1":1}"#), Ok(Table::from([(1, 1), (2, 2)])));
        assert_eq!(two(r#"{"1":2,"1":1}"#), Ok(Table::from([(1, 1)])), "the last one counts");
        assert_eq!(two("null"), Ok(Table::default()));
        assert!(two(r#"{"1":1,"2":2,"3":3}"#).unwrap_err().starts_with("more than 2 entries"));
        assert!(two(r#"{"one":1}"#).is_err());
        assert!(two("[]").unwrap_err().contains("expected an object"));
    }

    #[test]
    fn entries_are_paid_for_before_they_are_kept() {
        let texts = |json: &str| read(json, list(1 << 20, exactly::<Box<str>>));
        let many = |entry| format!("[{}]", vec![entry; 40_000].join(","));
        assert_eq!(texts(&many("\"abc\"")).unwrap().capacity(), 40_000);
        assert_eq!(texts(&many("\"\"")).unwrap_err(), "too many entries for so few bytes");
    }
}
