//! Broker registrations in the metadata image.

use std::collections::BTreeSet;

use alluvium_record_format::Uuid;

use crate::{Message, MetadataError, Struct};

/// A broker's registration with the controller.
#[doc(alias = "BrokerRegistration")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerImage {
    /// The node id.
    pub id: i32,
    /// The broker epoch that the controller assigned.
    pub epoch: i64,
    /// Identifies one run of the broker process.
    pub incarnation_id: Uuid,
    /// The advertised listeners.
    pub endpoints: Vec<BrokerEndpoint>,
    /// The value of `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker is fenced.
    pub fenced: bool,
    /// Whether the broker has begun a controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// The `directory.id` of each online log directory.
    pub log_dirs: Vec<Uuid>,
    /// The names of the features that the broker supports.
    pub features: BTreeSet<String>,
}

/// An advertised listener.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerEndpoint {
    /// The listener name.
    pub name: String,
    /// The host name or address.
    pub host: String,
    /// The port.
    pub port: u16,
    /// 0 for `PLAINTEXT`, 1 for `SSL`, 2 for `SASL_PLAINTEXT`, 3 for `SASL_SSL`.
    pub security_protocol: i16,
}

impl BrokerImage {
    /// The feature that an Alluvium broker declares when it registers. It is never enabled.
    pub const ALLUVIUM_FEATURE: &'static str = "alluvium.broker";

    /// Returns whether an Alluvium broker made this registration.
    #[must_use]
    pub fn is_alluvium(&self) -> bool {
        self.features.contains(Self::ALLUVIUM_FEATURE)
    }

    /// Converts a `RegisterBrokerRecord`.
    pub(super) fn new(record: &Message) -> Result<Self, MetadataError> {
        let endpoints: Vec<&Struct> = record.get("EndPoints")?;
        let features: Vec<&Struct> = record.get("Features")?;
        Ok(Self {
            id: record.get("BrokerId")?,
            epoch: record.get("BrokerEpoch")?,
            incarnation_id: record.get("IncarnationId")?,
            endpoints: endpoints.into_iter().map(BrokerEndpoint::new).collect::<Result<_, _>>()?,
            rack: record.get("Rack")?,
            fenced: record.get("Fenced")?,
            in_controlled_shutdown: record.get("InControlledShutdown")?,
            log_dirs: record.get("LogDirs")?,
            features: features.into_iter().map(|it| it.get("Name")).collect::<Result<_, _>>()?,
        })
    }

    /// Applies a `BrokerRegistrationChangeRecord`, in which 0 or an empty list means unchanged.
    pub(super) fn merge(&mut self, record: &Message) -> Result<(), MetadataError> {
        let fenced: i8 = record.get("Fenced")?;
        if fenced != 0 {
            self.fenced = fenced > 0;
        }
        self.in_controlled_shutdown |= record.get::<i8>("InControlledShutdown")? == 1;
        let log_dirs: Vec<Uuid> = record.get("LogDirs")?;
        if !log_dirs.is_empty() {
            self.log_dirs = log_dirs;
        }
        Ok(())
    }
}

impl BrokerEndpoint {
    fn new(fields: &Struct) -> Result<Self, MetadataError> {
        Ok(Self {
            name: fields.get("Name")?,
            host: fields.get("Host")?,
            port: fields.get("Port")?,
            security_protocol: fields.get("SecurityProtocol")?,
        })
    }
}
