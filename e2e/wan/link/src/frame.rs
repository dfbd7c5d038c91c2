//! A frame of a TUN device: a virtio-net header and an IP packet.
//!
//! With TCP segmentation offload (TSO), one frame stands for many packets on the wire. Passing it on whole saves most
//! of the CPU time, so it is split only where necessary.
use std::ops::Range;

/// The offset of the IP header, which is the size of `struct virtio_net_hdr`.
const IP: usize = 10;
pub const BYTES_MAX: usize = IP + (64 << 10);
const CHECKSUM_OFFLOADED: u8 = 1;
const PROTOCOL_TCP: u8 = 6;
const TCP_ACK: u8 = 0x10;
const TCP_PSH: u8 = 0x08;
const GSO_NONE: u8 = 0;
const GSO_TCPV4: u8 = 1;
const TCP_FIN_AND_PSH: u8 = 0x09;

pub struct Frame<'a> {
    headers: &'a [u8],
    payload: &'a [u8],
    segment_bytes: usize,
}

impl<'a> Frame<'a> {
    /// Parses a frame from the kernel, which is trusted to be well-formed.
    pub fn new(bytes: &'a [u8]) -> Self {
        if bytes[1] != GSO_TCPV4 {
            return Self { headers: &bytes[..IP], payload: &bytes[IP..], segment_bytes: BYTES_MAX };
        }
        let (headers, payload) = bytes.split_at(payload_offset(bytes));
        Self { headers, payload, segment_bytes: u16::from_ne_bytes([bytes[4], bytes[5]]).into() }
    }

    pub fn packets(&self) -> usize {
        self.payload.len().div_ceil(self.segment_bytes)
    }

    /// Returns the size of some packets on the wire, where each has its own IP and TCP headers.
    pub fn wire_bytes(&self, packets: Range<usize>) -> usize {
        packets.len() * (self.headers.len() - IP) + self.payload_of(packets).len()
    }

    fn payload_of(&self, packets: Range<usize>) -> &[u8] {
        &self.payload[packets.start * self.segment_bytes..self.payload.len().min(packets.end * self.segment_bytes)]
    }

    /// Builds a frame of some packets. Its TCP checksum stays marked as offloaded, so the receiver does not check it.
    pub fn slice(&self, packets: Range<usize>) -> Vec<u8> {
        let mut bytes = [self.headers, self.payload_of(packets.clone())].concat();
        if packets.len() == self.packets() {
            return bytes;
        }
        if packets.len() == 1 {
            bytes[1] = GSO_NONE;
        }
        update_lengths(&mut bytes);
        let sequence = sequence(&bytes).wrapping_add((packets.start * self.segment_bytes) as u32);
        let tcp = &mut bytes[tcp_offset(self.headers)..];
        tcp[4..8].copy_from_slice(&sequence.to_be_bytes());
        if packets.end < self.packets() {
            tcp[13] &= !TCP_FIN_AND_PSH;
        }
        bytes
    }
}

/// Appends `next` if it continues the TCP data of `frame`, as generic receive offload (GRO) does.
pub fn merge(frame: &mut Vec<u8>, next: &[u8]) -> bool {
    if !is_established_tcp(frame) || !is_established_tcp(next) {
        return false;
    }
    let tcp = tcp_offset(frame);
    let payload = payload_offset(frame);
    let held = frame.len() - payload;
    let segment_bytes = Frame::new(frame).segment_bytes.min(held);
    // The addresses, ports, acknowledgement, window and options must be equal.
    let shared = [IP + 12..tcp + 4, tcp + 8..tcp + 13, tcp + 14..tcp + 16, tcp + 20..payload];
    let continues = shared.into_iter().all(|field| frame.get(field.clone()) == next.get(field))
        && sequence(frame).wrapping_add(held as u32) == sequence(next)
        && (1..=segment_bytes).contains(&Frame::new(next).segment_bytes.min(next.len() - payload))
        && held.is_multiple_of(segment_bytes)
        && held + next.len() < BYTES_MAX;
    if continues {
        frame.extend_from_slice(&next[payload..]);
        frame[1] = GSO_TCPV4;
        frame[4..6].copy_from_slice(&(segment_bytes as u16).to_ne_bytes());
        frame[tcp + 13] |= next[tcp + 13];
        update_lengths(frame);
    }
    continues
}

/// Lowers the advertised window to between 1 and 8 KiB, at the usual window scales.
pub fn shrink_window(frame: &mut [u8]) {
    if is_established_tcp(frame) {
        let at = tcp_offset(frame) + 14;
        let window = u16::from_be_bytes([frame[at], frame[at + 1]]).min(8);
        frame[at..at + 2].copy_from_slice(&window.to_be_bytes());
    }
}

/// Whether the frame is plain TCP data or an acknowledgement, and can be changed without a new TCP checksum.
fn is_established_tcp(frame: &[u8]) -> bool {
    frame[0] == CHECKSUM_OFFLOADED
        && frame[IP] >> 4 == 4
        && frame[IP + 9] == PROTOCOL_TCP
        && frame[tcp_offset(frame) + 13] & !TCP_PSH == TCP_ACK
}

fn update_lengths(frame: &mut [u8]) {
    let header_bytes = (payload_offset(frame) - IP) as u16;
    frame[2..4].copy_from_slice(&header_bytes.to_ne_bytes());
    let ip_bytes = (frame.len() - IP) as u16;
    let tcp = tcp_offset(frame);
    let ip = &mut frame[IP..tcp];
    ip[2..4].copy_from_slice(&ip_bytes.to_be_bytes());
    ip[10..12].fill(0);
    let checksum = checksum(ip);
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
}

fn sequence(frame: &[u8]) -> u32 {
    let tcp = &frame[tcp_offset(frame)..];
    u32::from_be_bytes([tcp[4], tcp[5], tcp[6], tcp[7]])
}

fn payload_offset(frame: &[u8]) -> usize {
    let tcp = tcp_offset(frame);
    tcp + usize::from(frame[tcp + 12] >> 4) * 4
}

fn tcp_offset(frame: &[u8]) -> usize {
    IP + usize::from(frame[IP] & 0xf) * 4
}

/// Computes the Internet checksum of RFC 1071.
fn checksum(header: &[u8]) -> u16 {
    !header.chunks(2).fold(0u16, |sum, pair| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([pair[0], pair[1]]));
        sum + u16::from(carry)
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Returns a frame of 1,500-byte packets, each filled with its number.
    pub fn offloaded(packets: u8) -> Vec<u8> {
        let mut bytes = vec![0; IP + 40];
        bytes[1] = GSO_TCPV4;
        bytes[4..6].copy_from_slice(&1460u16.to_ne_bytes());
        bytes[0] = CHECKSUM_OFFLOADED;
        bytes[IP] = 0x45;
        bytes[IP + 9] = PROTOCOL_TCP;
        bytes[IP + 12..IP + 28].fill(0xff);
        bytes[IP + 32] = 0x50;
        bytes[IP + 33] = TCP_ACK | TCP_FIN_AND_PSH;
        bytes.extend((0..packets).flat_map(|number| [number; 1460]));
        bytes
    }

    #[test]
    fn only_consecutive_packets_of_one_connection_are_merged() {
        let bytes = offloaded(5);
        let frame = Frame::new(&bytes);
        let mut merged = frame.slice(0..1);
        let mut other_port = frame.slice(1..3);
        other_port[IP + 20] = 0;
        assert!(!merge(&mut merged, &other_port));
        assert!(!merge(&mut merged, &frame.slice(2..3)));
        assert!(merge(&mut merged, &frame.slice(1..3)));
        assert_eq!(merged, frame.slice(0..3));
    }

    #[test]
    fn a_slice_has_its_own_length_checksum_sequence_number_and_flags() {
        let bytes = offloaded(3);
        let frame = Frame::new(&bytes);
        let middle = &frame.slice(1..2)[IP..];
        assert_eq!(middle[2..4], 1500u16.to_be_bytes());
        assert_eq!(middle[10..12], (!(0x4500u16 + 1500 + 6)).to_be_bytes());
        assert_eq!(middle[24..28], 1459u32.to_be_bytes());
        assert_eq!(middle[33], TCP_ACK);
        assert_eq!(middle[40..], [1; 1460]);
        assert_eq!(frame.slice(1..3)[IP + 33], TCP_ACK | TCP_FIN_AND_PSH);
    }
}
