//! The KV configuration is copied whole or not at all, in both directions.

use super::*;

async fn values(client: &Client, namespace: &str) -> Value {
    let answer = client.kv_namespace(namespace, ReadMode::Linearizable).await.unwrap();
    json!(answer.value.unwrap_or_default().values)
}

#[tokio::test]
async fn a_file_is_checked_before_anything_is_written_and_may_be_given_twice() {
    let cluster = Cluster::start(Settings::default()).await;
    cluster.kill(cluster.follower().await);
    let ours = cluster.client_with(patient());
    let file = cluster.path("kvConfig.json");
    let kv = |options: &str| format!("kv {} {options}", file.display());
    // As an editor on Windows saves it.
    let save = |table: Value| {
        let text = format!("\u{FEFF}{:#}", json!({ "configTable": table })).replace('\n', "\r\n");
        fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .unwrap();
    };

    cluster.migrate(&kv("")).await.says(&["kvConfig.json", "never had a KV value"]);
    save(json!({ORDER: {"orders": "a:4"}, "own": {"": "no key"}}));
    let ended = cluster.migrate(&kv("")).await;
    ended.says(&["nothing was written", "namespace \"own\", key \"\""]);
    assert_eq!((ended.code, values(&ours, ORDER).await), (1, json!({})));

    let odd = json!({"..": "", "50% ?#": "\"\n", "a/b": "订单", "taken": "theirs"});
    save(json!({ORDER: {"orders": "a:4"}, "größe/x": odd}));
    ours.put_kv("größe/x", "taken", "ours", None).await.unwrap();
    let (code, told) = migrate(&cluster, &kv("")).await;
    assert_eq!((code, &told["destinations"][0]["conflicts"][0]["existing"]), (1, &json!("ours")));
    let (code, told) = migrate(&cluster, &kv("--overwrite --dry-run")).await;
    assert_eq!((code, &told["destinations"][0]["new"]), (0, &json!(4)));
    let both = cluster.path("both.toml");
    fs::write(&both, "[migrate.kv]\noverwrite = true\nkeep-existing = true").unwrap();
    assert_eq!(migrate(&cluster, &kv(&format!("--config {}", both.display()))).await.0, 1);
    assert_eq!(values(&ours, ORDER).await, json!({}));
    assert_eq!(values(&ours, "größe/x").await, json!({"taken": "ours"}));

    let cases = [("--keep-existing", 4, "ours"), ("--overwrite", 1, "theirs"), ("", 0, "theirs")];
    for (options, written, taken) in cases {
        let (code, told) = migrate(&cluster, &kv(options)).await;
        assert_eq!((code, &told["written"]), (0, &json!(written)), "{options}");
        assert_eq!(values(&ours, "größe/x").await["taken"], taken, "{options}");
    }
    assert_eq!(values(&ours, "größe/x").await, odd);
    assert_eq!(values(&ours, ORDER).await, json!({"orders": "a:4"}));
}

#[tokio::test]
async fn the_way_back_leads_to_all_name_servers_or_to_a_new_file() {
    let mut cluster = Cluster::start(Settings::single()).await;
    let one = Old::start(&mut cluster, "one", "").await;
    let two = Old::start(&mut cluster, "two", "").await;
    let ours = cluster.client_with(patient());
    ours.put_kv("own", "k", "größe", None).await.unwrap();

    let file = cluster.path("kvConfig.json");
    let out = format!("migrate kv-back --namespace own --out {}", file.display());
    cluster.signpost(&format!("{out} --dry-run")).await.ok();
    cluster.signpost(&out).await.ok();
    ours.put_kv(ORDER, "orders", "a:4", None).await.unwrap();
    cluster.signpost(&out).await.says(&["is not overwritten"]);
    cluster.signpost(&format!("{out} --dry-run")).await.exits(1, &["is not overwritten"]);
    let expected = r#"{"configTable":{"own":{"k":"gr\u00f6\u00dfe"}}}"#;
    assert_eq!(fs::read_to_string(&file).unwrap().trim(), expected);

    let back = format!("kv-back --namespace own --to {},{}", one.address, two.address);
    let nobody = cluster.port();
    let ended = cluster.signpost(&format!("migrate {back},{nobody}")).await;
    ended.says(&["cannot connect", "nothing was written"]);
    let nothing = || RemotingCommand::response(response::QUERY_NOT_FOUND);
    let (refusing, _port) = answer_with(move |_, _| Reply::Now(nothing())).await;
    cluster.migrate(&format!("kv-back --to {refusing}")).await.exits(1, &["asked for a write"]);
    two.client.put_kv(ORDER, "orders", "a:8", None).await.unwrap();
    assert_eq!(migrate(&cluster, &back).await.0, 1);
    assert_eq!(values(&one.client, ORDER).await, json!({}));

    for written in [4, 0] {
        let (code, told) = migrate(&cluster, &format!("{back} --overwrite")).await;
        assert_eq!((code, &told["written"]), (0, &json!(written)));
    }
    for old in [&one, &two] {
        assert_eq!(values(&old.client, ORDER).await, json!({"orders": "a:4"}));
        assert_eq!(values(&old.client, "own").await, json!({"k": "größe"}));
    }
}
