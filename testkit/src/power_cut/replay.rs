//! Replays a record onto files that remember what was synchronised.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::record::{Call, Event};
use crate::random::Random;

/// A torn write keeps or loses each piece of this size as a whole.
const SECTOR_BYTES: usize = 512;

#[derive(Clone)]
enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Truncate(usize),
}

/// A file: what surely survives, and what may.
#[derive(Default)]
struct Inode {
    durable: Vec<u8>,
    /// Each with the event at which it was made, and the event at which the call has returned.
    pending: Vec<(usize, Option<usize>, Change)>,
}

struct OpenFile {
    path: PathBuf,
    /// Absent for directories and for files that do not belong to the data.
    inode: Option<usize>,
    position: usize,
}

/// The state of the data directory at some point of the record.
#[derive(Default)]
pub(super) struct Replay {
    data: PathBuf,
    acknowledged: PathBuf,
    inodes: Vec<Inode>,
    /// What each name stands for: now, and surely after a crash. A change of names is durable once
    /// the directory was synchronised.
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    /// New directories that a power cut may take away, with all that they hold.
    unsynced_directories: Vec<PathBuf>,
    open: BTreeMap<i64, OpenFile>,
    acknowledgements: u64,
}

impl Replay {
    pub(super) fn new(data: &Path, acknowledged: &Path) -> Replay {
        Replay { data: data.to_owned(), acknowledged: acknowledged.to_owned(), ..Replay::default() }
    }

    /// Replays events until this many acknowledgements were given, and then a random number of further
    /// events, up to the next acknowledgement.
    pub(super) fn run(&mut self, events: &[Event], acknowledgements: u64, random: &mut Random) {
        // For each thread, its call and the event at which it was made.
        let mut under_way = BTreeMap::new();
        let mut end = events.len();
        for (at, event) in events.iter().enumerate() {
            match event {
                Event::Called { thread, call } => {
                    self.called(at, call);
                    under_way.insert(*thread, (at, call));
                }
                Event::Returned { thread, result } => {
                    let (called_at, call) =
                        under_way.remove(thread).expect("what returns was called");
                    self.returned(called_at, at, call, *result);
                }
            }
            if self.acknowledgements == acknowledgements && end == events.len() {
                let more = events[at + 1..].iter().take_while(|event| !self.acknowledges(event));
                end = at + random.below(1 + more.count());
            }
            if at >= end {
                return;
            }
        }
        panic!("{} acknowledgements in the record, not {acknowledgements}", self.acknowledgements);
    }

    fn acknowledges(&self, event: &Event) -> bool {
        let Event::Called { call: Call::Write { file, .. }, .. } = event else { return false };
        self.open.get(file).is_some_and(|open| open.path == self.acknowledged)
    }

    fn inode_of(&mut self, file: i64) -> Option<&mut Inode> {
        let inode = self.open.get(&file)?.inode?;
        Some(&mut self.inodes[inode])
    }

    fn called(&mut self, at: usize, call: &Call) {
        let (file, change) = match call {
            Call::Write { file, bytes, offset } => {
                let position = self.open.get(file).map_or(0, |open| open.position);
                (file, Change::Write { offset: offset.unwrap_or(position), bytes: bytes.clone() })
            }
            Call::Truncate { file, bytes } => (file, Change::Truncate(*bytes)),
            // Another thread may be given the same descriptor before this call has returned.
            Call::Close { file } => return drop(self.open.remove(file)),
            _ => return,
        };
        if let Some(inode) = self.inode_of(*file) {
            inode.pending.push((at, None, change));
        }
    }

    fn returned(&mut self, called_at: usize, now: usize, call: &Call, result: i64) {
        if result < 0 {
            return;
        }
        match call {
            Call::Open { path, create, truncate } => {
                self.opened(called_at, Path::new(path), *create, *truncate, result);
            }
            Call::Write { file, offset, .. } => {
                self.complete(*file, called_at, now);
                if let Some(open) = self.open.get_mut(file) {
                    if offset.is_none() {
                        open.position += result as usize;
                    }
                    self.acknowledgements += u64::from(open.path == self.acknowledged);
                }
            }
            Call::Truncate { file, .. } => self.complete(*file, called_at, now),
            Call::Sync { file } => self.synced(*file, called_at),
            Call::Rename { from, to } => {
                if let Some(inode) = self.names.remove(Path::new(from)) {
                    self.names.insert(PathBuf::from(to), inode);
                }
            }
            Call::Unlink { path } => {
                self.names.remove(Path::new(path));
            }
            Call::MakeDirectory { path } => self.unsynced_directories.push(path.into()),
            Call::Close { .. } | Call::Other => {}
        }
    }

    fn opened(&mut self, at: usize, path: &Path, create: bool, truncate: bool, file: i64) {
        if create && path.starts_with(&self.data) && !self.names.contains_key(path) {
            self.names.insert(path.to_owned(), self.inodes.len());
            self.inodes.push(Inode::default());
        }
        let inode = self.names.get(path).copied();
        if let (true, Some(inode)) = (truncate, inode) {
            self.inodes[inode].pending.push((at, Some(at), Change::Truncate(0)));
        }
        self.open.insert(file, OpenFile { path: path.to_owned(), inode, position: 0 });
    }

    fn complete(&mut self, file: i64, called_at: usize, now: usize) {
        if let Some(inode) = self.inode_of(file) {
            for (_, returned, _) in inode.pending.iter_mut().filter(|(at, ..)| *at == called_at) {
                *returned = Some(now);
            }
        }
    }

    /// A sync that was called at an event covers the writes that had returned before it. Those that
    /// return while it runs count as not covered: whether they are is luck.
    fn synced(&mut self, file: i64, called_at: usize) {
        if let Some(inode) = self.inode_of(file) {
            let covered = inode
                .pending
                .extract_if(.., |(_, returned, _)| returned.is_some_and(|at| at < called_at));
            covered.for_each(|(.., change)| apply(&mut inode.durable, &change));
        } else if let Some(directory) = self.open.get(&file).map(|open| open.path.clone()) {
            let within = |path: &Path| path.parent() == Some(&directory);
            self.unsynced_directories.retain(|path| !within(path));
            self.durable_names.retain(|path, _| !within(path));
            let names = self.names.iter().filter(|(path, _)| within(path));
            self.durable_names.extend(names.map(|(path, inode)| (path.clone(), *inode)));
        }
    }

    /// Writes the data directory as a power cut leaves it.
    pub(super) fn write_image(&self, image: &Path, random: &mut Random) {
        fs::create_dir_all(image).expect("made");
        let (names, lost) = match random.one_in(2) {
            true => (&self.names, &[][..]),
            false => (&self.durable_names, &self.unsynced_directories[..]),
        };
        let is_kept = |path: &Path| !lost.iter().any(|directory| path.starts_with(directory));
        let kind = random.below(4);
        for (path, inode) in names.iter().filter(|(path, _)| is_kept(path)) {
            let inode = &self.inodes[*inode];
            let mut content = inode.durable.clone();
            for (_, _, change) in &inode.pending {
                match kind {
                    0 => {}
                    1 if random.one_in(2) => {}
                    2 => apply_torn(&mut content, change, random),
                    _ => apply(&mut content, change),
                }
            }
            let relative = path.strip_prefix(&self.data).expect("only the data has inodes");
            let path = image.join(relative);
            fs::create_dir_all(path.parent().expect("it has one")).expect("made");
            fs::write(path, content).expect("written");
        }
    }
}

fn apply(content: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Truncate(bytes) => content.resize(*bytes, 0),
        Change::Write { offset, bytes } => {
            let end = offset + bytes.len();
            content.resize(content.len().max(end), 0);
            content[*offset..end].copy_from_slice(bytes);
        }
    }
}

fn apply_torn(content: &mut Vec<u8>, change: &Change, random: &mut Random) {
    let Change::Write { offset, bytes } = change else { return apply(content, change) };
    // Sectors count from the start of the file, so even a short write may lie in two.
    let mut offset = *offset;
    let (first, rest) = bytes.split_at(bytes.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
    for sector in std::iter::once(first).chain(rest.chunks(SECTOR_BYTES)) {
        if random.one_in(2) {
            apply(content, &Change::Write { offset, bytes: sector.to_vec() });
        }
        offset += sector.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_write_is_torn_where_the_files_sectors_meet() {
        let write = Change::Write { offset: SECTOR_BYTES - 1, bytes: vec![1, 2, 2] };
        let mut random = Random(1);
        let outcomes = (0..100).map(|_| {
            let mut content = vec![0; SECTOR_BYTES + 2];
            apply_torn(&mut content, &write, &mut random);
            content.split_off(SECTOR_BYTES - 1)
        });
        let outcomes = Vec::from_iter(std::collections::BTreeSet::from_iter(outcomes));
        assert_eq!(outcomes, [[0, 0, 0], [0, 2, 2], [1, 0, 0], [1, 2, 2]]);
    }

    #[test]
    fn a_close_that_returns_late_does_not_take_another_thread_s_file() {
        let open = |path: &str| Call::Open { path: path.to_owned(), create: true, truncate: false };
        let write = |file| Call::Write { file, bytes: vec![7], offset: Some(0) };
        let whole = |call, result| {
            [Event::Called { thread: 1, call }, Event::Returned { thread: 1, result }]
        };
        let mut events = Vec::new();
        events.extend(whole(open("/acknowledged"), 3));
        events.extend(whole(open("/data/old"), 4));
        events.push(Event::Called { thread: 2, call: Call::Close { file: 4 } });
        events.extend(whole(open("/data/new"), 4));
        events.push(Event::Returned { thread: 2, result: 0 });
        events.extend(whole(write(4), 1));
        events.extend(whole(Call::Sync { file: 4 }, 0));
        events.extend(whole(write(3), 1));
        let mut replay = Replay::new(Path::new("/data"), Path::new("/acknowledged"));
        replay.run(&events, 1, &mut Random(0));
        assert_eq!(replay.inodes[replay.names[Path::new("/data/new")]].durable, [7]);
    }
}
