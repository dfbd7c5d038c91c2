//! Tests event notifications with real NATS and RabbitMQ servers and librdkafka's mock Kafka cluster.
//! RabbitMQ is taken from `target/servers`.
use crate::harness::fleet::{BUCKET, Fleet, SECRET_KEY};
use crate::harness::{Site, free_ports, rewrite};
use crate::integrations::events::{configuration, until};
use crate::wait;
use amqprs::channel::{BasicGetArguments, QueueDeclareArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

const EVENTS: usize = 24;
const TLS: &str = "refs/secrets/own-tls";

/// Starts the site with one receiver, and writes three versions of each of some keys. Returns their ids by key.
async fn start_and_write(site: &Site, kind: &str, settings: &str) -> BTreeMap<String, Vec<String>> {
    rewrite(
        &site.dir.join("site.yaml"),
        "store:",
        &format!("store:\n  event_receivers: [{{name: to, {kind}: {{{settings}}}}}]"),
    );
    site.start().await;
    let rules = configuration(&format!("arn:minio:sqs::to:{kind}"), &["s3:ObjectCreated:*"]);
    let set = site.s3().client.put_bucket_notification_configuration().bucket(BUCKET);
    set.notification_configuration(rules).send().await.expect("the receiver is declared");
    let mut written: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for key in (0..EVENTS).map(|n| format!("{}.csv", n / 3)) {
        let id = site.s3().put(&key, Bytes::new()).await.expect("it is written");
        written.entry(key).or_default().push(id);
    }
    written
}

/// The ids by key in these messages, without repetitions.
fn told(messages: &[Vec<u8>]) -> BTreeMap<String, Vec<String>> {
    let mut told: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for message in messages {
        let object = &serde_json::from_slice::<Value>(message).unwrap()["Records"][0]["s3"]["object"];
        let text = |name: &str| object[name].as_str().unwrap().to_owned();
        told.entry(text("key")).or_default().push(text("versionId"));
    }
    told.values_mut().for_each(Vec::dedup);
    told
}

async fn refuses(site: &Site, why: &str) {
    let says = async || {
        site.status()
            .await
            .ok()
            .and_then(|report| report.store)
            .is_some_and(|store| store.event_troubles.concat().contains(why))
    };
    until(why, site, says).await;
}

async fn all_are_taken(site: &Site) {
    until("all are taken", site, async || site.metrics().await.contains(&format!("result=\"taken\"}} {EVENTS}\n")))
        .await;
}

fn spawn(command: &mut Command) -> Child {
    let child = command.kill_on_drop(true).spawn();
    child.unwrap_or_else(|error| panic!("cannot start {:?}: {error}", command.as_std().get_program()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs NATS"]
async fn events_wait_until_a_stream_of_nats_keeps_them() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let (fleet, [port]) = (Fleet::write(&["fra"], 1).await, free_ports());
    let site = &fleet.sites[0];
    let options = format!(
        "-a 127.0.0.1 -p {port} -js -sd . -l nats.log --auth {SECRET_KEY} --tls --tlscert tls.crt --tlskey tls.key"
    );
    let start = || spawn(Command::new("nats-server").args(options.split(' ')).current_dir(site.dir.join(TLS)));
    let mut server = start();
    let login = format!("tls: true, ca_file: {TLS}/ca.crt, password_file: secret-key");
    let written =
        start_and_write(site, "nats", &format!("servers: ['127.0.0.1:{port}'], subject: s3.events, {login}")).await;
    refuses(site, "no JetStream stream captures s3.events").await;
    server.kill().await.unwrap();
    let _server = start();
    let options = async_nats::ConnectOptions::with_token(SECRET_KEY.into()).retry_on_initial_connect();
    let client = options
        .add_root_certificates(site.dir.join(TLS).join("ca.crt"))
        .connect(format!("127.0.0.1:{port}"))
        .await
        .unwrap();
    let ask = async |what: &str, body: Value| -> Value {
        let answer = client.request(format!("$JS.API.STREAM.{what}.S3"), body.to_string().into()).await.unwrap();
        serde_json::from_slice(&answer.payload).unwrap()
    };
    ask("CREATE", json!({"name": "S3", "subjects": ["s3.>"]})).await;
    all_are_taken(site).await;
    let mut messages = Vec::new();
    for seq in 1..=EVENTS {
        let kept = ask("MSG.GET", json!({"seq": seq})).await;
        messages.push(BASE64_STANDARD.decode(kept["message"]["data"].as_str().unwrap()).unwrap());
    }
    assert_eq!(told(&messages), written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat"]
async fn the_events_of_a_key_go_to_one_partition_of_kafka() {
    let options = "-X test.mock.num.brokers=3 -b 127.0.0.1:1 -C -t events -u -f %p|%k|%s\n".split(' ');
    let mut kcat = spawn(Command::new("kcat").args(options).stdout(Stdio::piped()).stderr(Stdio::piped()));
    let mut log = BufReader::new(kcat.stderr.take().unwrap()).lines();
    let first = log.next_line().await.unwrap().unwrap();
    let servers: Vec<&str> = first.rsplit(' ').next().unwrap().split(',').collect();
    let fleet = Fleet::write(&["fra"], 1).await;
    let written = start_and_write(&fleet.sites[0], "kafka", &format!("servers: {servers:?}, topic: events")).await;
    all_are_taken(&fleet.sites[0]).await;
    let mut lines = BufReader::new(kcat.stdout.take().unwrap()).lines();
    let (mut places, mut messages) = (BTreeSet::new(), Vec::new());
    while told(&messages) != written {
        let line =
            timeout(Duration::from_secs(30), lines.next_line()).await.expect("all events in order").unwrap().unwrap();
        let (place, message) = line.rsplit_once('|').unwrap();
        places.insert(place.to_owned());
        messages.push(message.into());
    }
    let partitions: BTreeSet<_> = places.iter().filter_map(|place| Some(place.split_once("|orders/")?.0)).collect();
    assert!(places.len() == written.len() && partitions.len() > 1, "{places:?}");
}

/// RabbitMQ on loopback, with TLS at the second port, and the port mapper that Erlang needs.
fn rabbitmq(dir: &Path, [plain, tls, mapper, nodes]: [u16; 4]) -> [Child; 2] {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/servers");
    let epmd = spawn(Command::new(root.join("bin/epmd")).args(["-address", "127.0.0.1", "-port", &mapper.to_string()]));
    let own = dir.join(TLS).display().to_string();
    let settings = format!(
        "listeners.tcp.1 = 127.0.0.1:{plain}\nlisteners.ssl.1 = 127.0.0.1:{tls}\ndistribution.listener.interface = 127.0.0.1\n\
         ssl_options.certfile = {own}/tls.crt\nssl_options.keyfile = {own}/tls.key\nssl_options.verify = verify_none\n\
         default_user = store\ndefault_pass = {SECRET_KEY}\n"
    );
    std::fs::write(dir.join("rabbitmq.conf"), settings).unwrap();
    let mut server = Command::new(root.join("lib/rabbitmq/sbin/rabbitmq-server"));
    server.env("PATH", format!("{}/bin:/usr/bin:/bin", root.display())).env("HOME", dir).stdout(Stdio::null());
    for (name, file) in [
        ("CONFIG_FILE", "rabbitmq.conf"),
        ("MNESIA_BASE", "rabbit"),
        ("LOG_BASE", "rabbit"),
        ("ENABLED_PLUGINS_FILE", "plugins"),
    ] {
        server.env(format!("RABBITMQ_{name}"), dir.join(file));
    }
    server.env("ERL_EPMD_PORT", mapper.to_string()).env("RABBITMQ_DIST_PORT", nodes.to_string());
    // With this the script becomes the server instead of starting it as a child, which a kill would miss.
    server.env("RUNNING_UNDER_SYSTEMD", "true").env("RABBITMQ_NODENAME", "test@localhost");
    [spawn(&mut server), epmd]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn events_wait_until_a_queue_of_rabbitmq_takes_them() {
    let _core = crate::harness::cores::reserve().await;
    let (fleet, ports) = (Fleet::write(&["fra"], 1).await, free_ports());
    let site = &fleet.sites[0];
    let _server = rabbitmq(&site.dir, ports);
    let listens = async || tokio::net::TcpStream::connect(("127.0.0.1", ports[1])).await.is_ok();
    // Its first start takes more than a minute on a busy machine.
    wait::until_within("RabbitMQ listens", Duration::from_mins(5), listens).await;
    let login = format!("tls: true, ca_file: {TLS}/ca.crt, user: store, password_file: secret-key");
    let written =
        start_and_write(site, "amqp", &format!("servers: ['127.0.0.1:{}'], routing_key: events, {login}", ports[1]))
            .await;
    refuses(site, "no queue is bound to the routing key events").await;
    let connection =
        Connection::open(&OpenConnectionArguments::new("127.0.0.1", ports[0], "store", SECRET_KEY)).await.unwrap();
    let channel = connection.open_channel(None).await.unwrap();
    channel.queue_declare(QueueDeclareArguments::durable_client_named("events")).await.unwrap();
    all_are_taken(site).await;
    let mut messages = Vec::new();
    while let Some((_, properties, body)) = channel.basic_get(BasicGetArguments::new("events")).await.unwrap() {
        assert_eq!(properties.delivery_mode(), Some(2), "persistent");
        messages.push(body);
    }
    assert_eq!(told(&messages), written);
}
