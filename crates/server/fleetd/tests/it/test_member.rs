//! A machine with certificates, and clients that connect to its port.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{
    JoinRequest, JoinResponse, Role, Token, TokenRequest, UserRequest, UserResponse,
};
use identity::{Authority, JoinToken, KeyPair, MEMBER_NAME, MachineIdentity, Subject, tls};
use members::{OpenError, StoreServices, ThisMember};
use serde::Serialize;
use serde::de::DeserializeOwned;
use store::Store;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::http::{self, Response};
use crate::test_cluster::{TestMachine, connect};

const PROBE: &str = "the text on the port of a new machine";

/// The first member of a cluster, whose store is in memory.
pub(crate) struct TestMember {
    pub(crate) machine: TestMachine,
    pub(crate) store: Store,
    pub(crate) ca: String,
    pub(crate) port: u16,
}

/// A certificate and its key.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl TestMember {
    /// Does what `fleetctl cluster init` does on the machine `m1`.
    pub(crate) async fn init() -> TestMember {
        let mut machine = TestMachine::new("m1", "boot");
        let authority = Authority::create().unwrap();
        let key_pair = KeyPair::generate().unwrap();
        let subject = Subject::Machine(machine.id.clone());
        let identity = MachineIdentity {
            ca: authority.certificate().to_owned(),
            certificate: authority
                .sign(&key_pair.certificate_request, &subject)
                .unwrap(),
            key: key_pair.key,
            members: Vec::new(),
            new_authority_key: Some(authority.key().to_owned()),
            is_new_member: false,
        };
        let directory = machine.identity_directory();
        identity.save(&directory).unwrap();
        let member = ThisMember::open(&directory, &machine.id, None, 0)
            .unwrap()
            .unwrap();
        let store = Store::in_memory().await.unwrap();
        member.port.serve_store(StoreServices {
            etcd: store.public_service(),
            all_keys: store.service(),
            peers: store.peer_service(),
        });
        let port = member.port.number();
        machine.member = Some(member);
        machine.start(&store).await;
        machine.daemon.as_ref().unwrap().joined().await;
        let member = TestMember {
            machine,
            store,
            ca: identity.ca,
            port,
        };
        member.wait_until_listed().await;
        member
    }

    /// Waits until the access list has this machine.
    async fn wait_until_listed(&self) {
        let member = self.machine.member.as_ref().unwrap();
        let mut list = member.access_list.subscribe();
        let is_listed = |list: &records::AccessList| list.members.contains_key(&self.machine.id);
        list.wait_for(is_listed).await.unwrap();
    }

    /// The records of members, users and tokens.
    pub(crate) async fn records(&self) -> records::IdentityRecords {
        connect(&self.store).await.hidden_identity_records()
    }

    /// Sends a request to the unix socket.
    pub(crate) async fn local(&self, line: &str, body: &impl Serialize) -> Response {
        let body = serde_json::to_vec(body).unwrap();
        http::send(&self.machine.socket(), line, &[], &body).await
    }

    /// Makes a join token.
    pub(crate) async fn token(&self) -> JoinToken {
        let request = TokenRequest {
            valid_seconds: 60,
            token: None,
        };
        let response = self.local("POST /fleet/v2/cluster/tokens", &request).await;
        decode::<Token>(&response).token.parse().unwrap()
    }

    /// Adds a user.
    pub(crate) async fn add_user(&self, name: &str, role: Role) -> Credentials {
        self.add_limited_user(name, role, &[]).await
    }

    /// Adds a user who is limited to namespaces.
    pub(crate) async fn add_limited_user(
        &self,
        name: &str,
        role: Role,
        namespaces: &[&str],
    ) -> Credentials {
        let key_pair = KeyPair::generate().unwrap();
        let request = UserRequest {
            role,
            certificate_request: key_pair.certificate_request,
            valid_seconds: None,
            namespaces: namespaces.iter().map(|it| it.parse().unwrap()).collect(),
        };
        let line = format!("PUT /fleet/v2/cluster/users/{name}");
        let response: UserResponse = decode(&self.local(&line, &request).await);
        self.wait_for_access(|list| list.users.contains_key(name))
            .await;
        Credentials {
            certificate: response.certificate,
            key: key_pair.key,
        }
    }

    /// Adds the machine `id`.
    pub(crate) async fn add_machine(&self, id: &str) -> Credentials {
        let (key_pair, token) = (KeyPair::generate().unwrap(), self.token().await);
        let (_, request) = join_request(id, &token, &key_pair).await;
        let response: JoinResponse = decode(&self.join(&token, &request).await);
        self.wait_for_access(|list| list.members.contains_key(id))
            .await;
        Credentials {
            certificate: response.certificate,
            key: key_pair.key,
        }
    }

    /// Starts fleetd on a new machine that has joined.
    pub(crate) async fn add_daemon(&self, id: &str) -> TestMachine {
        let Credentials { certificate, key } = self.add_machine(id).await;
        let identity = MachineIdentity {
            ca: self.ca.clone(),
            certificate,
            key,
            members: vec![format!("127.0.0.1:{}", self.port)],
            new_authority_key: None,
            is_new_member: false,
        };
        let mut machine = TestMachine::new(id, "boot");
        identity.save(&machine.identity_directory()).unwrap();
        self.restart_member(&mut machine).await;
        machine
    }

    /// Opens the port of a machine whose fleetd was stopped, and starts fleetd.
    pub(crate) async fn restart_member(&self, machine: &mut TestMachine) {
        let port = match machine.member.take() {
            Some(member) => {
                member.port.stop().await;
                member.port.number()
            }
            None => 0,
        };
        let directory = machine.identity_directory();
        let member = loop {
            match ThisMember::open(&directory, &machine.id, None, port) {
                // a connection of another process uses the port at the moment
                Err(OpenError::Listen { .. }) => sleep(Duration::from_millis(50)).await,
                opened => break opened.unwrap().unwrap(),
            }
        };
        let port = member.port.number();
        machine.member = Some(member);
        machine.start(&self.store).await;
        machine.daemon.as_ref().unwrap().joined().await;
        let id = machine.id.clone();
        let is_published = |list: &records::AccessList| {
            let member = list.members.get(&id);
            member.is_some_and(|member| member.port == port)
        };
        self.wait_for_access(is_published).await;
    }

    /// Waits until the machine's access list meets a condition.
    pub(crate) async fn wait_for_access(&self, condition: impl Fn(&records::AccessList) -> bool) {
        let member = self.machine.member.as_ref().unwrap();
        let mut list = member.access_list.subscribe();
        list.wait_for(condition).await.unwrap();
    }

    /// Waits until the access list on the disk has a machine. Returns the file.
    pub(crate) async fn saved_access_list(&self, id: &str) -> PathBuf {
        let file = self.machine.dir.path().join("identity/access-list.json");
        let id = format!("\"{id}\"");
        let saved = async {
            while !std::fs::read_to_string(&file).is_ok_and(|text| text.contains(&id)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(120), saved).await.unwrap();
        file
    }

    /// Sends a request to join.
    pub(crate) async fn join(&self, token: &JoinToken, request: &JoinRequest) -> Response {
        let config = tls::join_config(token).unwrap();
        let stream = self.connect(config).await.unwrap();
        let body = serde_json::to_vec(request).unwrap();
        http::send_on(stream, "POST /fleet/v2/cluster/join", &[], &body).await
    }

    /// Opens a connection to the cluster's port.
    pub(crate) async fn connect(&self, config: ClientConfig) -> io::Result<TlsStream<TcpStream>> {
        connect_to(self.port, config).await
    }

    /// Sends a request to the cluster's port, on a new connection.
    pub(crate) async fn send(&self, credentials: Option<&Credentials>, line: &str) -> Response {
        let stream = self.connect(self.config(credentials, &[])).await.unwrap();
        http::send_on(stream, line, &[], b"{}").await
    }

    /// The TLS configuration of a client.
    pub(crate) fn config(&self, credentials: Option<&Credentials>, alpn: &[&[u8]]) -> ClientConfig {
        let credentials = credentials.map(|it| (it.certificate.as_str(), it.key.as_str()));
        tls::client_config(&self.ca, credentials, alpn).unwrap()
    }
}

/// Opens a TLS connection to a port of this machine.
pub(crate) async fn connect_to(
    port: u16,
    config: ClientConfig,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let name = ServerName::try_from(MEMBER_NAME).unwrap();
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
}

/// Creates a request to join. The port that it names answers until the returned task is aborted.
pub(crate) async fn join_request(
    id: &str,
    token: &JoinToken,
    key_pair: &KeyPair,
) -> (tokio::task::JoinHandle<()>, JoinRequest) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let answer = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.write_all(PROBE.as_bytes()).await.unwrap();
        }
    });
    let request = JoinRequest {
        network_key: String::new(),
        own_addresses: Vec::new(),
        secret: token.secret.clone(),
        machine_id: id.to_owned(),
        certificate_request: key_pair.certificate_request.clone(),
        port,
        probe: PROBE.to_owned(),
    };
    (answer, request)
}

/// Decodes a successful response.
pub(crate) fn decode<T: DeserializeOwned>(response: &Response) -> T {
    assert_eq!(response.status, 200, "{response:?}");
    serde_json::from_str(&response.body).unwrap()
}
