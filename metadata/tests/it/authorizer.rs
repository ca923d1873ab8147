//! Authorization by ACLs.

use alluvium_metadata::Operation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use alluvium_metadata::ResourceType::{Group, Topic};
use alluvium_metadata::{
    Acl, Authorizer, ImageBuilder, Message, MetadataImage, Operation, Requester, Uuid, schemas,
};

/// Builds a topic ACL. A pattern that ends in `~` is a prefix, and `+` or `-` is the permission.
fn acl(permission: char, user: &str, operation: i8, pattern: &str) -> Message {
    Message::new(&schemas::ACCESS_CONTROL_ENTRY_RECORD)
        .with("ResourceType", Topic.code())
        .with("ResourceName", pattern.trim_end_matches('~'))
        .with("PatternType", if pattern.ends_with('~') { Acl::PREFIXED } else { Acl::LITERAL })
        .with("Principal", format!("User:{user}"))
        .with("Host", "*")
        .with("Operation", operation)
        .with("PermissionType", if permission == '+' { Acl::ALLOW } else { Acl::DENY })
}

fn image(acls: impl IntoIterator<Item = Message>) -> MetadataImage {
    let mut builder = ImageBuilder::new();
    for (id, acl) in (1_u128..).zip(acls) {
        builder
            .apply(&acl.with("Id", Uuid::from_bytes(id.to_be_bytes())).encode().unwrap())
            .unwrap();
    }
    builder.image().clone()
}

fn user(name: &str) -> Requester {
    Requester::user(name, [10, 1, 2, 3].into())
}

fn allows(image: &MetadataImage, name: &str, operation: Operation, topic: &str) -> bool {
    Authorizer::new(["User:admin"]).allows(image.acls(), &user(name), operation, Topic, topic)
}

#[test]
fn a_denial_overrides_allowances_except_for_super_users() {
    let image = image([acl('+', "*", Acl::ALL, "*"), acl('-', "*", Read.code(), "pay~")]);
    assert!(allows(&image, "app", Read, "pa") && allows(&image, "app", Write, "payments"));
    assert!(!allows(&image, "app", Read, "pay") && !allows(&image, "app", Read, "payments"));
    assert!(allows(&image, "admin", Read, "payments"));
    assert!(!Authorizer::default().allows(image.acls(), &user("app"), Read, Group, "g"));
}

#[test]
fn only_an_allowance_implies_other_operations() {
    for (granted, implied) in [
        (Read, Some(Describe)),
        (Write, Some(Describe)),
        (Delete, Some(Describe)),
        (Alter, Some(Describe)),
        (AlterConfigs, Some(DescribeConfigs)),
        (Create, None),
    ] {
        let allowing = image([acl('+', "app", granted.code(), "t")]);
        let denying = image([acl('+', "app", Acl::ALL, "t"), acl('-', "app", granted.code(), "t")]);
        for operation in [Describe, DescribeConfigs] {
            assert_eq!(allows(&allowing, "app", operation, "t"), implied == Some(operation));
            assert!(allows(&denying, "app", operation, "t"));
        }
    }
}

#[test]
fn the_default_applies_only_to_resources_that_no_acl_covers() {
    let image = image([acl('-', "other", Write.code(), "a~")]);
    let open = Authorizer::default().allow_without_acls(true);
    let found = ["b", "ab"].map(|it| open.allows(image.acls(), &user("app"), Read, Topic, it));
    assert_eq!(found, [true, false]);
}

#[test]
fn the_index_finds_exactly_the_patterns_that_cover_a_name() {
    let letters = ["", "a", "b", "é", "è"];
    let pairs = letters.iter().flat_map(|a| letters.map(|b| format!("{a}{b}")));
    let names: Vec<_> = pairs.flat_map(|ab| letters.map(|c| format!("{ab}{c}"))).collect();
    for step in [2, 3, 7, 11] {
        let patterns = names.iter().skip(1).step_by(step).enumerate();
        let image = image(patterns.map(|(number, name)| {
            let suffix = if number % 4 == 0 { "" } else { "~" };
            acl('+', &number.to_string(), Read.code(), &format!("{name}{suffix}"))
        }));
        for (acl, name) in image.acls().iter().flat_map(|acl| names.iter().map(move |it| (acl, it)))
        {
            assert_eq!(
                allows(&image, &acl.principal[5..], Read, name),
                acl.covers(name),
                "{acl:?} {name}"
            );
        }
    }
}

#[test]
fn hosts_match_by_javas_text_or_by_range() {
    for (host, address, expected) in [
        ("10.1.2.3", "10.1.2.3", true),
        ("10.1.2.3", "::ffff:10.1.2.3", true),
        ("10.1.2.3", "10.1.2.30", false),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("::1", "::1", false),
        ("010.1.2.0/31", "10.1.2.1", true),
        ("10.1.2.0/31", "10.1.2.2", false),
        ("0.0.0.0/0", "10.1.2.3", true),
        ("0.0.0.0/0", "::1", false),
        ("::/0", "10.1.2.3", false),
        ("2001:db8::/32", "2001:db8:1::9", true),
        ("2001:db8::/33", "2001:db8:8000::9", false),
    ] {
        let image = image([acl('+', "app", Read.code(), "t").with("Host", host)]);
        let requester = Requester::user("app", address.parse().unwrap());
        let found = Authorizer::default().allows(image.acls(), &requester, Read, Topic, "t");
        assert_eq!(found, expected, "{host} {address}");
    }
}

#[test]
fn some_topic_is_writable_unless_a_denial_covers_every_allowance() {
    for (allowed, denied, expected) in [
        ("ab", "b", true),
        ("ab", "ab", false),
        ("ab", "a~", false),
        ("ab~", "ab", true),
        ("ab~", "abc~", true),
        ("ab~", "*", false),
        ("*", "hard~", true),
    ] {
        let image =
            image([acl('+', "app", Write.code(), allowed), acl('-', "*", Acl::ALL, denied)]);
        let any = |name| Authorizer::default().allows_any(image.acls(), &user(name), Write, Topic);
        assert_eq!([any("app"), any("other")], [expected, false], "{allowed} {denied}");
    }
}

#[test]
fn debug_output_has_no_scram_key() {
    let record = Message::new(&schemas::USER_SCRAM_CREDENTIAL_RECORD).with("Name", "app");
    let mut builder = ImageBuilder::new();
    builder.apply(&record.with("StoredKey", &[211_u8][..]).encode().unwrap()).unwrap();
    assert_eq!(builder.image().scram_credential("app", 0).unwrap().stored_key, [211]);
    assert!(!format!("{:?}", builder.image()).contains("211"));
}
