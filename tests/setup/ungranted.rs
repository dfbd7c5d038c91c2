//! Sends every kind of frame and request from a site that has joined but has no grant. Each must be rejected without
//! revealing or changing anything. The matches are exhaustive, so a new kind of request needs a case here to compile.
use crate::harness::pair::{Pair, create, is_versioned};
use bytes::{Bytes, BytesMut};
use isthmus_admin::setup::message::{Answer as Reply, Introduction, Proposal, Question};
use isthmus_admin::setup::replication::terms::{Copyable, ReplicationTerms};
use isthmus_drill::Cut;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{KeyRange, RangeQuestion};
use isthmus_peer::frame::bucket::BucketAsk;
use isthmus_peer::frame::content::{ContentAsk, Span};
use isthmus_peer::frame::drill::{Act, DrillAsk, LiveLink};
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use isthmus_peer::frame::reconcile::{self, Answer};
use isthmus_peer::frame::roles::RoleNews;
use isthmus_peer::frame::{Frame, Hello, Message, PROTOCOL_VERSION, Put, PutBody};
use isthmus_peer::{Ack, HeldAsk, Portion, visit};
use std::collections::BTreeSet;
use storage_core::identity::{Identity, IdentityFiles};
use storage_model::version::{Birth, Hlc, Order, Origin, Stamp, Version, VersionId, VersionKind};
use storage_object::{BucketDocument, DocumentKind};
use storage_s3::provision::settings::{BucketSettings, Fingerprint, FingerprintKind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The bucket of `fra` that was never shared, its object, and a name of equal length that no bucket has.
const BUCKET: &str = "payroll";
const KEY: &str = "salaries";
const ABSENT: &str = "nothing";
const SERVER_NAME: &str = "fra.isthmus.internal";

/// What the listener does with a frame.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Refused,
    /// It is part of keeping the connection, and its answer, if any, says nothing about buckets.
    Harmless,
    Closed,
}

/// The number of a frame's kind, and what must happen to it.
fn expected(message: &Message) -> (usize, Outcome) {
    match message {
        Message::Put(put) => match put.portion {
            Portion::Whole => (0, Outcome::Refused),
            Portion::Piece { .. } => (1, Outcome::Refused),
            Portion::Assemble { .. } => (2, Outcome::Refused),
        },
        Message::Question(question) => match question.ask {
            RangeQuestion::Digests(_) => (3, Outcome::Refused),
            RangeQuestion::Items { .. } => (4, Outcome::Refused),
        },
        Message::Bucket(_) => (5, Outcome::Refused),
        Message::Read(_) => (6, Outcome::Refused),
        Message::Contents(_) => (7, Outcome::Refused),
        Message::Drill(ask) => match ask.act {
            Act::Check => (8, Outcome::Refused),
            Act::Prepare { .. } => (9, Outcome::Refused),
            Act::Stage { .. } => (10, Outcome::Refused),
            Act::Fault { .. } => (11, Outcome::Refused),
            Act::Probe { .. } => (12, Outcome::Refused),
            Act::Look => (13, Outcome::Refused),
            Act::Verify => (14, Outcome::Refused),
            Act::End => (15, Outcome::Refused),
            Act::Unknown(_) => (16, Outcome::Refused),
            Act::TakeOver { .. } => (28, Outcome::Refused),
        },
        Message::Roles(_) => (29, Outcome::Refused),
        Message::Held(_) => (30, Outcome::Refused),
        Message::Hello(_) => (17, Outcome::Harmless),
        Message::Ping(_) => (18, Outcome::Harmless),
        Message::Pong { .. } => (19, Outcome::Harmless),
        Message::Unknown(_) => (20, Outcome::Harmless),
        Message::Data(_) => (21, Outcome::Closed),
        Message::End { .. } => (22, Outcome::Closed),
        Message::Goodbye(_) => (23, Outcome::Closed),
        Message::Ack(_) => (24, Outcome::Closed),
        Message::Credit(_) => (25, Outcome::Closed),
        Message::Answer(_) => (26, Outcome::Closed),
        Message::Found(_) => (27, Outcome::Closed),
    }
}
const FRAME_KINDS: usize = 31;

/// The number of a question's kind.
fn kind(question: &Question) -> usize {
    match question {
        Question::Offer { .. } => 0,
        Question::SendBack { .. } => 1,
        Question::Describe { .. } => 2,
        Question::Compare { .. } => 3,
        Question::Leave => 5,
        Question::Join { .. } => 6,
        Question::Ring { .. } => 7,
        Question::Manager { .. } => 4,
    }
}
const QUESTION_KINDS: usize = 8;

fn hello() -> Message {
    Message::Hello(Hello { versions: (PROTOCOL_VERSION, PROTOCOL_VERSION), site: "ams".into(), ..Hello::default() })
}

fn puts(bucket: &str) -> Vec<Message> {
    let id = VersionId::from_bytes([7; 16]);
    let put = |kind, portion, body| {
        let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("ams"), version_id: id };
        let version = Version { birth: Some(Birth::blank(order, kind)), ..Version::blank(KEY, id) };
        let (link, bucket, unknown) = ("link".into(), bucket.into(), Default::default());
        let put = Put {
            link,
            epoch: 1,
            bucket,
            version,
            traceparent: None,
            relayed: true,
            body,
            portion,
            terms: None,
            extension: None,
            unknown,
        };
        Message::Put(Box::new(put))
    };
    let piece = Portion::Piece { piece_bytes: 8 << 20, number: 0, crc64nvme: 0 };
    vec![
        put(VersionKind::Object, Portion::Whole, PutBody::None),
        put(VersionKind::DeleteMarker, Portion::Whole, PutBody::None),
        put(VersionKind::Object, piece, PutBody::Inline(Bytes::from_static(b"x"))),
        put(VersionKind::Object, Portion::Assemble { piece_bytes: 8 << 20 }, PutBody::None),
    ]
}

fn reads(bucket: &str) -> Vec<Message> {
    let question = |ask| {
        let projection = Projection {
            prefix: String::new(),
            tags: Default::default(),
            yields_to: Vec::new(),
            source: Origin::new("ams"),
            target: Origin::new("fra"),
            forward_all: true,
            delete_markers: true,
            version_deletes: true,
            deletes_since: None,
            object_tags: true,
            object_lock: true,
            since: None,
        };
        let unknown = Default::default();
        Message::Question(Box::new(reconcile::Question { bucket: bucket.into(), projection, ask, unknown }))
    };
    let everything = || KeyRange { after: None, upto: None };
    let null: VersionId = "null".parse().expect("the id of a version from before versioning");
    let read = |version_id, returns| {
        let (bucket, key, unknown) = (bucket.into(), KEY.into(), Default::default());
        Message::Read(Box::new(ReadRequest { bucket, key, version_id, offset: 0, bytes: 100, returns, unknown }))
    };
    let spans = vec![Span { key: KEY.into(), version_id: null, offset: 0, bytes: 1 }];
    vec![
        question(RangeQuestion::Digests(vec![everything()])),
        question(RangeQuestion::Items { range: everything(), behind: None }),
        read(None, false),
        read(Some(null), true),
        Message::Contents(Box::new(ContentAsk { bucket: bucket.into(), spans, unknown: Default::default() })),
    ]
}

/// The steps of a drill on a real bucket, which need a grant even where drills are enabled.
fn live_drill(bucket: &str) -> Vec<Message> {
    let (link, from, to, prefix) = ("link".into(), bucket.into(), bucket.into(), String::new());
    let links = vec![LiveLink { link, from, to, prefix, markers: false, purges: false }];
    let fault = Act::Fault { cut: Cut { outbound: true, inbound: true }, is_fenced: true, ttl_millis: 60_000 };
    let probe = Act::Probe { key: KEY.into() };
    let take_over = Act::TakeOver { bucket: bucket.into(), prefix: String::new() };
    [Act::Stage { ttl_millis: 60_000, links }, fault, probe, take_over, Act::Look, Act::Verify].map(drill).into()
}

fn drill(act: Act) -> Message {
    Message::Drill(Box::new(DrillAsk { id: "0123456789ab".into(), act, unknown: Default::default() }))
}

fn frames(bucket: &str) -> Vec<Message> {
    let stamp = Stamp::new(Hlc::from_millis(1), Origin::new("ams"));
    let documents = vec![BucketDocument { kind: DocumentKind::Tags, stamp, text: Some("a=b".into()) }];
    let (stores, unknown) = Default::default();
    let ask =
        BucketAsk { link: "link".into(), epoch: 1, bucket: bucket.into(), documents, relayed: false, stores, unknown };
    let steps = [Act::Check, Act::Prepare { ttl_millis: 60_000 }, Act::End, Act::Unknown(200)].map(drill);
    let news = RoleNews { link: "link".into(), bucket: bucket.into(), prefix: String::new(), view: Default::default() };
    let held = HeldAsk { link: "link".into(), epoch: 1, bucket: bucket.into(), retain: Some(Vec::new()) };
    let others = vec![
        Message::Roles(vec![news]),
        Message::Held(Box::new(held)),
        Message::Bucket(Box::new(ask)),
        hello(),
        Message::Ping(1),
        Message::Pong { number: 1, clock_millis: None },
        Message::Unknown(200),
        Message::Data(Bytes::from_static(b"x")),
        Message::End { aborted: false },
        Message::Goodbye("bye".into()),
        Message::Ack(Ack::Applied),
        Message::Credit(1),
        Message::Answer(Answer::Refused("no".into())),
        Message::Found(ReadAnswer::Nothing),
    ];
    [puts(bucket), reads(bucket), live_drill(bucket), steps.into(), others].concat()
}

/// Questions about a bucket, with the default options and with everything that a command can ask for.
fn bucket_questions(bucket: &str) -> Vec<Question> {
    let terms = ReplicationTerms { send: true, receive: true, version_deletes: true, copy: Copyable::ALL.into() };
    let (texts, digests) = ([(Copyable::Tags, "a=b".into())].into(), [("tags".into(), "x".into())].into());
    let proposal = Proposal { terms, settings: BucketSettings { texts, digests, ..BucketSettings::default() } };
    let describe = |ignores_version_deletes| Question::Describe { bucket: bucket.into(), ignores_version_deletes };
    let mut all = Vec::from([false, true].map(describe));
    all.push(Question::Manager { bucket: bucket.into(), terms: proposal.terms.clone() });
    for proposal in [Proposal::default(), proposal] {
        all.push(Question::Offer { bucket: bucket.into(), object_lock: false, proposal: proposal.clone() });
        all.push(Question::SendBack { bucket: bucket.into(), proposal });
    }
    all
}

fn other_questions() -> Vec<Question> {
    let fingerprints = vec![Fingerprint { kind: FingerprintKind::AccessKey, name: "admin".into(), digest: None }];
    let text = String::new;
    let me = Introduction { site: "ams".into(), endpoint: text(), server_name: text(), identity: text(), ca: text() };
    vec![
        Question::Compare { salt: text(), fingerprints },
        Question::Leave,
        Question::Join { proof: Vec::new(), me, clock_millis: 0 },
        Question::Ring { proof: Vec::new() },
    ]
}

/// Connects to the peer listener of `fra` with the certificate of `ams`.
struct Caller {
    endpoint: String,
    tls: rustls::ClientConfig,
}

impl Caller {
    async fn of(pair: &Pair) -> Caller {
        let mut files = IdentityFiles::in_folder(&pair.path("ams", "refs/secrets/own-tls"));
        files.authorities = IdentityFiles::in_folder(&pair.path("fra", "refs/secrets/own-tls")).authorities;
        let tls = (*Identity::load(files).await.unwrap().configs().client).clone();
        let status: serde_json::Value = serde_json::from_str(&pair.output("ams", "status -o json")).unwrap();
        Caller { endpoint: status["peers"][0]["endpoint"].as_str().unwrap().into(), tls }
    }

    /// Sends a frame on a new connection. Returns what happened, and the text of a refusal.
    async fn send(&self, message: Message, is_request: bool) -> (Outcome, String) {
        const LAST_PING: u64 = 99;
        let tcp = TcpStream::connect(&self.endpoint).await.unwrap();
        let connector = TlsConnector::from(std::sync::Arc::new(self.tls.clone()));
        let mut stream = connector.connect(SERVER_NAME.try_into().unwrap(), tcp).await.unwrap();
        let all =
            [Frame::connection(hello()), Frame { stream: 1, message }, Frame::connection(Message::Ping(LAST_PING))];
        stream.write_all(&all.map(|frame| frame.encode().unwrap()).concat()).await.unwrap();
        let mut buffer = BytesMut::new();
        loop {
            while let Some((frame, _)) = Frame::decode(&mut buffer).unwrap() {
                match frame.message {
                    Message::Ack(Ack::Refused(why)) | Message::Answer(Answer::Held(Err(why))) => {
                        return (Outcome::Refused, why.message);
                    }
                    Message::Answer(Answer::Refused(why)) | Message::Found(ReadAnswer::Refused(why)) => {
                        return (Outcome::Refused, why);
                    }
                    Message::Answer(Answer::Roles(views)) if views == [None] => {
                        return (Outcome::Refused, String::new());
                    }
                    Message::Pong { number: LAST_PING, .. } if !is_request => {
                        return (Outcome::Harmless, String::new());
                    }
                    Message::Hello(hello) => assert!(hello.epochs.is_empty(), "{hello:?}"),
                    Message::Ping(_) | Message::Pong { .. } | Message::Credit(_) | Message::Goodbye(_) => {}
                    other => panic!("the site answered {other:?}"),
                }
            }
            if stream.read_buf(&mut buffer).await.unwrap_or(0) == 0 {
                return (Outcome::Closed, String::new());
            }
        }
    }

    async fn ask(&self, question: &Question) -> Reply {
        let mut tls = self.tls.clone();
        tls.alpn_protocols = vec![visit::ASK.into()];
        let asking = visit::ask(&self.endpoint, SERVER_NAME, tls, |_| serde_json::to_vec(question).unwrap());
        serde_json::from_slice(&asking.await.unwrap().0).unwrap()
    }

    /// Asks a question that must be refused; returns the answer as text.
    async fn refused(&self, question: &Question) -> String {
        let reply = self.ask(question).await;
        let is_refusal = matches!(
            reply,
            Reply::Refused(_)
                | Reply::NeedsConsent { .. }
                | Reply::Described(None)
                | Reply::Manager { managed_by: None, .. }
        );
        assert!(is_refusal, "{question:?} was answered with {reply:?}");
        format!("{reply:?}")
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_peer_without_a_grant_can_neither_read_nor_change_anything() {
    let pair = Pair::start().await;
    let (fra, caller) = (pair.fra.s3.clone(), Caller::of(&pair).await);
    create(&fra, BUCKET, KEY).await;
    let state = async || {
        let versions = fra.list_object_versions().bucket(BUCKET).send().await.unwrap();
        let buckets = fra.list_buckets().send().await.unwrap().buckets;
        let has_tags = fra.get_bucket_tagging().bucket(BUCKET).send().await.is_ok();
        (versions.versions, versions.delete_markers, buckets, has_tags, is_versioned(&fra, BUCKET).await)
    };
    let (before, manifests) = (state().await, pair.manifests());

    let mut kinds = BTreeSet::new();
    for (existing, absent) in frames(BUCKET).into_iter().zip(frames(ABSENT)) {
        let (kind, outcome) = expected(&existing);
        let is_request = outcome == Outcome::Refused;
        let (seen, why) = caller.send(existing.clone(), is_request).await;
        assert_eq!(seen, outcome, "{existing:?}");
        assert_eq!(why.replace(BUCKET, ABSENT), caller.send(absent, is_request).await.1, "existence is not revealed");
        kinds.insert(kind);
    }
    assert_eq!(kinds, (0..FRAME_KINDS).collect());
    for question in bucket_questions(BUCKET) {
        caller.refused(&question).await;
    }
    assert_eq!(pair.manifests(), manifests);

    // A peer that may create buckets learns which names are taken, and may leave. Without offers it can do neither.
    pair.edit("fra", ("rules/peer-ams.yaml", "offers: Enabled", "drills: Enabled"), "may run drills").await;
    let manifests = pair.manifests();
    let mut kinds = BTreeSet::new();
    let questions = |bucket| bucket_questions(bucket).into_iter().chain(other_questions());
    for (existing, absent) in questions(BUCKET).zip(questions(ABSENT)) {
        assert_eq!(caller.refused(&existing).await.replace(BUCKET, ABSENT), caller.refused(&absent).await);
        kinds.insert(kind(&existing));
    }
    assert_eq!(kinds, (0..QUESTION_KINDS).collect());
    for step in live_drill(BUCKET) {
        assert_eq!(caller.send(step.clone(), true).await.0, Outcome::Refused, "{step:?}");
    }
    assert_eq!((state().await, pair.manifests()), (before, manifests));
}
