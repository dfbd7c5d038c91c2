//! A minimal baseline server that does only the work any 4+4 store must do, to show the machine's upper limit.
//!
//! A PUT is received, hashed with MD5, written twice and synced. Large objects bypass the page cache, and small ones go
//! to `logs`. A GET is read and sent. There are no signatures, erasure coding, checksums or metadata.
mod logs;

use bytes::Bytes;
use logs::Logs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use storage_drive::disk::{DIRECT_BYTES, Directory, Disk};

/// Bytes that are received and written at a time.
const PUT_BYTES: usize = 1 << 20;
/// Bytes that are read and sent at a time: they stay in the processor's cache.
const GET_BYTES: usize = 256 << 10;

/// Serves from the working directory until the process is killed, with a thread for each connection.
pub fn serve(address: SocketAddr) -> io::Result<()> {
    let logs = Arc::new(Logs::start());
    for stream in TcpListener::bind(address)?.incoming() {
        let (stream, logs) = (stream?, logs.clone());
        stream.set_nodelay(true)?;
        // The client reports what goes wrong.
        std::thread::spawn(move || converse(&stream, &logs));
    }
    Ok(())
}

fn converse(mut stream: &TcpStream, logs: &Logs) -> io::Result<()> {
    let mut requests = BufReader::new(stream);
    loop {
        let lines = requests.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let head: Vec<String> = lines.collect::<io::Result<_>>()?;
        let Some((method, target)) = head.first().and_then(|line| line.split_once(' ')) else { return Ok(()) };
        let name: String = target.chars().filter(char::is_ascii_alphanumeric).collect();
        if method == "GET" {
            match logs.get(&name)? {
                Some(bytes) => stream.write_all(&[head_of(bytes.len() as u64).into_bytes(), bytes].concat())?,
                None => get(&name, stream)?,
            }
            continue;
        }
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let md5 = match length.unwrap_or(0) {
            length if length < PUT_BYTES => put_small(&name, length, &mut requests, logs)?,
            length => put(&name, length as u64, &mut requests)?,
        };
        stream.write_all(format!("HTTP/1.1 200 OK\r\netag: \"{md5:032x}\"\r\ncontent-length: 0\r\n\r\n").as_bytes())?;
    }
}

fn put_small(name: &str, length: usize, body: &mut impl Read, logs: &Logs) -> io::Result<u128> {
    let (mut bytes, mut md5) = (vec![0; length], fast_md5::Md5::new());
    body.read_exact(&mut bytes)?;
    md5.update(&bytes);
    logs.put(name, bytes.into())?;
    Ok(u128::from_be_bytes(md5.finalize()))
}

/// `length` is a multiple of [`PUT_BYTES`].
fn put(name: &str, length: u64, body: &mut impl Read) -> io::Result<u128> {
    let (disk, second, mut md5) = (Directory::new(Path::new(".")), format!("{name}.second"), fast_md5::Md5::new());
    let mut buffer = Bytes::from(vec![0; PUT_BYTES + DIRECT_BYTES]);
    let start = buffer.as_ptr().align_offset(DIRECT_BYTES);
    disk.expect(name, 0..length);
    disk.expect(&second, 0..length);
    for at in (0..length).step_by(PUT_BYTES) {
        let mut empty = buffer.try_into_mut().expect("the last write has ended");
        body.read_exact(&mut empty[start..start + PUT_BYTES])?;
        buffer = empty.freeze();
        let piece = buffer.slice(start..start + PUT_BYTES);
        md5.update(&piece);
        disk.write_direct(name, at, std::slice::from_ref(&piece))?;
        disk.write_direct(&second, at, &[piece])?;
    }
    disk.sync(name)?;
    disk.sync(&second)?;
    disk.sync_folder("")?;
    Ok(u128::from_be_bytes(md5.finalize()))
}

fn get(name: &str, mut stream: &TcpStream) -> io::Result<()> {
    let (file, mut buffer) = (std::fs::File::open(name)?, vec![0; GET_BYTES]);
    let length = file.metadata()?.len();
    stream.write_all(head_of(length).as_bytes())?;
    for at in (0..length).step_by(GET_BYTES) {
        file.read_exact_at(&mut buffer, at)?;
        stream.write_all(&buffer)?;
    }
    Ok(())
}

fn head_of(length: u64) -> String {
    format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n")
}
