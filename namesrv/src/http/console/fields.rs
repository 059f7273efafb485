//! The fields of a form or a query, and their limits.

use std::collections::BTreeMap;

use crate::errors::ServiceError;
use crate::http::names::{number, require};
use crate::http::problem::Excerpt;

/// The largest form. Pages repeat fields, so this also bounds their size.
pub(super) const FORM_BYTES_MAX: usize = 32 * 1024;
/// The longest field, unless it is one of [`LONG_FIELDS`].
const FIELD_BYTES_MAX: usize = 4_096;
const LONG_FIELDS: [&str; 2] = ["brokers", "next"];
const FIELDS_MAX: usize = 32;

/// The fields of a form or a query. One that is missing counts as empty, because browsers send empty fields.
#[derive(Debug, Clone, Default)]
pub(super) struct Fields(BTreeMap<String, String>);

impl Fields {
    pub(super) fn parse(encoded: &[u8]) -> Result<Self, ServiceError> {
        let too_large = |what, limit: usize| ServiceError::TooLarge { what, limit: limit as u64 };
        if encoded.len() > FORM_BYTES_MAX {
            return Err(too_large("the form, in bytes,".to_owned(), FORM_BYTES_MAX));
        }
        let mut fields = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(encoded).into_owned() {
            if fields.len() == FIELDS_MAX {
                return Err(too_large("the number of fields".to_owned(), FIELDS_MAX));
            }
            if value.len() > FIELD_BYTES_MAX && !LONG_FIELDS.contains(&&*name) {
                return Err(too_large(format!("{}, in bytes,", Excerpt(&name)), FIELD_BYTES_MAX));
            }
            require(!fields.contains_key(&name), Excerpt(&name), "exactly one value")?;
            fields.insert(name, value);
        }
        Ok(Self(fields))
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The text of a field, unless it is empty.
    pub(super) fn given(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, ServiceError> {
        self.given(name).map(|text| number(name, text.trim())).transpose()
    }
}
