//! Sends requests over plain connections, to disconnect early or to read a response that precedes the end of the body.
use hyper::Request;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn connect(request: Request<String>) -> (TcpStream, String) {
    let (head, body) = request.into_parts();
    let host = head.uri.authority().unwrap().as_str();
    let mut text = format!("{} {} HTTP/1.1\r\nhost: {host}\r\n", head.method, head.uri.path_and_query().unwrap());
    for (name, value) in &head.headers {
        text += &format!("{name}: {}\r\n", value.to_str().unwrap());
    }
    (TcpStream::connect(host).await.unwrap(), format!("{text}content-length: {}\r\n\r\n{body}", body.len()))
}

/// Returns the status and the whole response, with its head.
pub async fn exchange(mut request: Request<String>) -> (u16, String) {
    request.headers_mut().insert("connection", "close".parse().unwrap());
    let (mut stream, text) = connect(request).await;
    let (mut reading, mut writing) = stream.split();
    let mut response = Vec::new();
    // The server may reset the connection after it has refused a request.
    _ = tokio::join!(writing.write_all(text.as_bytes()), reading.read_to_end(&mut response));
    let response = String::from_utf8(response).unwrap();
    (response.split(' ').nth(1).expect("a response").parse().unwrap(), response)
}

/// Sends a request without its last `missing` bytes, and disconnects after `millis`. Returns whether it was answered by then.
pub async fn abandon(request: Request<String>, missing: usize, millis: u64) -> bool {
    let (mut stream, text) = connect(request).await;
    stream.write_all(&text.as_bytes()[..text.len() - missing]).await.unwrap();
    tokio::time::timeout(Duration::from_millis(millis), stream.read_u8()).await.is_ok()
}
