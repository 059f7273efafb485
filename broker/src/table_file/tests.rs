use std::pin::pin;

use futures_util::poll;
use signpost_testkit::wait::PATIENCE;

use super::*;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Numbers {
    version: i64,
    of: BTreeMap<String, u64>,
}

impl Table for Numbers {
    type Version = i64;
    type Entry = u64;

    fn parts(&mut self) -> (&mut i64, &mut BTreeMap<String, u64>) {
        (&mut self.version, &mut self.of)
    }
}

fn open(path: &Path) -> io::Result<TableFile<Numbers>> {
    TableFile::open(path.to_owned(), "table of numbers", |_| false)
}

/// Begins one change while the table is locked, never polls it again, and checks that the next change is made.
pub(crate) async fn assert_unpolled_change_blocks_no_other<T, R, F>(
    file: &TableFile<T>,
    make_entry: impl Fn(&'static str) -> F,
) where
    F: Future<Output = Result<R, Refused>>,
{
    let lock = file.written.lock().await;
    let mut unpolled = pin!(make_entry("first"));
    assert!(poll!(unpolled.as_mut()).is_pending());
    drop(lock);
    let next = tokio::time::timeout(PATIENCE, make_entry("second")).await;
    assert!(next.expect("it gets the lock").is_ok());
}

#[tokio::test]
async fn a_change_writes_as_much_to_a_large_table_as_to_a_small_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut written = Vec::new();
    for entries in [10, 10_000] {
        let path = directory.path().join(format!("{entries}.json"));
        let of = (0..entries).map(|number| (format!("{number:05}"), number)).collect();
        write(&path, &Numbers { version: 7, of }).unwrap();
        let file = open(&path).unwrap();
        file.set("first", Some(1)).await.unwrap();
        let whole = std::fs::read(&path).unwrap();
        for number in 0..100 {
            file.set("more", Some(number)).await.unwrap();
        }
        assert_eq!(std::fs::read(&path).unwrap(), whole, "it is not written again");
        written.push(std::fs::metadata(changes_of(&path)).unwrap().len());
        assert_eq!(open(&path).unwrap().get(), file.get());
    }
    assert_eq!(written[0], written[1]);
    assert!(written[0] < 100 * 100, "{written:?}");
}

#[tokio::test]
async fn changes_without_their_table_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("numbers.json");
    let file = open(&path).unwrap();
    for number in 0..2 {
        file.set("one", Some(number)).await.unwrap();
    }
    std::fs::remove_file(&path).unwrap();
    assert!(open(&path).is_err_and(|error| error.to_string().contains("numbers.json is missing")));
}

#[tokio::test]
async fn changes_stay_whenever_the_process_ends() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("numbers.json");
    let file = open(&path).unwrap();
    let mut most = 0;
    // These are so many changes that the whole table is written several times.
    for number in 1..=3000_u64 {
        let name = format!("{}", number % 50);
        file.set(&name, (number % 7 > 0).then_some(number)).await.unwrap();
        most = most.max(std::fs::metadata(changes_of(&path)).unwrap().len());
        if number % 100 == 0 {
            assert_eq!(open(&path).unwrap().get(), file.get(), "after {number}");
        }
    }
    assert!((CHANGES_BYTES..CHANGES_BYTES + 1000).contains(&most), "{most}");
    // An earlier release reads only the main file.
    let expected = file.get();
    tokio::task::spawn_blocking(move || file.finish()).await.unwrap();
    assert_eq!(read::<Numbers>(&path, "").unwrap(), *expected);
    assert_eq!(std::fs::metadata(changes_of(&path)).unwrap().len(), 0);
}

#[tokio::test]
async fn a_torn_last_change_is_ignored_and_a_damaged_one_is_told() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("numbers.json");
    let file = open(&path).unwrap();
    for number in 0..4 {
        file.set("a", Some(number)).await.unwrap();
    }
    let good = std::fs::read(changes_of(&path)).unwrap();
    let last = good.len() - good.len() / 3;
    for cut in last..good.len() {
        let zeros = [&good[..cut], &[0; 50][..]].concat();
        for torn in [&good[..cut], &zeros] {
            std::fs::write(changes_of(&path), torn).unwrap();
            let again = open(&path).unwrap();
            assert_eq!(again.get().of["a"], 2, "cut at {cut}");
            assert_eq!(again.get().version, 3);
        }
    }
    let mut damaged = good.clone();
    damaged[20] ^= 1;
    std::fs::write(changes_of(&path), &damaged).unwrap();
    let error = open(&path).err().unwrap().to_string();
    assert!(error.contains("line 1 of") && error.contains("numbers.changes"), "{error}");
    std::fs::write(changes_of(&path), &good).unwrap();
    assert_eq!(open(&path).unwrap().get(), file.get());
}

#[tokio::test]
async fn what_was_not_decided_or_not_written_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("inner/numbers.json");
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    let file = open(&path).unwrap();
    file.set("a", Some(1)).await.unwrap();
    let before = file.get();
    file.set("a", Some(1)).await.unwrap();
    file.change("a", |_| Err(Refused::system("no")), |_| ()).await.unwrap_err();
    assert_eq!(file.get(), before);
    std::fs::remove_dir_all(path.parent().unwrap()).unwrap();
    // This change goes into the open file, which was deleted. After that, no new file can be created.
    file.set("b", Some(1)).await.unwrap();
    file.replace(|table| table.of.clear()).await.unwrap_err();
    file.set("c", Some(1)).await.unwrap_err();
    assert_eq!(file.get().of.keys().collect::<Vec<_>>(), ["a", "b"]);
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    file.set("d", Some(1)).await.unwrap();
    assert_eq!(open(&path).unwrap().get(), file.get());
    assert_eq!(file.get().of.len(), 3);
}

#[tokio::test]
async fn a_stop_writes_the_changes_that_a_crashed_process_has_left() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("numbers.json");
    let crashed = open(&path).unwrap();
    crashed.set("a", Some(1)).await.unwrap();
    crashed.set("b", Some(2)).await.unwrap();
    let next = open(&path).unwrap();
    tokio::task::spawn_blocking(move || next.finish()).await.unwrap();
    assert_eq!(read::<Numbers>(&path, "").unwrap(), *crashed.get());
}

#[test]
fn a_change_does_not_rebuild_the_table_in_memory() {
    let of = (0..1000).map(|number| (format!("{number:05}"), number)).collect();
    let mut table = Numbers { version: 7, of };
    let (place, change) = (&raw const table.of["00000"], table.only("last", Some(1)));
    table.take("last", change);
    assert_eq!((&raw const table.of["00000"], table.of["last"]), (place, 1));
}
