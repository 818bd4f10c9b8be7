//! Turns a query into its reply. This module does no I/O.

mod buffer;

use std::collections::BTreeSet;
use std::net::IpAddr;

use domain::base::iana::{Class, Opcode, OptRcode, Rcode, Rtype};
use domain::base::message_builder::{
    AdditionalBuilder, AnswerBuilder, PushError, RecordSectionBuilder,
};
use domain::base::{
    Message, MessageBuilder, Name, ParsedName, Question, Serial, StaticCompressor, ToName, Ttl,
};
use domain::dep::octseq::array::Array;
use domain::rdata::{A, Aaaa, Ns, Soa, Srv};
use model::Namespace;
use model::names::{DOMAIN, MEMBER, Records, TTL_SECONDS, Zone, cluster_name, name_in};

use buffer::Buffer;

/// The size of a reply over UDP to a client without EDNS.
const CLASSIC_SIZE: u16 = 512;
/// The largest datagram that no network fragments.
const NETWORK_SIZE: u16 = 1232;
/// The largest datagram for this machine.
const LOOPBACK_SIZE: u16 = 65_000;
/// The size of the record that announces EDNS.
const OPT_SIZE: usize = 11;

type Target = StaticCompressor<Buffer>;
type OwnedName = Name<Array<255>>;

/// How a query has arrived, which limits the size of its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// In a datagram from this address.
    Udp(IpAddr),
    /// Over a connection.
    Tcp,
}

/// What a server does with names outside the cluster's domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It refuses them.
    Authority,
    /// It forwards them to the machine's name servers.
    Resolver,
    /// It passes each to one name server, which the address of the query stands for.
    Relay,
}

/// A message that deserves a reply.
pub struct Query<'a> {
    message: Message<&'a [u8]>,
    transport: Transport,
    role: Role,
}

impl<'a> Query<'a> {
    /// Parses a query. Returns none if the header is incomplete, or if the message is a reply: two
    /// servers would otherwise answer each other forever.
    pub fn parse(bytes: &'a [u8], transport: Transport, role: Role) -> Option<Self> {
        let message = Message::from_octets(bytes).ok()?;
        (!message.header().qr()).then_some(Query {
            message,
            transport,
            role,
        })
    }

    /// Whether the machine's name servers must answer the query.
    pub fn must_be_forwarded(&self) -> bool {
        let question = self.message.sole_question();
        self.role != Role::Authority
            && question.is_ok_and(|question| relative_name(question.qname()).is_none())
    }

    /// The name that is asked for, as the zone has it.
    pub(crate) fn name(&self) -> Option<String> {
        relative_name(self.message.sole_question().ok()?.qname())
    }

    /// Returns the reply that the server cannot answer at present.
    pub fn failure(&self) -> Option<Vec<u8>> {
        self.error(OptRcode::SERVFAIL)
    }

    /// Returns the reply that the client may not ask this.
    pub fn refusal(&self) -> Option<Vec<u8>> {
        self.error(OptRcode::REFUSED)
    }

    /// Returns the reply from a zone, which is none if it is not known yet. The short names are those
    /// of `namespace`.
    ///
    /// Most clients use the first record. `rotation` says which one that is.
    pub fn reply(
        &self,
        zone: Option<&Zone>,
        namespace: Option<&Namespace>,
        rotation: usize,
    ) -> Option<Vec<u8>> {
        if self.message.header().opcode() != Opcode::QUERY {
            return self.error(OptRcode::NOTIMP);
        }
        let Ok(question) = self.message.sole_question() else {
            return self.error(OptRcode::FORMERR);
        };
        if self.message.opt().is_some_and(|opt| opt.version() > 0) {
            return self.error(OptRcode::BADVERS);
        }
        let is_served = question.qclass() == Class::IN && !self.message.is_xfr();
        match (relative_name(question.qname()).filter(|_| is_served), zone) {
            (None, _) => self.refusal(),
            (Some(_), None) => self.failure(),
            (Some(name), Some(zone)) => self.answer(&question, &name, zone, namespace, rotation),
        }
    }

    /// Builds the three sections of a reply: the matching records, the SOA record if there are
    /// none, and the addresses of SRV targets. An empty `name` is the cluster's domain itself.
    fn answer(
        &self,
        question: &Question<ParsedName<&[u8]>>,
        name: &str,
        zone: &Zone,
        namespace: Option<&Namespace>,
        rotation: usize,
    ) -> Option<Vec<u8>> {
        let (owner, kind) = (question.qname(), question.qtype());
        let found = zone.records(&cluster_name(namespace, name));
        let host_name = |host: &str| absolute_name(&name_in(namespace, host));
        let rcode = if found.is_some() {
            OptRcode::NOERROR
        } else {
            OptRcode::NXDOMAIN
        };
        let Records {
            mut addresses,
            mut targets,
        } = found.unwrap_or_default();
        addresses.retain(|ip| kind == Rtype::ANY || kind == address_type(*ip));
        targets.retain(|_| kind == Rtype::SRV);
        rotate(&mut addresses, rotation);
        rotate(&mut targets, rotation);

        let mut answer = self.start()?;
        answer.header_mut().set_aa(true);
        let mut pushed = addresses
            .iter()
            .try_for_each(|ip| push_address(&mut answer, owner, *ip));
        for target in &targets {
            let (priority, weight) = (0, 1);
            let record = Srv::new(priority, weight, target.port, host_name(&target.host)?);
            pushed = pushed.and_then(|()| answer.push((owner, TTL_SECONDS, record)));
        }
        if name.is_empty() && kind == Rtype::SOA {
            pushed = answer.push((owner, TTL_SECONDS, soa()?));
        } else if name.is_empty() && kind == Rtype::NS {
            pushed = answer.push((owner, TTL_SECONDS, Ns::new(absolute_name(MEMBER)?)));
        }
        // Mark an overfull reply as truncated. Keep the records that fit, for clients that do not
        // ask again over TCP.
        answer.header_mut().set_tc(pushed.is_err());

        let mut authority = answer.authority();
        if authority.counts().ancount() == 0 {
            // ignore a failure: without the SOA record, the empty answer is merely not cached
            let _ = authority.push((absolute_name("")?, TTL_SECONDS, soa()?));
        }
        let mut additional = authority.additional();
        let mut hosts = BTreeSet::new();
        for target in targets.iter().filter(|it| hosts.insert(&it.host)) {
            let (host, mut addresses) = (host_name(&target.host)?, zone.addresses(&target.host));
            // clients ask for the addresses that do not fit
            if addresses.any(|ip| push_address(&mut additional, &host, ip).is_err()) {
                break;
            }
        }
        self.finish(additional, rcode)
    }

    fn error(&self, rcode: OptRcode) -> Option<Vec<u8>> {
        self.finish(self.start()?.additional(), rcode)
    }

    fn start(&self) -> Option<AnswerBuilder<Target>> {
        let mut builder = MessageBuilder::from_target(Target::new(Buffer::default())).ok()?;
        let reserved = self.message.opt().map_or(0, |_| OPT_SIZE);
        builder.set_push_limit(usize::from(self.max_size()) - reserved);
        builder.header_mut().set_ra(self.role != Role::Authority);
        Some(builder.start_error(&self.message, Rcode::NOERROR))
    }

    fn finish(
        &self,
        mut additional: AdditionalBuilder<Target>,
        rcode: OptRcode,
    ) -> Option<Vec<u8>> {
        additional.header_mut().set_rcode(rcode.rcode());
        if self.message.opt().is_some() {
            additional.clear_push_limit();
            let pushed = additional.opt(|opt| {
                opt.set_udp_payload_size(NETWORK_SIZE);
                opt.set_rcode(rcode);
                Ok(())
            });
            pushed.ok()?;
        }
        Some(additional.finish().into_target().0)
    }

    fn max_size(&self) -> u16 {
        let limit = match self.transport {
            Transport::Tcp => return u16::MAX,
            Transport::Udp(client) if client.is_loopback() || self.role == Role::Relay => {
                LOOPBACK_SIZE
            }
            Transport::Udp(_) => NETWORK_SIZE,
        };
        let accepted = self.message.opt().map_or(0, |opt| opt.udp_payload_size());
        accepted.clamp(CLASSIC_SIZE, limit)
    }
}

/// Returns a name as the zone has it; none if it is outside the domain.
fn relative_name(name: &ParsedName<&[u8]>) -> Option<String> {
    // this escapes dots within a label
    let labels = name.iter().filter(|label| !label.is_root());
    let mut labels = Vec::from_iter(labels.map(|label| label.to_string().to_ascii_lowercase()));
    for expected in DOMAIN.rsplit('.') {
        labels.pop().filter(|label| label == expected)?;
    }
    Some(labels.join("."))
}

fn absolute_name(name: &str) -> Option<OwnedName> {
    let dot = (!name.is_empty()).then_some('.');
    Name::from_chars(name.chars().chain(dot).chain(DOMAIN.chars())).ok()
}

/// Returns the SOA record. Of its four times, only the last matters: how long clients cache an
/// empty answer. The others are for secondary servers, which the zone does not have.
fn soa() -> Option<Soa<OwnedName>> {
    let (server, contact) = (absolute_name(MEMBER)?, absolute_name("hostmaster")?);
    let (unused, ttl) = (Ttl::HOUR, Ttl::from_secs(TTL_SECONDS));
    Some(Soa::new(
        server,
        contact,
        Serial(1),
        unused,
        unused,
        unused,
        ttl,
    ))
}

fn address_type(ip: IpAddr) -> Rtype {
    match ip {
        IpAddr::V4(_) => Rtype::A,
        IpAddr::V6(_) => Rtype::AAAA,
    }
}

fn push_address(
    section: &mut impl RecordSectionBuilder<Target>,
    owner: impl ToName,
    ip: IpAddr,
) -> Result<(), PushError> {
    match ip {
        IpAddr::V4(ip) => section.push((owner, TTL_SECONDS, A::new(ip))),
        IpAddr::V6(ip) => section.push((owner, TTL_SECONDS, Aaaa::new(ip))),
    }
}

fn rotate<T>(items: &mut [T], steps: usize) {
    items.rotate_left(steps.checked_rem(items.len()).unwrap_or(0));
}
