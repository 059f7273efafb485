use super::story::{put, refused, register, truth, unknown, wrote};
use crate::checks::outcomes::check;

#[test]
fn each_write_in_the_log_is_judged_against_its_tries() {
    let (a, b) = (|| put("k", "a"), || put("k", "b"));
    let (first, second) = (|| register("b", 1), || register("b", 2));
    for (case, log, history, found) in [
        ("an unknown write happened", vec![a(), b()], vec![wrote(a(), 2, 0, 1), unknown(b())], 0),
        ("two did not", vec![a()], vec![unknown(a()), unknown(b()), refused(put("k", "c"))], 0),
        ("a refused write happened", vec![a()], vec![refused(a())], 1),
        ("only a retry was refused", vec![first()], vec![unknown(first()), refused(first())], 0),
        ("a write happened twice", vec![a(), b(), a()], vec![unknown(a()), wrote(b(), 3, 0, 1)], 1),
        ("a repeat had no effect", vec![a(), a()], vec![unknown(a())], 0),
        ("nobody made this write", vec![a()], vec![], 1),
        ("no client wrote as this broker", vec![first(), second()], vec![], 0),
        ("this broker is one of ours", vec![first(), second()], vec![unknown(first())], 1),
    ] {
        let log: Vec<_> = (2..).zip(log).collect();
        assert_eq!(check(&truth(&log), &history).len(), found, "{case}");
    }
}
