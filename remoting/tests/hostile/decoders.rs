//! The decoders of this crate, each with an input that it takes. One macro makes all typed headers, so not all are listed.

use bytes::{Bytes, BytesMut};
use signpost_remoting::body::assignment::AssignmentQuery;
use signpost_remoting::body::consumers::{ConsumerIds, LockBatch};
use signpost_remoting::body::heartbeat::{FilterCheck, Heartbeat, Subscription};
use signpost_remoting::body::{
    ClusterInfo, DataVersion, KvTable, MemberGroupAnswer, RegisterBody, SubscriptionGroup,
    TopicConfig, TopicList, TopicQueueMappingInfo, TopicRouteData, stats,
};
use signpost_remoting::message::{StoredMessage, batch, id, properties};
use signpost_remoting::send::{SendHeader, SendResponse};
use signpost_remoting::{
    ExtFields, FrameCodec, HeaderKind, RemotingCommand, broker, namesrv, proxy, pull,
};
use signpost_testkit::requests;
use tokio_util::codec::Decoder as _;

/// What a compressed registration may inflate to here.
pub(crate) const INFLATED_BYTES_MAX: usize = 256 * 1024;

/// How a decoder's inputs are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Binary,
    Json,
    /// What is received counts with the bytes to which it inflates.
    Zlib,
    /// Header fields: `name=value` lines.
    Fields,
}

/// Reads bytes; says whether it took them.
pub(crate) type Decode = fn(&[u8]) -> bool;

#[derive(Clone)]
pub(crate) struct Decoder {
    pub(crate) name: &'static str,
    pub(crate) decode: Decode,
    pub(crate) good: Vec<u8>,
    pub(crate) form: Form,
    /// Whether any input is malformed for it. Some decoders take every text.
    pub(crate) refuses: bool,
}

fn decoder(name: &'static str, form: Form, decode: Decode, good: impl Into<Vec<u8>>) -> Decoder {
    Decoder { name, decode, good: good.into(), form, refuses: true }
}

/// Decoders of bodies in JSON, each with one that it takes.
macro_rules! bodies {
    ($($body:ident: $good:expr,)+) => {
        vec![$(decoder(stringify!($body), Form::Json, |b| $body::from_json(b).is_ok(), $good)),+]
    };
}

pub(crate) fn all() -> Vec<Decoder> {
    [frames(), proxy_headers(), messages(), client_bodies(), name_server_bodies(), headers()]
        .concat()
}

fn frames() -> Vec<Decoder> {
    let whole = |header| {
        let fields = [("topic", "T"), ("queueId", "3"), ("a", "\u{e9}\"\\")];
        let command = requests::command(11, &fields).with_body("body");
        let command = RemotingCommand { header, remark: Some("remark".into()), ..command };
        requests::frames(&[command])
    };
    let header = |kind| {
        let frame = whole(kind);
        frame[8..frame.len() - "body".len()].to_vec()
    };
    let (json, binary) = (HeaderKind::Json, HeaderKind::Binary);
    vec![
        decoder("frame", Form::Binary, |bytes| read(BytesMut::from(bytes)), whole(json)),
        decoder("JSON header", Form::Json, |bytes| framed(0, bytes), header(json)),
        decoder("binary header", Form::Binary, |bytes| framed(1, bytes), header(binary)),
    ]
}

/// What a load balancer says before the first frame.
fn proxy_headers() -> Vec<Decoder> {
    let taken = |bytes: &[u8]| matches!(proxy::read(bytes), Ok(proxy::Start::Header(_)));
    let text = &b"PROXY TCP6 fd00::1 fd00::2 40000 9876\r\n"[..];
    let binary = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\x0A\x01\x01\x01\x0A\x01\x01\x02\x9C\x40\x26\x94\x04\0\x01x";
    vec![
        decoder("PROXY header, text", Form::Binary, taken, text),
        decoder("PROXY header, binary", Form::Binary, taken, &binary[..]),
    ]
}

fn read(mut frame: BytesMut) -> bool {
    matches!(FrameCodec::default().decode(&mut frame), Ok(Some(_)))
}

/// As a header of this kind, with the lengths that it has.
fn framed(kind: u32, header: &[u8]) -> bool {
    let mut frame = BytesMut::with_capacity(header.len() + 8);
    let length = u32::try_from(header.len()).unwrap();
    frame.extend_from_slice(&(length + 4).to_be_bytes());
    frame.extend_from_slice(&(kind << 24 | length).to_be_bytes());
    frame.extend_from_slice(header);
    read(frame)
}

fn messages() -> Vec<Decoder> {
    let host = std::net::SocketAddr::from(([127, 0, 0, 1], 9));
    let message = StoredMessage {
        queue_id: 1,
        queue_offset: 5,
        physical_offset: 6,
        born_timestamp_ms: 7,
        born_host: host,
        store_timestamp_ms: 8,
        store_host: host,
        body: Bytes::from_static(b"body"),
        topic: "T".into(),
        properties: "TAGS\u{1}A\u{2}".into(),
        ..StoredMessage::default()
    };
    let mut records = BytesMut::new();
    message.encode_into(&mut records).unwrap();
    let inner = batch::BatchMessage { flag: 1, body: "x".into(), properties: "K\u{1}v".into() };
    let entries = batch::encode(&[inner.clone(), inner]).unwrap();
    let read_properties = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        let without = properties::without(&text, "TAGS");
        properties::get(&without, "TAGS").is_none() && properties::get(&text, "KEYS").is_some()
    };
    let is_records: Decode = |body| StoredMessage::decode_all(Bytes::copy_from_slice(body)).is_ok();
    let is_batch: Decode = |body| batch::decode(Bytes::copy_from_slice(body), 1024).is_ok();
    let is_id: Decode = |id| str::from_utf8(id).is_ok_and(|id| id::parse_offset_id(id).is_some());
    let properties = decoder("properties", Form::Binary, read_properties, "TAGS\x01A\x02KEYS\x01k");
    vec![
        decoder("message records", Form::Binary, is_records, records.repeat(3)),
        decoder("batch", Form::Binary, is_batch, entries),
        Decoder { refuses: false, ..properties },
        decoder("offset id", Form::Binary, is_id, id::offset_id(host, 198)),
    ]
}

/// What clients say to brokers, and brokers to clients.
fn client_bodies() -> Vec<Decoder> {
    let heartbeat = r#"{"clientID":"c","consumerDataSet":[{"consumeFromWhere":"CONSUME_FROM_FIRST_OFFSET","consumeType":"CONSUME_PASSIVELY","groupName":"g","messageModel":"CLUSTERING","subscriptionDataSet":[{"classFilterMode":false,"codeSet":[65,"66"],"expressionType":"TAG","subString":"A||B","subVersion":1795359881931,"tagsSet":["A","B"],"topic":"T"}],"unitMode":false}],"producerDataSet":[{"groupName":"p"}]}"#;
    let filter = r#"{"clientId":"c","group":"g","subscriptionData":{"topic":"T","subString":"*","codeSet":[1],"tagsSet":["A"]}}"#;
    let locks = r#"{"clientId":"c","consumerGroup":"g","mqSet":[{"brokerName":"b","queueId":0,"topic":"T"},{"brokerName":"b","queueId":1,"topic":"T"}]}"#;
    let query = r#"{"clientId":"c","consumerGroup":"g","messageModel":"CLUSTERING","strategyName":"AVG","topic":"T"}"#;
    let of_tags = |text: &[u8]| Subscription::of_tags("T", &String::from_utf8_lossy(text)).is_ok();
    let mut all = bodies![
        Heartbeat: heartbeat,
        FilterCheck: filter,
        LockBatch: locks,
        ConsumerIds: r#"{"consumerIdList":["a","b"]}"#,
        SubscriptionGroup: SubscriptionGroup::named("g").to_json(),
        AssignmentQuery: query,
    ];
    let tags = decoder("tag expression", Form::Binary, of_tags, "TagA || TagB || TagC");
    all.push(Decoder { refuses: false, ..tags });
    let has_member =
        |b: &[u8]| stats::members_offsets(&[("@".into(), b.into())].into()).contains(&b'@');
    let offsets = r#"{"messageQueueTable":{{"brokerName":"b\"}","queueId":0,"topic":"T"}:5}}"#;
    all.push(decoder("a consumer's offsets", Form::Json, has_member, offsets));
    let is_read = |b: &[u8]| stats::from_body::<stats::OffsetTable<i64>>(b).is_ok();
    let reset = offsets.replace("messageQueueTable", "offsetTable");
    all.push(decoder("a table of offsets", Form::Json, is_read, reset));
    all
}

/// What brokers register, and name servers answer.
fn name_server_bodies() -> Vec<Decoder> {
    let mapping = TopicQueueMappingInfo {
        bname: "b".into(),
        curr_id_map: [(0, 0), (1, 1)].into(),
        topic: "S".into(),
        total_queues: 4,
        ..TopicQueueMappingInfo::default()
    };
    let body = RegisterBody {
        topics: ["T", "U"].map(|name| (name.into(), TopicConfig::default())).into(),
        filter_servers: Some(vec!["f:1".into()]),
        mapping_infos: [("S".into(), mapping)].into(),
        ..RegisterBody::default()
    };
    let broker = r#"{"brokerAddrs":{0:"h:1",1:"h:2"},"brokerName":"b","cluster":"C"}"#;
    let route = format!(
        r#"{{"brokerDatas":[{broker}],"filterServerTable":{{"h:1":["f:1"]}},"orderTopicConf":"b:4","queueDatas":[{{"brokerName":"b"}}]}}"#
    );
    let clusters =
        format!(r#"{{"brokerAddrTable":{{"b":{broker}}},"clusterAddrTable":{{"C":["b"]}}}}"#);
    let members = format!(r#"{{"brokerMemberGroup":{broker}}}"#);
    let (bare, zlib) = (body.encode_json(36), body.encode_compressed(513));
    let mut all = bodies![
        TopicRouteData: route,
        TopicList: r#"{"topicList":["T","U"]}"#,
        KvTable: r#"{"table":{"k":"v"}}"#,
        ClusterInfo: clusters,
        MemberGroupAnswer: members,
        DataVersion: r#"{"counter":1,"stateVersion":0,"timestamp":0}"#,
    ];
    all.extend([
        decoder("registration, JSON", Form::Json, |b| register(513, b), body.encode_json(513)),
        decoder("registration before 3.0.11", Form::Json, |b| register(36, b), bare),
        decoder("registration, zlib", Form::Zlib, |b| register(513, b), zlib),
    ]);
    all
}

fn register(version: i32, body: &[u8]) -> bool {
    let header = namesrv::RegisterBrokerHeader::default();
    RegisterBody::decode(&header, version, body, INFLATED_BYTES_MAX).is_ok()
}

/// The fields of a command, from `name=value` lines.
fn fields(lines: &[u8]) -> ExtFields {
    let text = String::from_utf8_lossy(lines);
    text.lines().filter_map(|line| line.split_once('=')).collect()
}

/// Decoders of typed headers, each with fields that it takes.
macro_rules! typed {
    ($($module:ident::$header:ident: $good:literal,)+) => {
        vec![$(decoder(
            concat!("header ", stringify!($module), "::", stringify!($header)),
            Form::Fields,
            |lines| $module::$header::from_ext(&fields(lines)).is_ok(),
            $good,
        )),+]
    };
}

fn headers() -> Vec<Decoder> {
    let mut all = typed![
        broker::QueryMessageHeader: "topic=T\nkey=k\nmaxNum=9\nbeginTimestamp=1\nendTimestamp=2\n_UNIQUE_KEY_QUERY=true",
        broker::QueryConsumerOffsetHeader: "consumerGroup=g\ntopic=T\nqueueId=1\nsetZeroIfNotFound=true",
        broker::UpdateConsumerOffsetHeader: "consumerGroup=g\ntopic=T\nqueueId=1\ncommitOffset=5",
        broker::CreateTopicHeader: "topic=T\nreadQueueNums=4\nwriteQueueNums=4\nperm=6\ntopicSysFlag=0\norder=false",
        broker::SearchOffsetHeader: "topic=T\nqueueId=1\ntimestamp=5\nboundaryType=LOWER",
        broker::QueueHeader: "topic=T\nqueueId=1",
        broker::ViewMessageHeader: "offset=5",
        broker::UnregisterClientHeader: "clientID=c\nproducerGroup=p\nconsumerGroup=g",
        broker::SendBackHeader: "offset=5\ngroup=g\ndelayLevel=3\noriginMsgId=i\noriginTopic=T\nmaxReconsumeTimes=16",
        broker::ConsumerGroupHeader: "consumerGroup=g\ntopic=T",
        broker::TopicHeader: "topic=T",
        broker::ProducerGroupHeader: "producerGroup=p",
        broker::GetGroupHeader: "group=g",
        broker::DeleteGroupHeader: "groupName=g\ncleanOffset=true",
        broker::QueryMessageResponseHeader: "indexLastUpdateTimestamp=1\nindexLastUpdatePhyoffset=2",
        broker::OffsetResponseHeader: "offset=5",
        broker::StoreTimeResponseHeader: "timestamp=5",
        namesrv::PutKvConfigHeader: "namespace=n\nkey=k\nvalue=v",
        namesrv::DeleteKvConfigHeader: "namespace=n\nkey=k",
        namesrv::RegisterBrokerHeader: "brokerName=b\nbrokerAddr=h:1\nclusterName=C\nhaServerAddr=h:2\nbrokerId=0\ncompressed=false\nbodyCrc32=0\nheartbeatTimeoutMillis=9",
        namesrv::WritePermHeader: "brokerName=b",
        namesrv::DeleteTopicHeader: "topic=T\nclusterName=C",
        namesrv::RegisterTopicHeader: "topic=T",
        namesrv::BrokerIdentityHeader: "brokerName=b\nbrokerAddr=h:1\nclusterName=C\nbrokerId=0",
        namesrv::BrokerHeartbeatHeader: "clusterName=C\nbrokerAddr=h:1\nbrokerName=b\nbrokerId=0\nepoch=1\nmaxOffset=2",
        pull::PullHeader: "consumerGroup=g\ntopic=T\nqueueId=1\nqueueOffset=5\nmaxMsgNums=32\nsysFlag=6\ncommitOffset=5\nsuspendTimeoutMillis=15000\nsubscription=*\nsubVersion=7\nexpressionType=TAG\nmaxMsgBytes=9",
        pull::PullResponse: "suggestWhichBrokerId=0\nnextBeginOffset=5\nminOffset=0\nmaxOffset=9",
    ];
    let all_optional = typed![
        namesrv::GetKvConfigResponseHeader: "value=v",
        namesrv::RegisterBrokerResponseHeader: "haServerAddr=h:1\nmasterAddr=h:2",
        namesrv::WipeWritePermResponseHeader: "wipeTopicCount=1",
        namesrv::AddWritePermResponseHeader: "addTopicCount=1",
        namesrv::QueryDataVersionResponseHeader: "changed=true",
        namesrv::NotifyMinBrokerIdChangeHeader: "minBrokerId=0\nbrokerName=b\nminBrokerAddr=h:1",
    ];
    all.extend(all_optional.into_iter().map(|decoder| Decoder { refuses: false, ..decoder }));
    let long = "producerGroup=p\ntopic=T\ndefaultTopic=TBW102\ndefaultTopicQueueNums=4\nqueueId=1\nsysFlag=0\nbornTimestamp=5\nflag=0\nproperties=x\nreconsumeTimes=0\nunitMode=false\nbatch=false";
    let short =
        "a=p\nb=T\nc=TBW102\nd=4\ne=1\nf=0\ng=5\nh=0\ni=x\nj=0\nk=false\nl=16\nm=false\nn=b";
    let sent = "msgId=i\nqueueId=1\nqueueOffset=5\ntransactionId=t";
    all.extend([
        decoder("send, 10", Form::Fields, |l| SendHeader::decode(10, &fields(l)).is_ok(), long),
        decoder("send, 310", Form::Fields, |l| SendHeader::decode(310, &fields(l)).is_ok(), short),
        decoder("send, answer", Form::Fields, |l| SendResponse::from_ext(&fields(l)).is_ok(), sent),
    ]);
    all
}
