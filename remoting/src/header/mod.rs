//! Reads and writes the two kinds of headers, which contain all of a command but its body.

pub(crate) mod binary;
pub(crate) mod json;
mod plain;

#[cfg(test)]
pub(crate) mod tests;
