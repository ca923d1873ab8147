//! The broker's security configs and SASL messages.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, LazyLock};

use alluvium_auth::jaas;
use alluvium_auth::principal::{self, Mapper};
use alluvium_auth::sasl::{ClientExchange, Login, Mechanism, Progress, ServerExchange, Users};
use alluvium_auth::stores::{Passwords, Store};
use alluvium_log_manager::node::ServerProperties;
use alluvium_metadata::{
    Acl, Authorizer, ImageBuilder, Message, Operation, Requester, ResourceType, schemas,
};

/// The server compares only digests of the password, so the fuzzer cannot learn it.
const MODULE: &str = "a.Module required username=app password=x user_app=a-long-password-4096;";

/// Gives the input to every parser of configs. For rules, the second line is the subject.
pub fn config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    drop((jaas::parse_file(&text), jaas::parse_module(&text), principal::subject(data)));
    let (rules, subject) = text.split_once('\n').unwrap_or((&text, "CN=app,OU=é"));
    // Longer patterns only measure the regular expression engine.
    if text.len() < 200
        && let Ok(mapper) = Mapper::parse(rules)
    {
        drop(mapper.name(subject));
    }
    // A library parses PKCS12, and spends its time on key derivation.
    if data.first() != Some(&0x30) {
        drop(Store::parse(data, Passwords { store: None, key: Some("key-pass") }, true));
    }
    host(rules);
    references(&text);
}

/// Checks that the scan for `${...}` references loses no text.
fn references(text: &str) {
    assert_eq!(ServerProperties::substitute(text, |_, _| None), text);
    let rewrite = |provider: &str, rest: &str| Some(format!("${{{provider}:{rest}}}"));
    assert_eq!(ServerProperties::substitute(text, rewrite), text);
}

fn host(host: &str) {
    let (kind, operation) = (ResourceType::Topic, Operation::Read);
    let acl = Message::new(&schemas::ACCESS_CONTROL_ENTRY_RECORD)
        .with("ResourceType", kind.code())
        .with("Principal", "User:*")
        .with("Host", host)
        .with("Operation", operation.code())
        .with("PermissionType", Acl::ALLOW);
    let mut builder = ImageBuilder::new();
    let Ok(record) = acl.encode() else { return };
    builder.apply(&record).expect("a valid record");
    for address in [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()] {
        let user = Requester::user("app", address);
        let is_allowed =
            Authorizer::default().allows(builder.image().acls(), &user, operation, kind, "t");
        assert!(!is_allowed || host.contains(['*', '/', '1']));
    }
}

/// Sends the input's lines to a server and to a client of each mechanism. None may authenticate.
pub fn sasl(data: &[u8]) {
    static SIDES: LazyLock<[(Arc<Users>, Login); 3]> = LazyLock::new(|| {
        let modules = [jaas::parse_module(MODULE).expect("a valid module")];
        let side =
            |it| Some((Arc::new(Users::new(it, &modules).ok()?), Login::new(it, &modules).ok()?));
        Mechanism::ALL.map(|it| side(it).expect("valid users"))
    });
    for (users, login) in &*SIDES {
        let mut server = Some(ServerExchange::start(login.mechanism(), Arc::clone(users), None));
        let mut client = ClientExchange::start(login).ok();
        for message in data.split(|byte| *byte == b'\n') {
            server = server.and_then(|it| match it.step(message).ok()?.1 {
                Progress::Running(next) => Some(*next),
                Progress::Authenticated(user) => panic!("{user} authenticated without a password"),
            });
            client = client.and_then(|(it, _)| it.step(message).ok()?);
        }
    }
}
