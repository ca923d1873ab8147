//! A certificate authority for one test run.

use std::path::{Path, PathBuf};

use anyhow::Result;
use fs_err as fs;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};

/// Issues ECDSA P-256 certificates into its directory. All authorities have the same name.
#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
}

/// A certificate for the address 127.0.0.1, and for no host name.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The PEM file that holds the private key and the certificate.
    pub path: PathBuf,
    pub der: Vec<u8>,
}

impl Authority {
    /// Generates a key and a self-signed certificate.
    pub fn new(dir: &Path) -> Result<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name = subject("authority", "Authorities");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        let authority = Self { issuer, dir: dir.to_owned() };
        fs::create_dir_all(dir)?;
        fs::write(authority.path(), authority.issuer.pem())?;
        Ok(authority)
    }

    /// Returns the PEM file of the authority's certificate.
    pub fn path(&self) -> PathBuf {
        self.dir.join("authority.pem")
    }

    /// Issues a certificate for `CN=name,OU=unit,O=Test`.
    pub fn issue(&self, name: &str, unit: &str) -> Result<Certificate> {
        self.issue_until(name, unit, 2999)
    }

    /// Issues a certificate that expires at the start of `year`.
    pub fn issue_until(&self, name: &str, unit: &str, year: i32) -> Result<Certificate> {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        params.distinguished_name = subject(name, unit);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let der = certificate.der().to_vec();
        // The file count distinguishes certificates with the same name.
        let path = self.dir.join(format!("{name}-{}.pem", fs::read_dir(&self.dir)?.count()));
        fs::write(&path, key.serialize_pem() + &certificate.pem())?;
        Ok(Certificate { path, der })
    }
}

/// Returns the name in encoding order, which is the reverse of its text form.
fn subject(name: &str, unit: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, "Test");
    subject.push(DnType::OrganizationalUnitName, unit);
    subject.push(DnType::CommonName, name);
    subject
}
