//! Macros that declare the types of bodies: each type once, for reading and for writing.

/// Declares structs that serde writes, and that are read as fastjson reads them.
///
/// Each field lists its JSON name, optionally `|` and an alias, and then a comma and the function that
/// reads it. A [`Scalar`](super::json::Scalar) needs no such function. Fields that are
/// missing or null have the value that `Default` gives them.
macro_rules! bodies {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis $body:ident {
            $(
                $(#[$field_attribute:meta])*
                $field:ident: $kind:ty = $name:tt $(| $other_name:tt)? $(, $read:expr)?;
            )+
        }
    )+) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        #[allow(missing_docs, reason = "many fields say all by their names")]
        $visibility struct $body {
            $($(#[$field_attribute])* #[serde(rename = $name)] $visibility $field: $kind,)+
        }

        impl $crate::body::json::Object for $body {
            fn read_field(
                &mut self,
                name: &str,
                value: &serde_json::value::RawValue,
                allowance: &$crate::body::json::Allowance,
            ) -> serde_json::Result<()> {
                match name {
                    $($name $(| $other_name)? => {
                        $crate::body::declare::set!(self.$field, value, allowance $(, $read)?);
                    })+
                    _ => {}
                }
                Ok(())
            }
        }
    )+};
}

/// Reads one field.
macro_rules! set {
    ($field:expr, $value:ident, $allowance:ident) => {
        if let Some(read) = $crate::body::json::Scalar::read($value, $allowance)? {
            $field = read;
        }
    };
    ($field:expr, $value:ident, $allowance:ident, $read:expr) => {
        $field = $read($value, $allowance)?
    };
}

/// Gives types a method that reads the whole body of a request or a response.
macro_rules! from_json {
    ($($body:ty),+ $(,)?) => {$(
        impl $body {
            /// Reads the body, in standard JSON or in the legacy form.
            ///
            /// # Errors
            /// The body is not a JSON object, a field has another type, or a list is too long.
            pub fn from_json(body: &[u8]) -> Result<Self, $crate::body::BodyError> {
                $crate::body::json::read(body, $crate::body::json::object)
            }
        }
    )+};
}

/// Gives types a method that writes the whole body of a request or a response.
macro_rules! to_json {
    ($($body:ty),+ $(,)?) => {$(
        impl $body {
            /// Writes the body in standard JSON.
            pub fn to_json(&self) -> Vec<u8> {
                $crate::body::json::standard(self)
            }
        }
    )+};
}

pub(in crate::body) use {bodies, from_json, set, to_json};
