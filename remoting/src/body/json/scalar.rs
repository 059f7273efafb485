//! Reads texts, numbers and booleans as fastjson does: it converts between these types, and an
//! empty text leaves a number or a boolean at its default.

use std::borrow::Cow;

use serde::de::Error as _;
use serde_json::value::RawValue;

use super::Allowance;
use crate::raw_json::text_of;

/// The type of a field that is neither a list nor a table nor an object.
pub(in crate::body) trait Scalar: Sized {
    /// Reads the field. `None` means that it keeps its default.
    fn read(value: &RawValue, allowance: &Allowance) -> serde_json::Result<Option<Self>>;
}

impl Scalar for String {
    fn read(value: &RawValue, allowance: &Allowance) -> serde_json::Result<Option<Self>> {
        match value.get().as_bytes() {
            // The memory of strings has been taken from the allowance before the body was read.
            [b'"', ..] => {}
            [b'{' | b'[', ..] => return Err(serde_json::Error::custom("a text is expected")),
            literal => allowance.take(literal.len())?,
        }
        Ok(text_of(value)?.map(Cow::into_owned))
    }
}

impl Scalar for i64 {
    fn read(value: &RawValue, _allowance: &Allowance) -> serde_json::Result<Option<Self>> {
        let text = text_of(value)?.unwrap_or_default();
        let number = match text.trim() {
            "" | "null" => return Ok(None),
            "true" => Some(1),
            "false" => Some(0),
            text => text.parse().ok().or_else(|| whole(text)),
        };
        number.map(Some).ok_or_else(|| {
            let shown: String = text.chars().take(32).collect();
            serde_json::Error::custom(format_args!("{shown:?} is not an integer"))
        })
    }
}

/// The integer that a float such as `7.0` or `1e3` stands for.
fn whole(text: &str) -> Option<i64> {
    // From 2^53 on, several integers are written as the same float.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    let number: f64 = text.parse().ok()?;
    (number.fract() == 0.0 && number.abs() <= EXACT_MAX).then_some(number as i64)
}

impl Scalar for i32 {
    fn read(value: &RawValue, allowance: &Allowance) -> serde_json::Result<Option<Self>> {
        let out_of_range =
            |number| serde_json::Error::custom(format_args!("{number} is out of range"));
        let number = i64::read(value, allowance)?;
        number.map(|number| Self::try_from(number).map_err(|_| out_of_range(number))).transpose()
    }
}

impl Scalar for bool {
    fn read(value: &RawValue, _allowance: &Allowance) -> serde_json::Result<Option<Self>> {
        match text_of(value)?.unwrap_or_default().trim() {
            "" | "null" => Ok(None),
            text if text.eq_ignore_ascii_case("true") || text == "1" => Ok(Some(true)),
            text if text.eq_ignore_ascii_case("false") || text.parse::<i64>().is_ok() => {
                Ok(Some(false))
            }
            _ => Err(serde_json::Error::custom("a text that is neither true nor false")),
        }
    }
}

impl<T: Scalar> Scalar for Option<T> {
    fn read(value: &RawValue, allowance: &Allowance) -> serde_json::Result<Option<Self>> {
        T::read(value, allowance).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `None` means that the value is refused.
    fn read<T: Scalar>(json: &str) -> Option<Option<T>> {
        T::read(serde_json::from_str(json).unwrap(), &Allowance::of(json.len())).ok()
    }

    #[test]
    fn scalars_are_read_from_each_other() {
        for (json, number) in
            [("7", 7), ("-7.0", -7), ("\" 7 \"", 7), ("true", 1), ("2147483647", i32::MAX)]
        {
            assert_eq!(read(json), Some(Some(number)), "{json}");
        }
        for nothing in ["null", "\"\"", "\"null\""] {
            assert_eq!(read::<i32>(nothing), Some(None), "{nothing}");
            assert_eq!(read::<bool>(nothing), Some(None), "{nothing}");
        }
        for wrong in ["2147483648", "1.5", "1e300", "\"x\"", "[]", "{}"] {
            assert_eq!(read::<i32>(wrong), None, "{wrong}");
        }
        assert_eq!(["true", "\"TRUE\"", "1"].map(read::<bool>), [Some(Some(true)); 3]);
        assert_eq!(["0", "-1", "\"0\""].map(read::<bool>), [Some(Some(false)); 3]);
        assert_eq!(read::<bool>("\"yes\""), None);
        for (json, text) in [("\"a\\n\"", "a\n"), ("7", "7"), ("-1.5", "-1.5"), ("false", "false")]
        {
            assert_eq!(read(json), Some(Some(text.to_owned())), "{json}");
        }
        assert_eq!(read::<String>("null"), Some(None));
        assert_eq!(read::<String>("[]"), None);
    }
}
