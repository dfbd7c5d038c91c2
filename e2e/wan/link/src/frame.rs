//! A frame of a TUN device: a virtio-net header and an IP packet.
//!
//! With TCP segmentation offload (TSO), one frame stands for many packets on the wire. Passing it on whole saves most
//! of the CPU time, so it is split only where necessary.
use std::ops::Range;

/// The offset of the IP header, which is the size of `struct virtio_net_hdr`.
const IP: usize = 10;
pub const BYTES_MAX: usize = IP + (64 << 10);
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
        let tcp = tcp_offset(bytes);
        let (headers, payload) = bytes.split_at(tcp + usize::from(bytes[tcp + 12] >> 4) * 4);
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
        bytes[2..4].copy_from_slice(&((self.headers.len() - IP) as u16).to_ne_bytes());
        let ip_bytes = (bytes.len() - IP) as u16;
        let (ip, tcp) = bytes[IP..].split_at_mut(tcp_offset(self.headers) - IP);
        ip[2..4].copy_from_slice(&ip_bytes.to_be_bytes());
        ip[10..12].fill(0);
        let checksum = checksum(ip);
        ip[10..12].copy_from_slice(&checksum.to_be_bytes());
        let skipped = (packets.start * self.segment_bytes) as u32;
        let sequence = u32::from_be_bytes([tcp[4], tcp[5], tcp[6], tcp[7]]).wrapping_add(skipped);
        tcp[4..8].copy_from_slice(&sequence.to_be_bytes());
        if packets.end < self.packets() {
            tcp[13] &= !TCP_FIN_AND_PSH;
        }
        bytes
    }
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
        bytes[IP] = 0x45;
        bytes[IP + 12..IP + 28].fill(0xff);
        bytes[IP + 32] = 0x50;
        bytes[IP + 33] = TCP_FIN_AND_PSH;
        bytes.extend((0..packets).flat_map(|number| [number; 1460]));
        bytes
    }

    #[test]
    fn a_slice_has_its_own_length_checksum_sequence_number_and_flags() {
        let bytes = offloaded(3);
        let frame = Frame::new(&bytes);
        let middle = &frame.slice(1..2)[IP..];
        assert_eq!(middle[2..4], 1500u16.to_be_bytes());
        assert_eq!(middle[10..12], (!(0x4500u16 + 1500)).to_be_bytes());
        assert_eq!(middle[24..28], 1459u32.to_be_bytes());
        assert_eq!(middle[33], 0);
        assert_eq!(middle[40..], [1; 1460]);
        assert_eq!(frame.slice(1..3)[IP + 33], TCP_FIN_AND_PSH);
    }
}
