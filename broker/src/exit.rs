//! Why a broker has ended.

use std::fmt;

/// Why a broker has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exit {
    /// It was asked to.
    Stopped {
        /// Whether the name cluster acknowledged that the registration is gone; else it expires.
        unregistered: bool,
    },
    /// Another process holds this broker's identity.
    Superseded,
    /// It cannot continue, for example because the commit log failed. A restart finds out what is stored.
    Failed(String),
}

impl Exit {
    /// Whether nothing went wrong.
    pub fn is_clean(&self) -> bool {
        matches!(self, Self::Stopped { .. })
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped { unregistered: true } => f.write_str("stopped and unregistered"),
            Self::Stopped { unregistered: false } => {
                f.write_str("stopped; the name cluster was not reached, the registration expires")
            }
            Self::Superseded => f.write_str(
                "another process with this cluster, name and id has registered with a higher \
                 incarnation: stopped serving; only one of them may run",
            ),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}
