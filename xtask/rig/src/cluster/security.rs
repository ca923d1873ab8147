//! Secures a cluster: `SASL_SSL` for clients, mutual TLS between nodes, and `StandardAuthorizer`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use fs_err as fs;
use serde::Serialize;
use serde_json::Value;

use super::authority::Authority;
use super::driver::Session;
use super::node::Kind;
use super::nodes::{CONTROLLER, Cluster};

pub const PLAIN: &str = "PLAIN";
pub const SCRAM_256: &str = "SCRAM-SHA-256";
pub const SCRAM_512: &str = "SCRAM-SHA-512";

/// The super user.
pub const ADMIN: &str = "admin";

/// The principal to which every node's certificate maps.
pub const NODE: &str = "node";

/// The users in the JAAS config of PLAIN.
pub const PLAIN_USERS: [&str; 4] = [ADMIN, "producer", "consumer", "application"];

/// The end of every password, by which a leak is found.
pub const SECRET: &str = "Qm7xw4Tz";

/// The JAAS entry of SCRAM, without options.
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A certificate in the unit `Clients` maps to its common name in lower case.
const PROPERTIES: &str = "
listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL
listener.name.internal.ssl.client.auth=required
listener.name.controller.ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^CN=node-[0-9]+,OU=Nodes,O=Test$/node/,\
RULE:^CN=(.*?),OU=Clients,.*$/$1/L,DEFAULT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:recovery;User:admin
";

/// Returns the password of a user or a store.
pub fn password(name: &str) -> String {
    format!("{name}-{SECRET}")
}

/// SASL credentials.
#[derive(Clone, Debug, Serialize)]
pub struct Login {
    pub mechanism: &'static str,
    pub user: String,
    pub password: String,
}

impl Login {
    /// Returns a user's valid credentials.
    pub fn new(mechanism: &'static str, user: &str) -> Self {
        Self { mechanism, user: user.to_owned(), password: password(user) }
    }
}

/// The way in which a client connects.
#[derive(Clone, Debug, Serialize)]
pub struct Identity {
    /// The PEM file of the trusted certificate.
    pub authority: PathBuf,
    /// The PEM file of the client's key and certificate.
    pub certificate: Option<PathBuf>,
    pub login: Option<Login>,
    /// The client's loopback address.
    pub source: &'static str,
}

/// The format of a key store or trust store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Pem,
    Pkcs12,
    Jks,
}

impl Format {
    /// Returns the format of a broker's client key store. Its other stores have the next format.
    pub const fn of(id: i32) -> Self {
        match id % 3 {
            1 => Self::Pem,
            2 => Self::Pkcs12,
            _ => Self::Jks,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Pem => "PEM",
            Self::Pkcs12 => "PKCS12",
            Self::Jks => "JKS",
        }
    }

    /// Returns the key's password. Only JKS supports one that differs from the store's.
    fn key_password(self) -> String {
        password(if self == Self::Jks { "key" } else { "store" })
    }

    /// Returns the properties of a store. `prefix` ends with `keystore` or `truststore`.
    fn properties(self, prefix: &str, path: &Path) -> Result<String> {
        let mut text = format!("{prefix}.type={}\n", self.name());
        writeln!(text, "{prefix}.location={}", path.display())?;
        if self != Self::Pem {
            writeln!(text, "{prefix}.password={}", password("store"))?;
        }
        if let (Self::Jks, Some(ssl)) = (self, prefix.strip_suffix("keystore")) {
            writeln!(text, "{ssl}key.password={}", self.key_password())?;
        }
        Ok(text)
    }
}

/// The state of a secured cluster.
#[derive(Debug)]
pub(super) struct Security {
    authority: Authority,
    admin_certificate: PathBuf,
    /// The super user's sessions by port.
    pub(super) sessions: BTreeMap<u16, Session>,
    /// The number of ACL sets so far, and the users in the latest one.
    pub(super) acl_sets: u32,
    pub(super) acl_users: BTreeSet<String>,
}

impl Cluster {
    /// Generates certificates, secures the nodes and the driver's clients, and starts the nodes.
    pub fn start_secured(&mut self) -> Result<()> {
        let authority = Authority::new(&self.dir.join("certificates"))?;
        self.driver.run_words(&[
            "secure",
            "security.protocol=SASL_SSL",
            "sasl.mechanism=PLAIN",
            &format!(
                r#"sasl.jaas.config={PLAIN_MODULE} username="{ADMIN}" password="{}";"#,
                password(ADMIN)
            ),
            "ssl.truststore.type=PEM",
            &format!("ssl.truststore.location={}", authority.path().display()),
        ])?;
        self.security = Some(Security {
            admin_certificate: authority.issue(ADMIN, "Clients")?.path,
            authority,
            sessions: BTreeMap::new(),
            acl_sets: 0,
            acl_users: BTreeSet::new(),
        });
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        ids.into_iter().try_for_each(|id| self.secure(id))?;
        self.start(&[CONTROLLER])?;
        self.authorize_nodes()?;
        self.start_all()
    }

    /// Issues a node's certificate, and appends the security settings to its properties.
    ///
    /// The unprefixed key store serves the controller links. A broker's listeners have their own.
    pub fn secure(&mut self, id: i32) -> Result<()> {
        let pem = self.authority()?.issue(&format!("node-{id}"), "Nodes")?.path;
        let (trusted, other) = (self.authority()?.path(), Format::of(id + 1));
        let mut text = PROPERTIES.to_owned() + &Format::Pem.properties("ssl.keystore", &pem)?;
        let mut stores = vec![("trust", "ssl.truststore", other, &trusted)];
        if self.node(id).kind == Kind::Alluvium {
            // The broker formats its own directories, but `ClusterAction` does not reveal the ID.
            writeln!(text, "cluster.id={}", self.driver.run("cluster-id")?)?;
        }
        let node = self.node(id);
        if node.kind != Kind::Controller {
            let listeners = format!("CLIENT://{},INTERNAL://{}", node.port, node.internal_port);
            let users = PLAIN_USERS.map(|it| format!(r#"user_{it}="{}""#, password(it))).join(" ");
            writeln!(
                text,
                "listeners={listeners}
advertised.listeners={listeners}
sasl.enabled.mechanisms={PLAIN},{SCRAM_256},{SCRAM_512}
listener.name.client.plain.sasl.jaas.config={PLAIN_MODULE} {users};
listener.name.client.scram-sha-256.sasl.jaas.config={SCRAM_MODULE};
listener.name.client.scram-sha-512.sasl.jaas.config={SCRAM_MODULE};"
            )?;
            stores.push(("client", "listener.name.client.ssl.keystore", Format::of(id), &pem));
            stores.push(("internal", "listener.name.internal.ssl.keystore", other, &pem));
        }
        for (name, prefix, format, pem) in stores {
            text += &format.properties(prefix, &self.write_store(id, name, format, pem)?)?;
        }
        self.node(id).properties += &text;
        Ok(())
    }

    /// Writes or overwrites a node's store from a PEM file, and returns its path.
    pub fn write_store(
        &mut self,
        id: i32,
        name: &str,
        format: Format,
        pem: &Path,
    ) -> Result<PathBuf> {
        let path = self.dir.join(format!("node-{id}-{name}.{}", format.name().to_lowercase()));
        if format == Format::Pem {
            fs::copy(pem, &path)?;
        } else {
            let (from, to) = (pem.to_string_lossy(), path.to_string_lossy());
            let (store, key) = (password("store"), format.key_password());
            self.driver.run_words(&["store", &from, format.name(), &to, &store, &key])?;
        }
        Ok(path)
    }

    /// Returns the authority that all nodes trust.
    pub fn authority(&self) -> Result<&Authority> {
        Ok(&self.security.as_ref().context("the cluster is not secured")?.authority)
    }

    /// Returns an identity without credentials.
    pub fn anonymous(&self) -> Result<Identity> {
        let authority = self.authority()?.path();
        Ok(Identity { authority, certificate: None, login: None, source: "127.0.0.1" })
    }

    /// Connects to a node. An identity with a certificate uses a broker's inter-broker listener.
    pub fn connect(&mut self, id: i32, identity: &Identity) -> Result<Session> {
        let node = &self.nodes[&id];
        let is_internal = identity.certificate.is_some() && node.kind != Kind::Controller;
        let port = if is_internal { &node.internal_port } else { &node.port };
        self.driver.open(port.number(), identity)
    }

    /// Connects to a broker's client listener and authenticates.
    pub fn log_in(&mut self, id: i32, login: &Login) -> Result<Session> {
        self.connect(id, &Identity { login: Some(login.clone()), ..self.anonymous()? })
    }

    /// Sends a request on the super user's session, which is reopened after a failure.
    pub(super) fn call_as_admin(
        &mut self,
        id: i32,
        api: &str,
        version: i16,
        body: &Value,
    ) -> Result<Value> {
        let port = self.nodes[&id].port.number();
        let security = self.security.as_mut().context("the cluster is not secured")?;
        let certificate = Some(security.admin_certificate.clone());
        let session = match security.sessions.remove(&port) {
            Some(session) => session,
            None if id < CONTROLLER => self.log_in(id, &Login::new(PLAIN, ADMIN))?,
            None => self.connect(id, &Identity { certificate, ..self.anonymous()? })?,
        };
        let response = self.driver.ask(session, api, version, body)?;
        if response.is_null() {
            bail!("node {id} closed the connection instead of answering {api}");
        }
        self.security.iter_mut().for_each(|it| it.sessions.extend([(port, session)]));
        Ok(response)
    }
}
