//! Events to a subject of NATS. A stream of JetStream must confirm each: NATS alone drops what nobody is listening for.
use super::{Destination, Login};
use anyhow::bail;
use async_nats::{Client, ConnectOptions, Request, RequestErrorKind};
use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use sha2::{Digest, Sha256};
use storage_engine::event::EventMessage;

pub struct Subject(pub String);

#[async_trait]
impl Destination for Subject {
    type Connection = Client;

    async fn connect(&self, login: Login<'_>) -> anyhow::Result<Client> {
        // The publisher connects again; a client that it has dropped must not go on trying.
        let options = ConnectOptions::new().name("isthmus").max_reconnects(1);
        let options = match (login.user, login.password) {
            (Some(user), Some(password)) => options.user_and_password(user.to_owned(), password),
            (None, Some(token)) => options.token(token),
            (_, None) => options,
        };
        let options = match login.tls {
            Some(tls) => options.require_tls(true).tls_client_config(tls),
            None => options,
        };
        Ok(options.connect(login.servers.to_vec()).await?)
    }

    async fn publish(&self, client: &Client, event: &EventMessage) -> anyhow::Result<()> {
        let Subject(subject) = self;
        let mut headers = async_nats::HeaderMap::new();
        // By this id the stream drops an event that comes twice.
        headers
            .insert("Nats-Msg-Id", BASE64_STANDARD.encode(Sha256::digest([subject.as_bytes(), &event.body].concat())));
        let request = Request::new().headers(headers).payload(event.body.clone());
        let answer: Value = match client.send_request(subject.clone(), request).await {
            Ok(answer) => serde_json::from_slice(&answer.payload).unwrap_or_default(),
            Err(error) if matches!(error.kind(), RequestErrorKind::NoResponders | RequestErrorKind::TimedOut) => {
                Value::Null
            }
            Err(error) => return Err(error.into()),
        };
        match (&answer["error"], &answer["stream"]) {
            (Value::Null, Value::String(_)) => Ok(()),
            (Value::Null, _) => bail!("no stream confirms {subject}; make one: nats stream add --subjects {subject}"),
            (error, _) => bail!("the stream refuses: {}", error["description"]),
        }
    }
}
