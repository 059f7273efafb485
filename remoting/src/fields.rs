//! Reads and writes typed headers, whose values are the named fields of a command.
//!
//! RocketMQ fills a header class by reflection: a field that is missing or malformed is logged and
//! stays null, and what happens then depends on the request. Here a mandatory field that is missing or
//! malformed is an error, which the caller answers as RocketMQ does for this request; an optional one
//! stays unset.
//! Source: RocketMQ `RemotingCommand.decodeCommandCustomHeader`.

use crate::ExtFields;

/// Why a request's header cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// A mandatory field is missing. The text is RocketMQ's.
    #[error("the custom field <{0}> is null")]
    Missing(&'static str),
    /// A mandatory field has a wrong value.
    #[error("the custom field <{name}> must be {expected}, got {value:?}")]
    Malformed {
        /// Its name on the wire.
        name: &'static str,
        /// The values that are allowed.
        expected: &'static str,
        /// The beginning of its value.
        value: String,
    },
}

impl HeaderError {
    /// The name of the field on the wire.
    pub fn field(&self) -> &'static str {
        match self {
            Self::Missing(name) | Self::Malformed { name, .. } => name,
        }
    }
}

/// The type of a field, which is a text in the command. A field is mandatory unless it is a `bool` or an `Option`.
pub(crate) trait Field: Sized {
    /// Reads the text of the field with this name. `None` means that the command has no such field.
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError>;
    fn write(&self, ext: &mut ExtFields, name: &'static str);
}

/// Reads one field of a command.
pub(crate) fn read<T: Field>(ext: &ExtFields, name: &'static str) -> Result<T, HeaderError> {
    T::parse(ext.get(name), name)
}

/// A missing or malformed number is 0, as in Java's primitive fields. A missing text is empty.
pub(crate) fn or_default<T: Default>(_error: HeaderError) -> Result<T, HeaderError> {
    Ok(T::default())
}

impl<T: Field> Field for Option<T> {
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError> {
        Ok(text.and_then(|text| T::parse(Some(text), name).ok()))
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        if let Some(value) = self {
            value.write(ext, name);
        }
    }
}

impl Field for String {
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError> {
        text.map(str::to_owned).ok_or(HeaderError::Missing(name))
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        ext.insert(name, self);
    }
}

/// Only `true`, in any case, is true (Java's `Boolean.parseBoolean`); absent is false.
impl Field for bool {
    fn parse(text: Option<&str>, _name: &'static str) -> Result<Self, HeaderError> {
        Ok(text.is_some_and(|text| text.eq_ignore_ascii_case("true")))
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        ext.insert_display(name, self);
    }
}

impl Field for i32 {
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError> {
        number(text, name, "an integer of 32 bits")
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        ext.insert_display(name, self);
    }
}

impl Field for i64 {
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError> {
        number(text, name, "an integer of 64 bits")
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        ext.insert_display(name, self);
    }
}

/// A queue id or a count: Java's `Integer`, and never negative.
impl Field for u32 {
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError> {
        let expected = "an integer from 0 to 2^31 - 1";
        let number: i32 = number(text, name, expected)?;
        let negative = |_| HeaderError::Malformed { name, expected, value: number.to_string() };
        Self::try_from(number).map_err(negative)
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        ext.insert_display(name, self);
    }
}

/// A broker id. On the wire it is Java's `Long`, and -1 while a member of a DLedger group has no leader; here it has
/// the same bits.
impl Field for u64 {
    fn parse(text: Option<&str>, name: &'static str) -> Result<Self, HeaderError> {
        i64::parse(text, name).map(i64::cast_unsigned)
    }

    fn write(&self, ext: &mut ExtFields, name: &'static str) {
        self.cast_signed().write(ext, name);
    }
}

fn number<N: std::str::FromStr>(
    text: Option<&str>,
    name: &'static str,
    expected: &'static str,
) -> Result<N, HeaderError> {
    let text = text.ok_or(HeaderError::Missing(name))?;
    text.parse().map_err(|_| HeaderError::Malformed {
        name,
        expected,
        value: text.chars().take(32).collect(),
    })
}

/// Declares headers: structs whose fields each have their name on the wire. [`or_default`] may follow the name.
macro_rules! headers {
    ($(
        $(#[$doc:meta])*
        $header:ident {
            $($(#[$field_doc:meta])* $field:ident: $kind:ty = $name:literal $($fallback:ident)?,)+
        }
    )+) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Default, PartialEq, Eq)]
            #[allow(missing_docs, reason = "many fields say all by their names")]
            pub struct $header {
                $($(#[$field_doc])* pub $field: $kind,)+
            }

            impl $header {
                /// Reads it from the fields of a command; others are ignored.
                ///
                /// # Errors
                /// The first mandatory field that is missing or malformed.
                pub fn from_ext(ext: &$crate::ExtFields) -> Result<Self, HeaderError> {
                    $(let $field = $crate::fields::read(ext, $name) $(.or_else($crate::fields::$fallback))?;)+
                    Ok(Self { $($field: $field?,)+ })
                }

                /// The fields of a command.
                pub fn to_ext(&self) -> $crate::ExtFields {
                    let mut ext = $crate::ExtFields::new();
                    $($crate::fields::Field::write(&self.$field, &mut ext, $name);)+
                    ext
                }
            }
        )+
    };
}

pub(crate) use headers;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::HeaderError;
    use crate::ExtFields;
    use crate::broker::{QueryConsumerOffsetHeader, QueueHeader, ViewMessageHeader};
    use crate::namesrv::{BrokerHeartbeatHeader, RegisterBrokerHeader};

    /// The mandatory fields of a registration.
    fn broker() -> ExtFields {
        RegisterBrokerHeader::default().to_ext()
    }

    proptest! {
        /// These three have all types of fields.
        #[test]
        fn headers_round_trip(
            texts in prop::array::uniform4(".{0,12}"), broker_id in prop::option::of(0..=i64::MAX as u64), compressed: bool,
            body_crc32: i32, epoch: Option<i32>, heartbeat_timeout_ms: Option<i64>, set: Option<bool>,
            zone_name in prop::option::of(".{0,8}"), queue_id in 0..=i32::MAX as u32,
        ) {
            let [broker_name, broker_addr, cluster_name, ha_server_addr] = texts;
            let header = BrokerHeartbeatHeader {
                broker_name: broker_name.clone(), broker_addr: broker_addr.clone(), cluster_name: cluster_name.clone(), broker_id,
                epoch, heartbeat_timeout_ms, ..BrokerHeartbeatHeader::default()
            };
            prop_assert_eq!(BrokerHeartbeatHeader::from_ext(&header.to_ext()), Ok(header));
            let header = QueryConsumerOffsetHeader {
                consumer_group: broker_name.clone(), topic: broker_addr.clone(), queue_id, set_zero_if_not_found: set,
            };
            prop_assert_eq!(QueryConsumerOffsetHeader::from_ext(&header.to_ext()), Ok(header));
            let header = RegisterBrokerHeader {
                broker_name, broker_addr, cluster_name, ha_server_addr, broker_id: broker_id.unwrap_or_default(), compressed,
                body_crc32, heartbeat_timeout_ms, enable_acting_master: set, zone_name,
            };
            prop_assert_eq!(RegisterBrokerHeader::from_ext(&header.to_ext()), Ok(header));
        }
    }

    #[test]
    fn optional_fields_may_be_missing_or_malformed() {
        let malformed = broker()
            .with("bodyCrc32", "many")
            .with("heartbeatTimeoutMillis", "1e4")
            .with("enableActingMaster", "TRUE")
            .with("compressed", "yes");
        for (ext, acting) in [(broker(), None), (malformed, Some(true))] {
            let header = RegisterBrokerHeader::from_ext(&ext).unwrap();
            assert_eq!((header.body_crc32, header.compressed), (0, false));
            assert_eq!((header.heartbeat_timeout_ms, header.enable_acting_master), (None, acting));
        }
    }

    #[test]
    fn errors_name_the_mandatory_field() {
        for name in ["brokerName", "brokerAddr", "clusterName", "haServerAddr", "brokerId"] {
            let mut ext = broker();
            assert!(ext.remove(name));
            let error = RegisterBrokerHeader::from_ext(&ext).unwrap_err();
            assert_eq!(error, HeaderError::Missing(name));
            assert_eq!(error.to_string(), format!("the custom field <{name}> is null"));
        }
        let ext = ExtFields::new().with("topic", "T");
        for wrong in ["-1", "x", "", "2147483648", "1.0"] {
            let error = QueueHeader::from_ext(&ext.clone().with("queueId", wrong)).unwrap_err();
            assert_eq!(error.field(), "queueId", "{wrong}");
        }
        for wrong in ["x", "9223372036854775808"] {
            let ext = ExtFields::new().with("offset", wrong);
            assert_eq!(ViewMessageHeader::from_ext(&ext).unwrap_err().field(), "offset");
        }
    }

    #[test]
    fn a_broker_id_is_a_long() {
        for (text, id) in
            [("0", 0), ("+7", 7), ("9223372036854775807", i64::MAX as u64), ("-1", u64::MAX)]
        {
            let ext = broker().with("brokerId", text);
            let header = RegisterBrokerHeader::from_ext(&ext).unwrap();
            assert_eq!(header.broker_id, id);
            assert_eq!(header.to_ext().get("brokerId"), Some(text.trim_start_matches('+')));
            assert_eq!(BrokerHeartbeatHeader::from_ext(&ext).unwrap().broker_id, Some(id));
        }
        for text in ["9223372036854775808", "", "0x1", "one"] {
            let ext = broker().with("brokerId", text);
            let error = RegisterBrokerHeader::from_ext(&ext).unwrap_err().to_string();
            assert!(error.contains("<brokerId> must be an integer"), "{text}: {error}");
        }
    }
}
