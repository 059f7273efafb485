//! Manual pages and shell completions.

use std::fs;
use std::process::Command;

use crate::support::program::signpost;

#[tokio::test]
async fn each_command_has_a_page_with_its_options() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = dir.path().join("man1");
    signpost(&format!("man --out-dir {}", pages.display()), &[]).await.ok();
    let page = |name: &str| fs::read_to_string(pages.join(format!("{name}.1"))).expect(name);
    assert!(page("signpost").contains(r"signpost\-namesrv(1)"));
    assert!(page("signpost-namesrv").contains(r"\-\-lease\-ttl"));
    assert!(!page("signpost-namesrv").contains("stdin"), "hidden options stay hidden");
    let printed = signpost("man cluster add", &[]).await.ok();
    assert_eq!(printed, page("signpost-cluster-add"));
    assert!(printed.contains(concat!("\"signpost ", env!("CARGO_PKG_VERSION"))), "the footer");
    assert!(printed.contains(r"\-\-token\-file"), "the options of `cluster` hold here too");

    signpost("man cluster ad", &[]).await.exits(64, &["`signpost cluster` has no command \"ad\""]);
    signpost("man --out-dir /dev/null/man1", &[]).await.exits(1, &["--out-dir /dev/null/man1: "]);
}

#[tokio::test]
async fn bash_completes_commands_options_and_values() {
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("signpost.bash");
    fs::write(&script, signpost("completions bash", &[]).await.ok()).expect("written");
    // What bash does when Tab is pressed after the last word.
    let tab = r#"source "$0"; COMP_WORDS=(signpost "$@"); COMP_CWORD=$#
        _signpost signpost "${COMP_WORDS[$#]}" "${COMP_WORDS[$# - 1]}"; echo "${COMPREPLY[*]}""#;
    for (typed, offered) in [
        ("names", "namesrv"),
        ("cluster fin", "finish-upgrade"),
        ("cluster finish-upgrade --token", "--token-file"),
        ("namesrv --peer-tls b", "both"),
    ] {
        let mut bash = Command::new("bash");
        let said = bash.args(["-c", tab]).arg(&script).args(typed.split(' ')).output();
        let said = said.expect("bash runs");
        assert_eq!(String::from_utf8_lossy(&said.stdout).trim(), offered, "{said:?}");
    }
}
