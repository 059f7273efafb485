use std::io::Write as _;
use std::time::Duration;

use super::*;
use crate::cli::Command as Run;

mod deploy;

const REPLICA: &str = "node-id = 2\ncluster-id = \"c\"\ndata-dir = \"/d\"\n";

fn words(line: &str) -> Vec<OsString> {
    std::iter::once("signpost").chain(line.split_whitespace()).map(OsString::from).collect()
}

fn parse(args: &[OsString]) -> Result<Cli, clap::Error> {
    read(args).map(|settings| settings.cli).map_err(|refused| refused.error)
}

fn file(text: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(text.as_ref()).expect("written");
    file
}

fn words_with(line: &str, config: &tempfile::NamedTempFile) -> Vec<OsString> {
    [words(line), vec!["--config".into(), config.path().into()]].concat()
}

fn with_file(text: &str, line: &str) -> Result<Cli, clap::Error> {
    parse(&words_with(line, &file(text)))
}

fn namesrv(cli: Cli) -> crate::serve::namesrv::NamesrvArgs {
    let Run::Namesrv(options) = cli.command else { panic!("another command") };
    *options
}

/// The line must be refused with all of these words. Returns what was said.
fn refused(text: &str, line: &str, expected: &[&str]) -> String {
    let said = with_file(text, line).expect_err(text).to_string();
    signpost_testkit::assert_contains(&said, expected);
    said
}

#[test]
fn produce_has_the_defaults_of_the_library() {
    let command = parse(&words("produce t")).expect("accepted").command;
    let Run::Produce(ours) = command else { panic!("another command: {command:?}") };
    let library = signpost_producer::ProducerConfig::default();
    assert_eq!(
        (ours.group, ours.send_timeout, ours.attempt_timeout, ours.retries),
        (library.group, library.send_timeout, library.attempt_timeout, library.retries)
    );
}

#[test]
fn a_flat_file_gives_the_options_of_the_command_that_runs() {
    let text =
        format!("{REPLICA}lease-ttl = \"3s\"\npeers = [\"1=a:1\", \"2=b:1\"]\njoin = true\n");
    let options = namesrv(with_file(&text, "namesrv").expect("read"));
    assert_eq!(options.node_id, 2);
    assert_eq!(options.timings.lease_ttl, Duration::from_secs(3));
    assert_eq!(options.peers.len(), 2);
    assert!(options.join);
    for line in ["backup restore file", "backup force-new-cluster"] {
        with_file(&text, line).expect("SIGNPOST_CONFIG may name the replica's file");
    }
}

#[test]
fn a_flag_wins_over_a_conflicting_option_of_the_file() {
    for (text, line, taken) in [
        ("[migrate.kv]\noverwrite = true", "migrate kv f --keep-existing", 0),
        ("[migrate.kv]\noverwrite = true", "migrate kv f --dry-run", 1),
        ("[access.add]\nnetwork = '10.0.0.0/8'", "access add x --role admin --mint token", 0),
        ("[topic.create]\nbrokers = 'a'", "topic create t --cluster C", 0),
        ("reason = 'x'\nfor = '1h'", "drain a --end", 0),
        ("reason = 'x'\nfor = '1h'", "drain a --end=false", 2),
        ("reason = 'x'\nfor = '1h'", "drain a --end=false --for 2h", 1),
        ("reason = 'x'\nfor = '1h'", "drain", 0),
        ("tag = '*'", "consume t --group g", 1),
        ("tag = 'a'", "consume t --group g --tag b", 0),
        ("tag = 'a'", "consume t", 1),
    ] {
        let values = read(&words_with(line, &file(text))).expect(line).values;
        assert_eq!(values.iter().filter(|one| one.from == Source::File).count(), taken, "{line}");
    }
    refused("tag = 'a'", "consume t --group g", &["give --tag on the command line"]);
    refused("", "drain a --end --for 2h", &["cannot be used with"]);
}

#[test]
fn conflicting_options_of_one_file_are_named_unless_one_is_off_or_overruled() {
    let file = file("count = 5\ninput = 'f'\nasync = false\noneway = true");
    let conflicts = |line| read(&words_with(line, &file)).expect(line).warnings.join("\n");
    assert!(conflicts("produce t").ends_with(": count conflicts with input; remove one"));
    assert_eq!(conflicts("produce t --count 1"), "");
}

#[test]
fn a_variable_that_a_flag_overrules_overrules_no_other_option() {
    let [flag, variable, other] = ["flag", "variable", "other"].map(|id| Arg::new(id).long(id));
    let variable = variable.env("PATH").conflicts_with_all(["flag", "other"]);
    let command = Command::new("c").ignore_errors(true).args([flag, variable, other]);
    for (line, loser) in [("c --flag 1", "variable"), ("c", "flag other")] {
        let losers = overruled(&command, &command.clone().get_matches_from(line.split(' ')));
        assert_eq!(Vec::from_iter(losers).join(" "), loser);
    }
}

#[test]
fn flags_win_over_the_file_and_the_file_over_the_defaults() {
    let text = format!("{REPLICA}lease-ttl = \"3s\"\njoin = true\npeers = \"1=a:1,2=b:1\"\n");
    let line = "namesrv --lease-ttl 7s --peers 2=x:1 --join=false";
    let options = namesrv(with_file(&text, line).expect("read"));
    assert_eq!(options.timings.lease_ttl, Duration::from_secs(7));
    assert_eq!(options.peers.len(), 1, "replaced, not added to");
    assert!(!options.join);
    assert_eq!(options.timings.scan_interval, Duration::from_secs(10), "the default");
}

#[test]
fn a_global_option_comes_from_the_flag_or_from_the_nearest_table_of_the_running_command() {
    for (text, line, output) in [
        ("[topic.create]\noutput = 'json'", "topic list", "table"),
        ("[topic]\noutput = 'table'\n[topic.list]\noutput = 'json'", "topic list", "json"),
        ("[health]\noutput = 'json'", "health", "json"),
        ("output = 'JSON'", "topic list -o json", "json"),
        ("[topic]\ntimeout = 5", "topic list --timeout 1s", "table"),
    ] {
        let values = read(&words_with(line, &file(text))).expect(text).values;
        let found = values.iter().find(|one| one.option == "output").expect("it has a default");
        assert_eq!(found.value, output, "{text}");
    }
}

#[test]
fn a_misplaced_key_is_told_the_table_that_the_running_command_reads() {
    for text in ["token-file = 't'", "namesrv = 'a:1'"] {
        refused(text, "backup save f", &["it belongs in the table [backup.save]"]);
    }
    refused("[[broker]]\nname = 'a'", "broker", &["write [broker], not [[broker]]"]);
}

#[test]
fn each_command_has_a_table_and_peers_may_be_one() {
    let text = "log = \"debug\"\n[namesrv]\nnode-id = 1\ncluster-id = \"c\"\ndata-dir = \"/d\"\n\
                brake-share = 0.25\n[namesrv.peers]\n1 = \"a:1\"\n2 = \"b:1\"\n\
                [broker]\nname = \"broker-a\"\n";
    let cli = with_file(text, "namesrv --node-id 2").expect("read");
    assert_eq!(cli.global.log.as_deref(), Some("debug"));
    let options = namesrv(cli);
    assert_eq!(options.node_id, 2);
    assert_eq!(options.peers[1].address, "b:1");
    assert!((options.brake.share - 0.25).abs() < f64::EPSILON);
}

#[test]
fn a_wrong_key_or_value_is_refused_with_its_place_and_what_would_be_right() {
    for (text, expected) in [
        ("lease-tll = '3s'", &["\"lease-tll\"", "\"lease-ttl\""][..]),
        ("[namesrv]\nscan_interval = '3s'", &["\"namesrv.scan_interval\"", "\"scan-interval\""]),
        ("[broker]\nnaem = 'a'", &["\"broker.naem\"", "\"name\""]),
        ("[namesrc]", &["\"namesrv\""]),
        ("[namesrv]\nexit-on-stdin-close = true", &["unknown key"]),
        ("[namesrv]\nretention = '100h'", &["\"namesrv.retention\"", "[broker]"]),
        ("[consume]\ngroup = 'g'", &["give --group on the command line"]),
        ("[namesrv]\ntag = 'a'", &["[produce] or [consume]"]),
        ("[peers]\n2 = 'b:1'\nlease-ttl = '60s'", &["peers.lease-ttl", "above the line [peers]"]),
        ("lease-ttl = 120", &["unit", "--lease-ttl", "configuration file"]),
        ("lease-ttl = ['1s', '2s']", &["lease-ttl: expected one value, got 2"]),
        ("lease-ttl = = 1", &["configuration file"]),
    ] {
        refused(&format!("{REPLICA}{text}"), "namesrv", expected);
    }
}

#[test]
fn all_that_is_wrong_is_said_at_once() {
    let text = "node-id = 0\nlease-ttl = \"2 min.\"\nlease-tll = \"2m\"\nscan-interval = [1, 2]\n\
                brake-share = 0.5\nlog = \"inof\"\n";
    let wrong =
        ["node-id: ", "lease-ttl: ", "\"lease-tll\"", "scan-interval: ", "log: ", "--cluster-id"];
    let said = refused(text, "namesrv --data-dir d", &wrong);
    assert!(!said.contains("brake-share"), "{said}");
    // A wrong value on the command line is reported with the rest, and hides the file's value for that option.
    let line = "namesrv --cluster-id c --data-dir d --lease-ttl 1 --node-id 1";
    let said = refused(text, line, &["invalid value '1' for '--lease-ttl", "log: "]);
    assert!(!said.contains("2 min."), "{said}");
}

#[test]
fn a_refused_value_is_sought_where_it_was_given() {
    // As from `--node-id $ID` when there is no such variable.
    let line = "namesrv --node-id --cluster-id c --data-dir d";
    let said = refused("", line, &["a value is required for '--node-id"]);
    assert!(!said.contains("unexpected"), "the next option is not its value: {said}");
    let said = refused("output = \"json\"\n", "brokers -o xml", &["'xml'"]);
    assert!(!said.contains("configuration file"), "{said}");
}

#[test]
fn a_topic_may_stand_in_a_file() {
    for line in ["produce", "consume", "route"] {
        with_file("topic = \"orders\"\n", line).expect(line);
        let table = format!("[{line}]\ntopic = \"orders\"\n");
        with_file(&table, line).expect("in the command's table");
        refused("timeout = '1s'", line, &["TOPIC"]);
    }
    let cli = with_file("topic = \"orders\"\n", "produce").expect("a topic");
    let Run::Produce(options) = cli.command else { panic!("another command") };
    assert_eq!(options.topic.name(), "orders");
}

#[test]
fn the_key_of_a_message_is_not_that_of_a_certificate() {
    let cli = parse(&words("produce t --key order-7 --cert c.pem --tls-key k.pem"));
    let Run::Produce(options) = cli.expect("both keys").command else { panic!("another command") };
    assert_eq!(options.key, ["order-7"]);
    for line in ["route t --cert c.pem --key k.pem", "cluster --cert c.pem members --key k.pem"] {
        parse(&words(line)).expect(line);
    }
}

#[test]
fn a_file_is_read_however_it_was_saved() {
    let text = format!("{REPLICA}peers = \"1=a:1\"\n").replace('\n', "\r\n");
    for bytes in crate::text::tests::saved(&text) {
        assert_eq!(namesrv(parse(&words_with("namesrv", &file(bytes))).expect("read")).node_id, 2);
    }
}

#[test]
fn a_commands_table_wins_over_what_stands_above_it() {
    let text = format!(
        "log = 'warn'\nlease-ttl = '60s'\nscan-interval = '5s'\n[broker]\nlog = 'off'\n\
         [namesrv]\nlog = 'debug'\nlease-ttl = '90s'\nscan-interval = '1s'\n{REPLICA}"
    );
    let cli = with_file(&text, "namesrv").expect("read");
    assert_eq!(cli.global.log.as_deref(), Some("debug"), "also for an option of all commands");
    let timings = namesrv(cli).timings;
    assert_eq!((timings.lease_ttl.as_secs(), timings.scan_interval.as_secs()), (90, 1));
}

#[test]
fn what_holds_is_known_with_its_source() {
    let file = file(format!("{REPLICA}[broker]\nlease-ttl = \"1s\"\n"));
    let values = read(&words_with("namesrv --node-id 3", &file)).expect("read").values;
    let of = |name: &str| {
        let value = values.iter().find(|value| value.option == name).expect(name);
        (&*value.value, value.from)
    };
    assert_eq!(of("node-id"), ("3", Source::CommandLine));
    assert_eq!(of("cluster-id"), ("c", Source::File));
    assert_eq!(of("lease-ttl"), ("120s", Source::Default), "the broker's is another");
    assert_eq!(of("log-format"), ("text", Source::Default));
}

#[test]
fn slips_in_variables_are_found_and_strangers_left_alone() {
    let said = doubtful_variables(
        [
            ("SIGNPOST_LEASE_TLL", "5s"),
            ("SIGNPOST_LEASE_TTL", "5s"),
            ("SIGNPOST_PORT_8876_TCP", "'x'"),
            ("SIGNPOST_PORT", "tcp://10.0.0.1:8876"),
            ("SIGNPOST_HOME", "/opt/signpost"),
            ("LEASE_TLL", "5s"),
            ("SIGNPOST_CLUSTER_ID", "\"production\"\r"),
            ("SIGNPOST_DATA_DIR", "/my data"),
        ]
        .map(|(name, value)| (name.into(), value.into())),
    );
    assert_eq!(said.len(), 2, "{said:?}");
    assert!(said[0].contains("SIGNPOST_LEASE_TLL") && said[0].ends_with("SIGNPOST_LEASE_TTL?"));
    assert!(said[1].contains("SIGNPOST_CLUSTER_ID") && said[1].ends_with("write production"));
}

#[test]
fn a_subcommand_is_found_without_its_command() {
    let said = parse(&words("promote 4")).expect_err("no command").to_string();
    assert!(said.contains("signpost cluster promote"), "{said}");
    std::assert_matches!(parse(&words("status")).expect("a command").command, Run::Status(_));
}

#[test]
fn the_services_of_a_file_are_those_that_it_speaks_of() {
    let services = |text: &str| services_in(file(text).path());
    assert_eq!(services("[broker]\n[namesrv]\n").as_deref(), Ok(&["namesrv", "broker"][..]));
    assert_eq!(services(REPLICA).as_deref(), Ok(&["namesrv"][..]));
    assert_eq!(services("name = \"a\"\nretention = \"9d\"\n").as_deref(), Ok(&["broker"][..]));
    assert!(services("log = \"info\"\n").is_err());
}

#[test]
fn a_refused_service_keeps_its_log_format() {
    let file = file("log-format = \"json\"\nnode-id = -1\n");
    assert_eq!(log_format(&words_with("namesrv", &file)), Some(LogFormat::Json));
    assert_eq!(log_format(&words("broker --lease-ttl 1")), Some(LogFormat::Text));
    assert_eq!(log_format(&words("route orders --nonsense")), None);
}

#[test]
fn a_missing_file_and_a_missing_option_are_said() {
    let said = parse(&words("namesrv --config /does/not/exist")).expect_err("no file").to_string();
    assert!(said.contains("/does/not/exist"), "{said}");
    refused("lease-ttl = '3s'", "namesrv", &["--node-id", "--data-dir"]);
}

#[test]
fn help_names_the_values_that_an_option_takes() {
    for line in ["namesrv --help", "broker -h", "cluster status --help"] {
        let help = parse(&words(line)).expect_err("help").to_string().to_lowercase();
        assert!(help.contains("possible values:"), "{line}: {help}");
    }
}

#[test]
fn the_commands_are_sound_and_every_option_has_a_variable_named_after_it() {
    let tree = with_environment(Cli::command(), &BTreeSet::new());
    tree.clone().debug_assert();
    let namesrv = tree.find_subcommand("namesrv").expect("a command");
    let arg = namesrv.get_arguments().find(|arg| arg.get_id() == "lease_ttl").expect("an option");
    assert_eq!(arg.get_env().and_then(|name| name.to_str()), Some("SIGNPOST_LEASE_TTL"));
    let hidden = namesrv.get_arguments().find(|arg| arg.get_id() == "exit_on_stdin_close");
    assert_eq!(hidden.expect("an option").get_env(), None);
}

#[test]
fn a_health_check_finds_the_address_in_the_replicas_file() {
    for (text, address) in [
        ("[namesrv]\ncluster-id = \"c\"", "0.0.0.0:8876"),
        ("[namesrv]\nhttp-addr = \"a:1\"", "a:1"),
        ("cluster-id = \"c\"\nhttp-addr = \"a:1\"", "a:1"),
        ("[health]\nhttp-addr = \"b:2\"\n[namesrv]\nhttp-addr = \"a:1\"", "b:2"),
    ] {
        let cli = with_file(text, "health").expect(text);
        let Run::Health(options) = cli.command else { panic!("another command") };
        assert_eq!(options.http_addr, address, "{text}");
    }
}

#[test]
fn what_is_asked_for_may_be_said_before_or_after_the_subcommand() {
    for line in [
        "cluster --namesrv http://a:1,b:2 --token-file t transfer 2",
        "cluster transfer 2 --namesrv http://a:1,b:2 --token-file t -o json",
        "topic delete orders --namesrv http://a:1 --timeout 1s",
        "topic --namesrv http://a:1 list",
    ] {
        parse(&words(line)).expect(line);
    }
    let text = "[topic.create]\nread-queues = 8\n[cluster]\ntimeout = \"9s\"\n";
    with_file(text, "topic create orders").expect("tables of subcommands");
    let expected = ["\"topic.create.read-queue\"", "\"read-queues\""];
    refused("[topic.create]\nread-queue = 8", "topic create orders", &expected);
}
