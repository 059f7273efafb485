//! Tells what a file is that was given to the wrong command.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// So much of a file tells its kind.
const BEGINNING_BYTES: u64 = 64;

/// How the files of gzip, zstd, xz, bzip2 and zip begin.
const PACKED: [&[u8]; 5] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh", b"PK\x03\x04"];

/// The kinds of files that operators have at hand. On a bad day they get mixed up, and are given to the wrong command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Backup,
    Export,
    KvConfig,
    Packed,
}

impl FileKind {
    /// What a file looks like. A pipe is not looked at, because it can be read only once.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let (file, mut bytes) = (path.is_file().then(|| File::open(path))?.ok()?, Vec::new());
        file.take(BEGINNING_BYTES).read_to_end(&mut bytes).ok()?;
        if PACKED.iter().any(|magic| bytes.starts_with(magic)) {
            return Some(Self::Packed);
        }
        // This leaves the same of every indentation and encoding.
        bytes.retain(u8::is_ascii_graphic);
        let beginnings: [(&[u8], _); 3] = [
            (b"SIGNPOSTBACKUP", Self::Backup),
            (br#"{"format""#, Self::Export),
            (br#"{"configTable""#, Self::KvConfig),
        ];
        beginnings.into_iter().find_map(|(begins, kind)| bytes.starts_with(begins).then_some(kind))
    }

    /// Why a file cannot be read as one of this kind: what it is instead, or else `why`.
    pub(crate) fn explain(self, path: &Path, why: impl ToString) -> String {
        let instead = match Self::of(path).filter(|found| *found != self) {
            None => return why.to_string(),
            Some(Self::Backup) => {
                "it is a backup: `signpost backup restore` takes it, and `signpost backup export --from-backup` makes \
                 JSON of it"
            }
            Some(Self::Export) => "it is an export: `signpost backup import` takes it",
            Some(Self::KvConfig) => {
                "it is a stock name server's KV configuration: `signpost migrate kv` takes it"
            }
            Some(Self::Packed) => "it is compressed: unpack it first",
        };
        instead.to_owned()
    }
}
