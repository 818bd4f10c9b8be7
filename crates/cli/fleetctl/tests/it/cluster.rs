//! `fleetctl cluster join` and user files, with members that require certificates.

use std::convert::Infallible;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use api_types::v2::{JoinRequest, JoinResponse};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use identity::{
    Authority, CertificateOwner, JoinToken, KeyPair, MachineIdentity, Subject, UserFile, tls,
};
use model::MachineId;
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use crate::support::isolated_command;

const MACHINE: &str = "aaaaaaaa00001111";
const JOINING: &str = "bbbbbbbb00001111";

#[test]
fn a_user_file_reaches_any_member() {
    let member = Member::start();
    // One member does not answer, the next one is down. The last is replaced by one at another address.
    let first = member
        .runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let first_address = first.local_addr().unwrap().to_string();
    let first = member.runtime.spawn(member.serve(first));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_address = silent.local_addr().unwrap().to_string();
    let user = member.user_file(&[&silent_address, "127.0.0.1:1", &first_address]);
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join(".config/fleetctl");
    std::fs::create_dir_all(&directory).unwrap();
    user.save(&directory.join("production.json"), false)
        .unwrap();
    let run = |arguments: &[&str]| {
        fleetctl(arguments)
            .env("HOME", home.path())
            .env("FLEETCTL_TEST_SOCKET", home.path().join("missing.sock"))
            .output()
            .unwrap()
    };

    // the only user file
    let output = run(&["list-machines", "--no-legend"]);
    assert_eq!(text(&output.stdout), "alice...\t-\t-\n", "{output:?}");
    // fleetctl gives up on the list of members after a second, and asks again with the next command
    let known_members = home.path().join(".local/state/fleetctl/members");
    let is_known = (0..20).any(|_| {
        assert!(run(&["list-machines"]).status.success());
        known_members.exists()
    });
    assert!(is_known, "fleetctl has not kept the members");
    // the file is not changed, but fleetctl knows the present members
    let path = directory.join("production.json");
    assert_eq!(UserFile::load(&path).unwrap(), user);
    first.abort();
    member.runtime.block_on(first).unwrap_err();
    assert!(run(&["list-machines"]).status.success());

    // a cluster that was restored from a backup of the first has the same CA
    let other = member.user_file(&["127.0.0.1:1"]);
    other.save(&directory.join("staging.json"), false).unwrap();
    let ambiguous = run(&["list-machines"]);
    assert!(
        text(&ambiguous.stderr).contains("select one with --cluster production|staging"),
        "{ambiguous:?}"
    );
    assert!(
        run(&["--cluster", "production", "list-machines"])
            .status
            .success()
    );
    assert!(
        run(&["--cluster", path.to_str().unwrap(), "list-machines"])
            .status
            .success()
    );
    let unreachable = run(&["--cluster", "staging", "list-machines"]);
    assert!(
        text(&unreachable.stderr).starts_with("cannot reach fleetd at https://127.0.0.1:1: "),
        "{unreachable:?}"
    );
}

#[test]
fn a_machine_joins_once() {
    let member = Member::start();
    let machine = JoiningMachine::new(&member.runtime);
    let token = JoinToken::new(member.authority.fingerprint()).unwrap();

    // the answer is lost, and the request is repeated
    *member.drop_answer.lock().unwrap() = true;
    let interrupted = machine.join(&member.address, &token);
    assert!(!interrupted.status.success(), "{interrupted:?}");
    assert_eq!(machine.identity(), None);
    let joined = machine.join(&member.address, &token);
    assert!(
        text(&joined.stdout).ends_with("Machine bbbbbbbb... joined the cluster\n"),
        "{joined:?}"
    );
    let requests = member.join_requests.lock().unwrap().clone();
    assert_eq!(requests.len(), 2);
    assert_eq!(requests[0], requests[1]);
    let identity = machine.identity().unwrap();
    assert_eq!(identity.members, [member.address.as_str()]);

    // a repeated command changes nothing
    let repeated = machine.join(&member.address, &token);
    assert!(repeated.status.success(), "{repeated:?}");
    assert_eq!(machine.identity().as_ref(), Some(&identity));
    assert_eq!(member.join_requests.lock().unwrap().len(), 2);

    // a member needs no token to find the others again
    let reconnected = machine.run(&["cluster", "join", &member.address]);
    assert!(reconnected.status.success(), "{reconnected:?}");
    assert_eq!(machine.identity().as_ref(), Some(&identity));
    let list = machine
        .directory
        .path()
        .join("state/identity/access-list.json");
    assert!(std::fs::read_to_string(list).unwrap().contains("7"));
    let unreachable = machine.run(&["cluster", "join", "127.0.0.1:1"]);
    assert!(
        text(&unreachable.stderr).starts_with("cannot reach https://127.0.0.1:1: "),
        "{unreachable:?}"
    );
    *member.has_removed_machine.lock().unwrap() = true;
    let removed = machine.run(&["cluster", "join", &member.address]);
    assert!(
        text(&removed.stderr).contains("refuses this machine's certificate"),
        "{removed:?}"
    );

    // after its removal, the machine joins with another key
    *member.has_removed_machine.lock().unwrap() = true;
    let rejoined = machine.join(&member.address, &token);
    assert!(rejoined.status.success(), "{rejoined:?}");
    assert_ne!(machine.identity().unwrap().key, identity.key);

    let other = Member::start();
    let token = JoinToken::new(other.authority.fingerprint()).unwrap();
    let refused = machine.join(&other.address, &token);
    let message = text(&refused.stderr);
    assert!(
        message.starts_with("this machine is a member of another cluster"),
        "{message}"
    );
}

#[test]
fn a_login_may_name_the_cluster_that_the_machine_joins() {
    let member = Member::start();
    let machine = JoiningMachine::new(&member.runtime);
    let token = JoinToken::new(member.authority.fingerprint())
        .unwrap()
        .to_string();
    let file = machine.directory.path().join("login.json");
    member
        .user_file(&[&member.address])
        .save(&file, false)
        .unwrap();
    let join = [
        "--cluster",
        "login.json",
        "cluster",
        "join",
        &member.address,
        &token,
    ];
    // with the token, and then as a member without one
    for arguments in [&join, &join[..5]] {
        let joined = machine.run(arguments);
        assert!(joined.status.success(), "{joined:?}");
    }
}

#[test]
fn a_login_may_name_the_cluster_that_is_recovered() {
    const DOWN: &str = "127.0.0.1:1";
    let (member, stranger) = (Member::start(), Member::start());
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("fleet.sock");
    let status = serde_json::json!({"machineID": MACHINE, "writable": true, "members": [
        {"machineID": MACHINE, "address": member.address},
        {"machineID": JOINING, "address": DOWN, "hostname": "n2"},
    ]});
    serve_socket(&member.runtime, &socket, status.to_string());
    let recovers = |option: &str, value: &str| {
        let output = fleetctl(&["cluster", "recover", "--yes"])
            .env(option, value)
            .env("FLEETCTL_TEST_SOCKET", &socket)
            .env("HOME", directory.path())
            .output()
            .unwrap();
        let is_refused = text(&output.stderr).contains("nothing was changed");
        assert_ne!(output.status.success(), is_refused, "{output:?}");
        !is_refused
    };
    for (case, login, is_own) in [
        ("this machine", member.user_file(&[&member.address]), true),
        ("a member that is down", member.user_file(&[DOWN]), true),
        (
            "a copy with the same CA",
            member.user_file(&["127.0.0.1:2"]),
            false,
        ),
        (
            "the same address in another network",
            stranger.user_file(&[DOWN]),
            false,
        ),
        (
            "the same machine ID",
            stranger.user_file(&[&stranger.address]),
            false,
        ),
    ] {
        let file = directory.path().join("login.json");
        login.save(&file, true).unwrap();
        assert_eq!(
            recovers("FLEETCTL_CLUSTER", file.to_str().unwrap()),
            is_own,
            "{case}"
        );
    }
    assert!(recovers("FLEETCTL_TUNNEL", "root@n2"));
}

#[test]
fn a_machine_waits_for_the_first_member_to_start() {
    let member = Member::start();
    let machine = JoiningMachine::new(&member.runtime);
    let token = JoinToken::new(member.authority.fingerprint()).unwrap();
    // refuses connections until it listens
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let mut joining = machine
        .command(&["cluster", "join", "--wait", "10min"])
        .args([address.to_string(), token.to_string()])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut messages = BufReader::new(joining.stderr.take().unwrap());
    let mut message = String::new();
    messages.read_line(&mut message).unwrap();
    assert!(
        message.starts_with(&format!("Waiting for https://{address}: ")),
        "{message}"
    );
    let listener = member.runtime.block_on(async { socket.listen(16) });
    member.runtime.spawn(member.serve(listener.unwrap()));
    assert!(joining.wait().unwrap().success());
    assert!(machine.identity().is_some());
}

#[test]
fn a_join_that_cannot_succeed() {
    let member = Member::start();
    let machine = JoiningMachine::new(&member.runtime);
    let error = |address: &str, token: &JoinToken| {
        let output = machine.join(address, token);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(machine.identity(), None);
        text(&output.stderr).to_owned()
    };
    let token = JoinToken::new(member.authority.fingerprint()).unwrap();

    let of_other_cluster = JoinToken::new(Authority::create().unwrap().fingerprint()).unwrap();
    let message = error(&member.address, &of_other_cluster);
    assert!(
        message.starts_with("the token is for another cluster"),
        "{message}"
    );

    let message = error("127.0.0.1:1", &token);
    assert!(
        message.starts_with("cannot reach https://127.0.0.1:1: "),
        "{message}"
    );

    *member.refusal.lock().unwrap() = Some("the join token has expired");
    let message = error(&member.address, &token);
    assert_eq!(message, "Unable to join: the join token has expired\n");

    let port = machine.port;
    let blocked = member.runtime.block_on(TcpListener::bind(("::", port)));
    let message = error(&member.address, &token);
    assert!(
        message.starts_with(&format!("port {port} is in use")),
        "{message}"
    );
    drop(blocked);
}

/// A member of a cluster. It answers requests for machines with the name of the client.
struct Member {
    authority: Arc<Authority>,
    address: String,
    runtime: Runtime,
    join_requests: Arc<Mutex<Vec<JoinRequest>>>,
    /// Whether to close the connection instead of answering the next request to join.
    drop_answer: Arc<Mutex<bool>>,
    /// The error for all requests to join.
    refusal: Arc<Mutex<Option<&'static str>>>,
    /// Whether the certificate of the joining machine is revoked.
    has_removed_machine: Arc<Mutex<bool>>,
}

impl Member {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let authority = Arc::new(Authority::create().unwrap());
        let member = Member {
            address: listener.local_addr().unwrap().to_string(),
            authority,
            runtime,
            join_requests: Arc::default(),
            drop_answer: Arc::default(),
            refusal: Arc::default(),
            has_removed_machine: Arc::default(),
        };
        member.runtime.spawn(member.serve(listener));
        member
    }

    /// Serves all connections.
    fn serve(&self, listener: TcpListener) -> impl Future<Output = ()> + 'static {
        let (certificate, key) = self.certificate(&machine_subject(MACHINE));
        let identity = MachineIdentity {
            ca: self.authority.certificate().to_owned(),
            certificate,
            key,
            members: Vec::new(),
            new_authority_key: None,
            is_new_member: false,
        };
        let acceptor = TlsAcceptor::from(Arc::new(tls::server_config(&identity, &[]).unwrap()));
        let state = Arc::new(MemberState {
            authority: Arc::clone(&self.authority),
            address: self.address.clone(),
            join_requests: Arc::clone(&self.join_requests),
            drop_answer: Arc::clone(&self.drop_answer),
            refusal: Arc::clone(&self.refusal),
            has_removed_machine: Arc::clone(&self.has_removed_machine),
        });
        async move {
            while let Ok((stream, _)) = listener.accept().await {
                // fails if the client rejects the certificate
                let Ok(stream) = acceptor.accept(stream).await else {
                    continue;
                };
                let certificate = stream
                    .get_ref()
                    .1
                    .peer_certificates()
                    .and_then(<[_]>::first);
                let client = certificate.map(|der| CertificateOwner::from_der(der).unwrap());
                let client = client.map(|owner| owner.subject);
                let state = Arc::clone(&state);
                let service = service_fn(move |request| {
                    let (state, client) = (Arc::clone(&state), client.clone());
                    async move { state.respond(request, client).await }
                });
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        }
    }

    fn certificate(&self, subject: &Subject) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let certificate = self.authority.sign(&key.certificate_request, subject);
        (certificate.unwrap(), key.key)
    }

    fn user_file(&self, members: &[&str]) -> UserFile {
        let (certificate, key) = self.certificate(&Subject::User("alice".to_owned()));
        UserFile {
            user: "alice".to_owned(),
            members: members.iter().map(ToString::to_string).collect(),
            ca: self.authority.certificate().to_owned(),
            certificate,
            key,
        }
    }
}

struct MemberState {
    authority: Arc<Authority>,
    address: String,
    join_requests: Arc<Mutex<Vec<JoinRequest>>>,
    drop_answer: Arc<Mutex<bool>>,
    refusal: Arc<Mutex<Option<&'static str>>>,
    has_removed_machine: Arc<Mutex<bool>>,
}

impl MemberState {
    /// Fails to close the connection.
    async fn respond(
        &self,
        request: Request<Incoming>,
        client: Option<Subject>,
    ) -> Result<Response<Full<Bytes>>, &'static str> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let response = match (path.as_str(), client) {
            // fleetctl asks for the server's release
            ("/fleet/v2/cluster/join", None) if body.is_empty() => {
                return Ok(error(400, "the request has no body"));
            }
            ("/fleet/v2/cluster/join", None) => {
                let refusal = *self.refusal.lock().unwrap();
                if let Some(message) = refusal {
                    return Ok(error(403, message));
                }
                let answer = self.join(&serde_json::from_slice(&body).unwrap()).await;
                if std::mem::take(&mut *self.drop_answer.lock().unwrap()) {
                    return Err("the answer is lost");
                }
                serde_json::to_string(&answer).unwrap()
            }
            ("/fleet/v2/cluster", Some(_)) if *self.has_removed_machine.lock().unwrap() => {
                return Ok(error(401, "no valid certificate"));
            }
            ("/fleet/v2/cluster", Some(Subject::Machine(_))) => "{}".to_owned(),
            ("/fleet/v2/cluster", Some(Subject::User(_))) => {
                let address = &self.address;
                format!(
                    r#"{{"machineID":"{MACHINE}","members":[{{"machineID":"{MACHINE}","address":"{address}"}}]}}"#
                )
            }
            ("/fleet/v2/cluster/access-list", Some(Subject::Machine(_))) => {
                r#"{"revision":7,"members":{},"users":{}}"#.to_owned()
            }
            ("/fleet/v1/machines", Some(Subject::User(name))) => machines(&name),
            ("/fleet/v2/machines" | "/fleet/v2/lost-machines" | "/fleet/v2/duplicates", _) => {
                return Ok(error(404, ""));
            }
            (path, client) => panic!("unexpected request of {client:?} for {path}"),
        };
        Ok(self::response(200, response))
    }

    async fn join(&self, request: &JoinRequest) -> JoinResponse {
        let mut probe = String::new();
        let mut stream = TcpStream::connect(("127.0.0.1", request.port))
            .await
            .unwrap();
        stream.read_to_string(&mut probe).await.unwrap();
        assert_eq!(probe, request.probe);
        self.join_requests.lock().unwrap().push(request.clone());
        let subject = machine_subject(&request.machine_id);
        let certificate = self.authority.sign(&request.certificate_request, &subject);
        JoinResponse {
            access_list: None,
            behind_nat: false,
            ca: self.authority.certificate().to_owned(),
            certificate: certificate.unwrap(),
            address: "127.0.0.1".to_owned(),
            members: vec![self.address.clone()],
        }
    }
}

/// A machine whose systemctl does nothing and whose fleetd has registered it.
struct JoiningMachine {
    directory: TempDir,
    port: u16,
    /// Keeps the kernel from giving the port to another test. fleetctl can still listen on it.
    _reservation: TcpSocket,
}

impl JoiningMachine {
    fn new(runtime: &Runtime) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (reservation, any_port) = match TcpSocket::new_v6() {
            Ok(socket) => (socket, "[::]:0"),
            Err(_) => (TcpSocket::new_v4().unwrap(), "0.0.0.0:0"),
        };
        reservation.set_reuseaddr(true).unwrap();
        reservation.bind(any_port.parse().unwrap()).unwrap();
        let port = reservation.local_addr().unwrap().port();
        let write = |name, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        write("machine-id", JOINING);
        write("fleet.conf", &format!("cluster_port={port}\n"));
        let socket = directory.path().join("fleet.sock");
        std::os::unix::fs::symlink("/bin/true", directory.path().join("systemctl")).unwrap();
        let status = format!(r#"{{"members":[{{"machineID":"{JOINING}"}}]}}"#);
        serve_socket(runtime, &socket, status);
        JoiningMachine {
            directory,
            port,
            _reservation: reservation,
        }
    }

    fn join(&self, address: &str, token: &JoinToken) -> Output {
        self.run(&["cluster", "join", address, &token.to_string()])
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// Prepares fleetctl with the files of this machine.
    fn command(&self, arguments: &[&str]) -> Command {
        let directory = self.directory.path();
        let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap());
        let mut command = fleetctl(arguments);
        command
            .args(["--state-directory", "state", "--machine-id", "machine-id"])
            .args(["--config", "fleet.conf"])
            .env("FLEETCTL_TEST_SOCKET", directory.join("fleet.sock"))
            .current_dir(directory)
            .env("PATH", path);
        command
    }

    fn identity(&self) -> Option<MachineIdentity> {
        MachineIdentity::load(&self.directory.path().join("state/identity")).unwrap()
    }
}

/// Plays the fleetd of this machine, which answers with `status` for its cluster.
fn serve_socket(runtime: &Runtime, path: &Path, status: String) {
    let listener = runtime.block_on(async { UnixListener::bind(path).unwrap() });
    let service = service_fn(move |request: Request<Incoming>| {
        let body = match request.uri().path() {
            "/fleet/v2/cluster" => status.clone(),
            _ => machines(JOINING),
        };
        async { Ok::<_, Infallible>(response(200, body)) }
    });
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = TokioIo::new(stream);
            tokio::spawn(http1::Builder::new().serve_connection(stream, service.clone()));
        }
    });
}

fn fleetctl(arguments: &[&str]) -> Command {
    let mut command = isolated_command(env!("CARGO_BIN_EXE_fleetctl"));
    command.args(arguments);
    command
}

fn machine_subject(id: &str) -> Subject {
    Subject::Machine(MachineId::parse(id).unwrap())
}

/// The list of one machine, as API v1 returns it.
fn machines(id: &str) -> String {
    format!(r#"{{"machines":[{{"id":"{id}"}}]}}"#)
}

fn error(code: u16, message: &str) -> Response<Full<Bytes>> {
    let body = format!(r#"{{"error":{{"code":{code},"message":"{message}"}}}}"#);
    response(code, body)
}

fn response(code: u16, body: String) -> Response<Full<Bytes>> {
    let response = Response::builder().status(code);
    response.body(Full::from(body)).unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}
