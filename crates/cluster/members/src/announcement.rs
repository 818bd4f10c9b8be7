//! The packet with which a member announces its address on the local network.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `flotilla` |
//! | 1 | version: 1 |
//! | 1 | 1 if the sender is looking for other members, otherwise 0 |
//! | 32 | the fingerprint of the sender's certificate |
//! | 16 | its address; IPv4 as a part of IPv6 |
//! | 2 | its port |
//! | 64 | a signature with the key of the certificate |
//!
//! The receiver uses only what is signed. A stranger can repeat an earlier packet, which tells an
//! address that the sender has had.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use identity::{Fingerprint, SIGNATURE_LENGTH, Signer, is_signed_by};
use model::MachineId;
use records::AccessList;

/// How a packet begins: a name and the version.
const BEGINNING: &[u8; 9] = b"flotilla\x01";

/// The length of the signed part.
const SIGNED_LENGTH: usize = BEGINNING.len() + 1 + 32 + 16 + 2;

/// The length of a packet.
pub(super) const PACKET_LENGTH: usize = SIGNED_LENGTH + SIGNATURE_LENGTH;

/// Where a member accepts connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Announcement {
    /// The address and the port.
    pub(super) address: SocketAddr,
    /// Whether the member is looking for others: they announce themselves, too.
    pub(super) is_searching: bool,
}

impl Announcement {
    /// Encodes and signs the packet.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub(super) fn encode(
        &self,
        sender: Fingerprint,
        signer: &Signer,
    ) -> Result<Vec<u8>, identity::Error> {
        let address = match self.address.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let mut packet = BEGINNING.to_vec();
        packet.push(u8::from(self.is_searching));
        packet.extend_from_slice(sender.as_bytes());
        packet.extend_from_slice(&address.octets());
        packet.extend_from_slice(&self.address.port().to_be_bytes());
        let signature = signer.sign(&packet)?;
        packet.extend_from_slice(&signature);
        Ok(packet)
    }

    /// Decodes a packet that a member has signed.
    pub(super) fn decode(packet: &[u8], list: &AccessList) -> Option<(MachineId, Self)> {
        let (signed, signature) = packet.split_at_checked(SIGNED_LENGTH)?;
        let rest = signed.strip_prefix(BEGINNING)?;
        let (flag, rest) = rest.split_first()?;
        let (fingerprint, rest) = rest.split_first_chunk::<32>()?;
        let (address, port) = rest.split_first_chunk::<16>()?;
        let fingerprint = Fingerprint::from(*fingerprint).to_string();
        let mut members = list.members.iter();
        let (id, certificate) =
            members.find_map(|(id, member)| Some((id, member.certificate_with(&fingerprint)?)))?;
        is_signed_by(certificate, signed, signature).then(|| {
            let address = IpAddr::V6(Ipv6Addr::from(*address)).to_canonical();
            let port = u16::from_be_bytes(port.try_into().unwrap_or_default());
            let announcement = Announcement {
                address: (address, port).into(),
                is_searching: *flag == 1,
            };
            (id.clone(), announcement)
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use identity::{Authority, KeyPair, Subject};
    use records::MemberRecord;

    use super::*;

    #[test]
    fn only_packets_of_members_are_decoded() {
        let authority = Authority::create().unwrap();
        let key_pair = KeyPair::generate().unwrap();
        let id = MachineId::parse("m1").unwrap();
        let subject = Subject::Machine(id.clone());
        let certificate = authority.sign(&key_pair.certificate_request, &subject);
        let certificate = certificate.unwrap();
        let fingerprint = Fingerprint::of_pem(&certificate).unwrap();
        let signer = Signer::new(&key_pair.key).unwrap();
        let record = MemberRecord {
            fingerprint: fingerprint.to_string(),
            address: "10.0.0.1".to_owned(),
            port: 7443,
            hostname: String::new(),
            certificate,
            certificate_request: String::new(),
            renewal: None,
            peer: None,
            preferred_network: None,
            unknown_fields: model::UnknownFields::default(),
        };
        let mut list = AccessList::default();
        list.members.insert(id.clone(), record);

        for (address, is_searching) in [("10.1.0.1:7443", true), ("[fd00::1]:80", false)] {
            let announcement = Announcement {
                address: address.parse().unwrap(),
                is_searching,
            };
            let packet = announcement.encode(fingerprint, &signer).unwrap();
            assert_eq!(packet.len(), PACKET_LENGTH);
            let decoded = Announcement::decode(&packet, &list);
            assert_eq!(decoded, Some((id.clone(), announcement)));
            for index in 0..packet.len() {
                let mut changed = packet.clone();
                changed[index] ^= 1;
                assert_eq!(Announcement::decode(&changed, &list), None, "byte {index}");
                assert_eq!(Announcement::decode(&packet[..index], &list), None);
            }
            assert_eq!(Announcement::decode(&packet, &AccessList::default()), None);
        }
    }
}
