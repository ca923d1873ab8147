//! SASL exchanges.

use std::sync::Arc;

use alluvium_auth::jaas::parse_module;
use alluvium_auth::sasl::{ClientExchange, Login, Mechanism, Progress, ServerExchange, Users};

fn server(mechanism: Mechanism) -> ServerExchange {
    let module = parse_module(r#"a.Module required user_app="pässword" "user_a,b=c"=other;"#);
    let users = Users::new(mechanism, &[module.unwrap()]).unwrap();
    ServerExchange::start(mechanism, Arc::new(users), None)
}

fn client(mechanism: Mechanism, user: &str, password: &str) -> (ClientExchange, Vec<u8>) {
    let module =
        parse_module(&format!("a.Module required username='{user}' password='{password}';"));
    ClientExchange::start(&Login::new(mechanism, &[module.unwrap()]).unwrap()).unwrap()
}

fn authenticate(mechanism: Mechanism, user: &str, password: &str) -> Option<String> {
    let (mut server, (mut client, mut message)) =
        (server(mechanism), client(mechanism, user, password));
    loop {
        match server.step(&message).ok()? {
            (response, Progress::Running(next)) => {
                (server, (client, message)) = (*next, client.step(&response).unwrap().unwrap());
            }
            (response, Progress::Authenticated(name)) => {
                assert!(client.step(&response).unwrap().is_none());
                return Some(name);
            }
        }
    }
}

#[test]
fn only_the_users_own_password_authenticates() {
    for mechanism in Mechanism::ALL {
        assert_eq!(authenticate(mechanism, "app", "pässword").as_deref(), Some("app"));
        assert_eq!(authenticate(mechanism, "a,b=c", "other").as_deref(), Some("a,b=c"));
        for (user, password) in [("app", "other"), ("app", "päss"), ("App", "pässword")] {
            assert_eq!(authenticate(mechanism, user, password), None, "{mechanism:?}");
        }
    }
}

#[test]
fn a_user_cannot_act_for_another() {
    let step = |message: &str| server(Mechanism::Plain).step(message.as_bytes()).is_ok();
    assert!(step("app\0app\0pässword") && !step("admin\0app\0pässword"));
}

#[test]
fn short_fields_fail_without_a_panic() {
    let mechanism = Mechanism::ScramSha256;
    let first = client(mechanism, "app", "x").1;
    for message in [
        "",
        "n",
        "n,,",
        "n,a,n=app,r=x",
        "n,,n",
        "n,,n=app,",
        "n,,n=app,r",
        "p=x,,n=app,r=x",
        "c=biws,r,p",
        "n,,c=biws,r=x,p=x",
        "y,c=biws,r=x,p=x",
    ] {
        assert!(server(mechanism).step(message.as_bytes()).is_err(), "{message}");
        assert!(client(mechanism, "app", "x").0.step(message.as_bytes()).is_err(), "{message}");
        let (_, Progress::Running(second)) = server(mechanism).step(&first).unwrap() else {
            panic!()
        };
        assert!(second.step(message.as_bytes()).is_err(), "{message}");
    }
}

#[test]
fn a_client_limits_the_iterations_and_verifies_the_server() {
    for (iterations, is_accepted) in [(4096, true), (u32::MAX, false)] {
        let (client, first) = client(Mechanism::ScramSha256, "app", "x");
        let nonce = String::from_utf8(first).unwrap().split_once(",r=").unwrap().1.to_owned();
        let next = client.step(format!("r={nonce}x,s=c2FsdA==,i={iterations}").as_bytes());
        assert_eq!(next.is_ok(), is_accepted);
        assert!(next.and_then(|it| it.unwrap().0.step(b"v=c2FsdA==")).is_err());
    }
}

/// Sends `sent` after the nonce, but signs `signed`. `edit` changes the last message before
/// signing.
fn accepts(sent: &str, signed: &str, edit: fn(String) -> String) -> bool {
    accepts_with_header("n,,", sent, signed, edit)
}

fn accepts_with_header(header: &str, sent: &str, signed: &str, edit: fn(String) -> String) -> bool {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use hmac::{Hmac, Mac};
    use rsasl::mechanisms::scram::tools::{derive_keys, hash_password};
    use sha2::{Digest, Sha256};

    let first = server(Mechanism::ScramSha256).step(format!("{header}n=app,r=x{sent}").as_bytes());
    let Ok((challenge, Progress::Running(server))) = first else { return false };
    let challenge = String::from_utf8(challenge).unwrap();
    let fields: Vec<_> = challenge.split(',').collect();
    let (salt, mut salted) = (BASE64_STANDARD.decode(&fields[1][2..]).unwrap(), [0; 32].into());
    hash_password::<Sha256>("pässword".as_bytes(), 4096, &salt, &mut salted);
    let (key, last) = (derive_keys::<Sha256>(&salted).0, edit(format!("c=biws,{}", fields[0])));
    let mask = Hmac::<Sha256>::new_from_slice(&Sha256::digest(key)).unwrap();
    let mask = mask.chain_update(format!("n=app,r=x{signed},{challenge},{last}")).finalize();
    let proof: Vec<_> = key.iter().zip(mask.into_bytes()).map(|(a, b)| a ^ b).collect();
    server.step(format!("{last},p={}", BASE64_STANDARD.encode(proof)).as_bytes()).is_ok()
}

#[test]
fn scram_signs_its_extensions_and_checks_the_nonce_and_the_binding() {
    for extensions in ["", ",tokenauth=false", ",a=b,trace=1"] {
        assert!(accepts(extensions, extensions, |it| it), "{extensions}");
    }
    assert!(!accepts(",tokenauth=false", "", |it| it));
    assert!(!accepts(",tokenauth=true", ",tokenauth=true", |it| it));
    assert!(!accepts("", "", |it| it + "x") && !accepts("", "", |it| it.replace("biws", "eSws")));
    assert!(server(Mechanism::ScramSha256).step(b"n,a=admin,n=app,r=x").is_err());
}

/// franz-go sends the binding of `n,,` even after a header with an authorization ID.
#[test]
fn a_scram_binding_may_omit_the_authorization_id_but_not_change_it() {
    const APP: &str = "bixhPWFwcCw=";
    const ADMIN: &str = "bixhPWFkbWluLA==";
    assert!(accepts_with_header("n,a=app,", "", "", |it| it));
    assert!(accepts_with_header("n,a=app,", "", "", |it| it.replacen("biws", APP, 1)));
    assert!(!accepts_with_header("n,a=app,", "", "", |it| it.replacen("biws", ADMIN, 1)));
}
