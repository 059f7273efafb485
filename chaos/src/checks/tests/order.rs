use super::story::{NOTHING, local, put, read, wrote};
use crate::checks::order::check;

#[test]
fn a_call_is_judged_against_those_that_ended_before_it() {
    let write = |index, began, ended| wrote(put("k", "a"), index, began, ended);
    let look = |index, began, ended| read(None, index, began, ended);
    let in_order = [write(2, 0, 10), look(2, 20, 30), look(3, 20, 40), write(4, 41, 50)];
    assert_eq!(check(&in_order), NOTHING);
    let hidden = [write(6, 30, 40), write(5, 0, 10), local(look(3, 11, 12), None), look(4, 13, 20)];
    assert_eq!(check(&hidden).len(), 1, "a stale read among unsorted calls and an old local one");
    for (case, history, found) in [
        ("calls that overlap", [write(5, 0, 100), look(4, 99, 200)], 0),
        ("a local read that is old", [write(5, 0, 10), local(look(4, 11, 20), None)], 0),
        ("a stale read", [write(5, 0, 10), look(4, 11, 20)], 1),
        ("a read that goes back", [look(7, 0, 10), look(6, 11, 20)], 1),
        ("the same after a local one", [local(look(7, 0, 10), None), look(6, 11, 20)], 1),
        ("a write at an index that was seen", [look(5, 0, 10), write(5, 11, 20)], 1),
        ("a write below another", [write(6, 0, 10), wrote(put("k", "b"), 5, 11, 20)], 1),
    ] {
        assert_eq!(check(&history).len(), found, "{case}");
    }
}
