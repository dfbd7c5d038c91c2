//! Tests what the declared operations put on the wire, because stores and replicators of other releases read it.
use super::*;
use crate::message::UNKNOWN_OPERATION;
use bytes::Bytes;
use std::assert_matches;
use std::sync::Mutex;

/// A store in another process that records each request, and always gives the same reply. Without one, it lacks the operation.
#[derive(Default)]
struct Recorder {
    requests: Mutex<Vec<(String, String)>>,
    reply: Option<&'static str>,
    calls: Mutex<Vec<(ApiCall, Delivery)>>,
    answer: Option<ApiAnswer>,
}

fn unknown(name: &str) -> Error {
    Error::Invalid(format!("POST /v1/{name} {UNKNOWN_OPERATION}; it speaks version 1"))
}

#[async_trait]
impl ApiClient for Recorder {
    async fn send_json(&self, name: &str, request: Vec<u8>, _delivery: Delivery) -> Result<Bytes, Error> {
        self.requests.lock().unwrap().push((name.into(), String::from_utf8(request).unwrap()));
        self.reply.map(Bytes::from).ok_or_else(|| unknown(name))
    }

    async fn send_tagged(&self, call: ApiCall, delivery: Delivery) -> Result<(ApiAnswer, Vec<Bytes>), Error> {
        let name = call.operation();
        self.calls.lock().unwrap().push((call, delivery));
        Ok((self.answer.clone().ok_or_else(|| unknown(name))?, Vec::new()))
    }
}

impl Reaches<Objects> for Recorder {
    fn location(&self) -> Location<'_, Objects> {
        Location::OtherProcess(self)
    }
}

#[test]
fn the_released_names_are_served() {
    let served = Vec::from_iter(
        object_server::json_names().chain(bucket_server::json_names()).chain(account_server::json_names()),
    );
    let released = "Locations Passes Serving forwarding holds recovery FailoverRoles AmendRoles CopyReplica PollPublication \
                    EndpointSettings TeamBuckets ShareBuckets RemoteUpload ShareAccounts Activity";
    for name in released.split(' ') {
        assert_eq!(served.iter().filter(|served| **served == name).count(), 1, "{name}");
    }
}

#[tokio::test]
async fn a_request_is_its_argument_and_a_reply_is_its_value() {
    let store = Recorder { reply: Some(r#"{"hold": "engaged"}"#), ..Recorder::default() };

    let found = store.holds(holds::Request::Get { name: "hold".into() }).await.unwrap();

    assert_eq!(found, Some(Holds::from([("hold".into(), "engaged".into())])));
    assert_eq!(*store.requests.lock().unwrap(), [("holds".to_owned(), r#"{"get":{"name":"hold"}}"#.to_owned())]);
}

#[tokio::test]
async fn a_reply_that_cannot_be_decoded_does_not_count_as_an_unknown_operation() {
    let garbled = Recorder { reply: Some("7"), ..Recorder::default() };

    assert!(is_unknown_operation(&Recorder::default().gaps(None).await.unwrap_err()));
    assert!(!is_unknown_operation(&garbled.gaps(None).await.unwrap_err()));
}

#[tokio::test]
async fn a_request_without_an_argument_is_null_and_a_refusal_is_an_error() {
    let store = Recorder::default();

    assert!(store.locations().await.is_err());
    assert!(store.passes().await.is_err());

    let expected = ["Locations", "Passes"].map(|name| (name.to_owned(), "null".to_owned()));
    assert_eq!(*store.requests.lock().unwrap(), expected);
}

#[tokio::test]
async fn a_reply_of_another_form_is_an_error() {
    let store = Recorder { reply: Some("7"), ..Recorder::default() };
    assert_matches!(store.passes().await, Err(Error::Invalid(why)) if why.starts_with("Passes: "));
}

#[tokio::test]
async fn several_arguments_in_json_are_an_array() {
    let store = Recorder { reply: Some("null"), ..Recorder::default() };

    assert!(store.activity("token", Duration::from_secs(2)).await.unwrap().is_none());

    assert_eq!(*store.requests.lock().unwrap(), [("Activity".to_owned(), r#"["token",2000]"#.to_owned())]);
}

#[tokio::test]
async fn the_arguments_of_a_tagged_operation_are_the_fields_of_its_call() {
    let through = Some("last".to_owned());
    let store = Recorder { answer: Some(ApiAnswer::Stretch { through: through.clone() }), ..Recorder::default() };

    let stretch = store.stretch("logs", "2026/", Some("first"), usize::MAX).await.unwrap();

    assert_eq!(stretch.through, through);
    let after = Some("first".to_owned());
    let call = ApiCall::Stretch { bucket: "logs".into(), prefix: "2026/".into(), after, limit: u32::MAX };
    assert_eq!(*store.calls.lock().unwrap(), [(call, Repeated(CONNECT_TIMEOUT))]);
    assert_matches!(store.head("logs").await, Err(Error::Invalid(why)) if why.starts_with("unexpected response"));
}
