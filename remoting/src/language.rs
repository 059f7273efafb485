//! The language a peer says it is written in (RocketMQ `LanguageCode`).

use strum::{EnumString, FromRepr, IntoStaticStr};

/// Language of the program that wrote a command: a name in JSON headers, a number in binary ones.
#[derive(EnumString, FromRepr, IntoStaticStr)]
#[strum(serialize_all = "UPPERCASE")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Language {
    /// `JAVA`, 0. We call ourselves so, because peers before 4.9.4 do not know `RUST`.
    #[default]
    Java,
    /// `CPP`, 1.
    Cpp,
    /// `DOTNET`, 2.
    DotNet,
    /// `PYTHON`, 3.
    Python,
    /// `DELPHI`, 4.
    Delphi,
    /// `ERLANG`, 5.
    Erlang,
    /// `RUBY`, 6.
    Ruby,
    /// `OTHER`, 7.
    Other,
    /// `HTTP`, 8.
    Http,
    /// `GO`, 9.
    Go,
    /// `PHP`, 10.
    Php,
    /// `OMS`, 11.
    Oms,
    /// `RUST`, 12 (known to RocketMQ since 4.9.4).
    Rust,
    /// `NODE_JS`, 13 (known to RocketMQ since 5.3).
    #[strum(serialize = "NODE_JS")]
    NodeJs,
    /// A name or number that this table does not have; accepted, and written as `OTHER`.
    Unknown,
}

impl Language {
    /// The language of this number, [`Language::Unknown`] if there is none.
    pub fn from_code(code: u8) -> Self {
        Self::from_repr(code.into()).unwrap_or(Self::Unknown)
    }

    /// The language of this name, [`Language::Unknown`] when the table does not have it.
    pub fn from_name(name: &str) -> Self {
        name.parse().unwrap_or(Self::Unknown)
    }

    /// The language with this name or number, as JSON headers may have it.
    pub(crate) fn from_text(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::from_name(text), Self::from_code)
    }

    /// The number for binary headers.
    pub fn code(self) -> u8 {
        match self {
            Self::Unknown => Self::Other as u8,
            known => known as u8,
        }
    }

    /// The name for JSON headers.
    pub fn name(self) -> &'static str {
        Self::from_code(self.code()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_agree_with_the_table() {
        let names = "JAVA CPP DOTNET PYTHON DELPHI ERLANG RUBY OTHER HTTP GO PHP OMS RUST NODE_JS";
        for (code, name) in (0..).zip(names.split(' ')) {
            let language = Language::from_code(code);
            assert_eq!(language.code(), code);
            assert_eq!(Language::from_name(name), language);
            assert_eq!(language.name(), name);
        }
        assert_eq!(Language::from_code(14), Language::Unknown);
        assert_eq!(Language::from_name("KOTLIN"), Language::Unknown);
        assert_eq!(Language::Unknown.name(), "OTHER");
    }
}
