//! Subjects and mapping rules. The expected values come from Java 17 and Kafka 4.4.

use alluvium_auth::principal::{Mapper, subject};
use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

#[test]
fn a_subject_is_printed_like_an_x500_principal() {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let email = DnType::from_oid(&[1, 2, 840, 113_549, 1, 9, 1]);
    params.distinguished_name.push(email, DnValue::Ia5String("a@b".try_into().unwrap()));
    params.distinguished_name.push(DnType::OrganizationName, "Ré, Inc. #1=x");
    params.distinguished_name.push(DnType::CommonName, "  a b ");
    let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    assert_eq!(
        subject(certificate.der()).unwrap(),
        r"CN=\ \ a b\ ,O=Ré\, Inc. \#1\=x,1.2.840.113549.1.9.1=#1603614062"
    );
}

#[test]
fn the_first_matching_rule_names_the_principal() {
    for (rules, expected) in [
        ("DEFAULT", Some("CN=App/1,OU=Ops")),
        ("RULE:^CN=(.*?),OU=(.*)$/$1@$2/L", Some("app/1@ops")),
        ("RULE:CN=x/a/, RULE:.*OU=(?<unit>\\w+)/${unit}/U ,DEFAULT", Some("OPS")),
        ("RULE:CN=App\\/(\\d),.*/\\$$10$2/", Some("$10$2")),
        ("RULE:(.*)/$1!/", Some("CN=App/1,OU=Ops!!")),
        ("RULE:CN=App/$0/", None),
        (r"RULE:CN=([\w-.]+)\d-?.*/a/,RULE:CN=([\w-.]+).*/$1/", Some("App")),
        ("", None),
    ] {
        let name = Mapper::parse(rules).unwrap().name("CN=App/1,OU=Ops");
        assert_eq!(name.as_deref(), expected, "{rules}");
    }
}

#[test]
fn a_rule_that_cannot_be_applied_is_an_error() {
    for rules in
        ["default", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "RULE:(?=a).*/b/", "DEFAULT DEFAULT"]
    {
        assert_eq!(Mapper::parse(rules).unwrap_err().key, Mapper::KEY, "{rules}");
    }
}
