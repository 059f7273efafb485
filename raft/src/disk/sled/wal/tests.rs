use super::*;

fn changes(texts: &[&str]) -> Vec<u8> {
    let mut changes = Vec::new();
    for text in texts {
        add(&mut changes, Table::Log, text.as_bytes(), Some(&b"value"[..text.len() % 6]));
    }
    changes
}

fn keys(found: &[Change]) -> Vec<&str> {
    found.iter().map(|(_, key, _)| std::str::from_utf8(key).expect("a text")).collect()
}

#[test]
fn what_was_appended_is_found_in_order_over_generations() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, found) = Wal::open(dir.path(), true).expect("opens");
    assert_eq!(found, []);
    wal.append(&changes(&["a", "bb"])).expect("written");
    wal.rotate().expect("rotated");
    let mut removal = Vec::new();
    add(&mut removal, Table::Meta, b"ccc", None);
    add(&mut removal, Table::Chunk, b"dddd", Some(b""));
    wal.append(&removal).expect("written");
    let (mut wal, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(
        found,
        [
            (Table::Log, b"a".to_vec(), Some(b"v".to_vec())),
            (Table::Log, b"bb".to_vec(), Some(b"va".to_vec())),
            (Table::Meta, b"ccc".to_vec(), None),
            (Table::Chunk, b"dddd".to_vec(), Some(Vec::new())),
        ]
    );
    wal.clear().expect("cleared");
    wal.append(&changes(&["e"])).expect("written");
    let (_, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(keys(&found), ["e"]);
}

#[test]
fn what_is_left_of_a_longer_generation_is_not_taken_for_a_newer_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    // Records of one size, so that those of the old generation begin where new ones end.
    for key in ["a", "b", "c"] {
        wal.append(&changes(&[key])).expect("written");
    }
    wal.rotate().expect("rotated");
    wal.append(&changes(&["d"])).expect("written");
    wal.rotate().expect("rotated");
    wal.append(&changes(&["e"])).expect("written");
    let (_, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(keys(&found), ["d", "e"]);
}

#[test]
fn a_torn_record_over_a_generation_that_is_in_sled_is_of_no_account() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    for key in ["a", "b", "c"] {
        wal.append(&changes(&[key])).expect("written");
    }
    wal.rotate().expect("rotated");
    wal.append(&changes(&["d"])).expect("written");
    wal.rotate().expect("rotated");
    let path = dir.path().join(FILES[0]);
    let former = std::fs::read(&path).expect("read");
    wal.append(&changes(&["a longer record", "than any of the former ones"])).expect("written");
    let written = std::fs::read(&path).expect("read");
    // Its beginning did not reach the disk, or its end did not.
    for at in 1..wal.bytes() as usize {
        let torn = [&former[..at], &written[at..]].concat();
        std::fs::write(&path, &torn).expect("torn");
        let (_, found) = Wal::open(dir.path(), true).expect("opens");
        assert!(keys(&found).starts_with(&["d"]), "byte {at}: {:?}", keys(&found));
        std::fs::write(&path, [&written[..at], &former[at..]].concat()).expect("torn");
        let (_, found) = Wal::open(dir.path(), true).expect("opens");
        assert!(keys(&found).starts_with(&["d"]), "byte {at}: {:?}", keys(&found));
    }
}

#[test]
fn a_record_cut_short_ends_the_last_generation_and_damages_an_earlier_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    wal.append(&changes(&["a"])).expect("written");
    wal.append(&changes(&["b"])).expect("written");
    let path = dir.path().join(FILES[0]);
    let whole = std::fs::read(&path).expect("read");
    let end = wal.bytes() as usize;
    for at in end / 2..end {
        let mut harmed = whole.clone();
        harmed[at] ^= 4;
        for torn in [&harmed[..], &whole[..at]] {
            std::fs::write(&path, torn).expect("torn");
            let (_, found) = Wal::open(dir.path(), true).expect("opens");
            assert_eq!(keys(&found), ["a"], "byte {at}");
        }
    }
    std::fs::write(&path, &whole).expect("restored");
    wal.rotate().expect("rotated");
    wal.append(&changes(&["c"])).expect("written");
    std::fs::write(&path, &whole[..end - 1]).expect("torn");
    let error = Wal::open(dir.path(), true).expect_err("a hole");
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("breaks off before record"), "{error}");
    // All of the earlier one gone: it may be in sled, and overwritten in part.
    std::fs::write(&path, b"").expect("emptied");
    let (_, found) = Wal::open(dir.path(), true).expect("opens");
    assert_eq!(keys(&found), ["c"]);
}

#[test]
fn a_file_grows_in_steps_and_its_zeros_are_no_records() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut wal, _) = Wal::open(dir.path(), true).expect("opens");
    let key = "k".repeat(1_000);
    let mut lengths = Vec::new();
    for _ in 0..100 {
        wal.append(&changes(&[&key])).expect("written");
        lengths.push(std::fs::metadata(dir.path().join(FILES[0])).expect("it is there").len());
    }
    lengths.dedup();
    assert_eq!(lengths, [GROWTH_BYTES, 2 * GROWTH_BYTES]);
    let (_, found) = Wal::open(dir.path(), true).expect("opens again");
    assert_eq!(keys(&found), [key.as_str(); 100]);
}
