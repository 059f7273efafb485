//! The samples and units in `deploy/`, read as the services would read them.

use super::*;

fn exec_start(unit: &str, instance: &str, config: &tempfile::NamedTempFile) -> Vec<OsString> {
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart="));
    let line = line.expect("an ExecStart").replace("%i", instance).replace("%S", "/var/lib");
    let mut words = line.split_whitespace().map(OsString::from).collect::<Vec<_>>();
    let at = words.iter().position(|word| word == "--config").expect("a --config");
    words[at + 1] = config.path().into();
    words
}

#[test]
fn the_sample_cluster_and_its_unit_are_understood() {
    let sample = file(include_str!("../../../deploy/signpost.toml"));
    let unit = include_str!("../../../deploy/systemd/signpost-namesrv@.service");
    for (instance, id) in [("1", 1), ("3", 3)] {
        let cli = parse(&exec_start(unit, instance, &sample)).expect("understood");
        assert_eq!(cli.global.log_format, crate::logging::LogFormat::Json);
        let options = namesrv(cli);
        assert_eq!((options.node_id, options.peers.len()), (id, 3));
        assert_eq!(options.data_dir.as_os_str(), &*format!("/var/lib/signpost-namesrv-{id}"));
        assert!(unit.contains("StateDirectory=signpost-namesrv-%i"));
    }
}

#[test]
fn the_sample_broker_and_its_unit_are_understood() {
    let sample = file(include_str!("../../../deploy/broker.toml"));
    let unit = include_str!("../../../deploy/systemd/signpost-broker@.service");
    let cli = parse(&exec_start(unit, "broker-a", &sample)).expect("understood");
    let Run::Broker(options) = cli.command else { panic!("another command") };
    let config = options.config;
    assert_eq!((&*config.name, config.namesrv.len()), ("broker-a", 3));
    assert_eq!(config.data_dir.as_os_str(), "/var/lib/signpost-broker-broker-a");
    assert!(unit.contains("StateDirectory=signpost-broker-%i"));
}

#[test]
fn values_that_are_commented_out_are_the_defaults() {
    for (text, command) in [
        (include_str!("../../../deploy/signpost.toml"), "namesrv"),
        (include_str!("../../../deploy/broker.toml"), "broker"),
    ] {
        let tree = Cli::command();
        let command = tree.find_subcommand(command).expect("a command");
        let commented = text.lines().filter_map(|line| line.strip_prefix("# ")?.split_once(" = "));
        for (key, value) in commented {
            let mut options = command.get_opts().chain(tree.get_opts());
            let arg = options.find(|arg| arg.get_long() == Some(key));
            let arg = arg.unwrap_or_else(|| panic!("{key} is no option"));
            let default = arg.get_default_values().first().and_then(|value| value.to_str());
            if let Some(default) = default {
                assert_eq!(default, value.trim_matches('"'), "{key}");
            }
        }
    }
}
