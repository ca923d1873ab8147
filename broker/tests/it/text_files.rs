//! The encodings of the config, JAAS, PEM and secret files.

use std::fs;

use alluvium_auth::sasl::Mechanism;

use crate::client::Client;
use crate::disk::Disk;
use crate::secured::{PLAIN, SCRAM, refs, standalone};
use crate::tls::Certificate;

const UNSUPPORTED: &str = "the text is neither UTF-8 nor UTF-16 with a byte order mark";
const JAAS_KEY: &str = "listener.name.client.plain.sasl.jaas.config";

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

fn latin1(text: &str) -> Vec<u8> {
    text.chars().map(|it| u8::try_from(it).unwrap()).collect()
}

/// Returns the text in each supported encoding, with CRLF line ends.
fn encodings(text: &str) -> [Vec<u8>; 4] {
    let text = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{text}");
    let little_endian = utf16(&marked, u16::to_le_bytes);
    let big_endian = utf16(&marked, u16::to_be_bytes);
    [text.into(), marked.into(), little_endian, big_endian]
}

fn assert_password(disk: &Disk, settings: &[String], password: &str) {
    let broker = disk.start("d", &refs(settings));
    let response = crate::secured::login(&mut broker.client(), Mechanism::Plain, "app", password);
    assert_eq!(response.error_code, 0);
    assert!(broker.stop());
}

#[test]
fn the_config_file_is_decoded() {
    let disk = Disk::new();
    let flag = format!("--config={}", disk.path("config"));
    let text = "metadata.log.dir=/données\n";
    let with_comment = [latin1("# Jürgen\n"), text.into()].concat();
    for bytes in encodings(text).into_iter().chain([with_comment]) {
        disk.write("config", bytes);
        assert_eq!(disk.settings("d", &[&flag]).metadata_log_dir, Some("/données".into()));
    }
    for (bytes, cause) in [(latin1(text), UNSUPPORTED), (utf16(text, u16::to_le_bytes), "NUL")] {
        disk.write("config", bytes);
        let output = disk.assert_refused("d", &[&flag], cause);
        assert!(output.contains(&disk.path("config")) && output.contains("line 1"), "{output}");
    }
}

#[test]
fn logs_under_the_latin1_name_of_a_directory_stop_startup() {
    let disk = Disk::new();
    disk.partition("donnÃ©es", "t");
    disk.assert_refused("d,données", &[], r"donn\u00c3\u00a9es in the config file");
    let root = format!("rsm.config.storage.root={}", disk.path(""));
    disk.assert_refused(
        "d",
        &[&root, "rsm.config.key.prefix=données/"],
        r"write donn\u00c3\u00a9es/",
    );
    fs::remove_dir_all(disk.path("donnÃ©es")).unwrap();
    disk.partition("données", "t");
    crate::disk::assert_intact(&mut disk.start("données", &[]).client(), &["t"]);
}

#[test]
fn a_jaas_file_is_decoded() {
    let disk = Disk::new();
    let flag = format!("--jaas-config={}", disk.path("jaas"));
    let settings = standalone("SASL_PLAINTEXT", &[&format!("{JAAS_KEY}="), &flag]);
    let text = format!(
        "KafkaServer {{\n{PLAIN} required user_app=\"pässword\";\n{SCRAM} required user_a=b;\n}};\n"
    );
    for bytes in encodings(&text) {
        disk.write("jaas", bytes);
        assert_password(&disk, &settings, "pässword");
    }
    let in_user_name = text.replace('ä', "a").replace("user_app", "user_äpp");
    for bytes in [latin1(&text), latin1(&in_user_name), utf16(&text, u16::to_be_bytes)] {
        disk.write("jaas", bytes);
        let output = disk.assert_refused("d", &refs(&settings), " as UTF-8");
        assert!(output.contains(&disk.path("jaas")) && !output.contains("ssword"), "{output}");
    }
}

#[test]
fn the_files_of_config_providers_are_decoded() {
    let disk = Disk::new();
    let path = disk.path("secrets/app");
    for (class, reference, text) in [
        ("FileConfigProvider", format!("{path}:app"), "app=pässword\n"),
        ("DirectoryConfigProvider", format!("{}:app", disk.path("secrets")), "pässword"),
    ] {
        let class =
            format!("config.providers.p.class=org.apache.kafka.common.config.provider.{class}");
        let users = format!("{JAAS_KEY}={PLAIN} required user_app=\"${{p:{reference}}}\";");
        let settings = standalone("SASL_PLAINTEXT", &[&class, &users]);
        for bytes in encodings(text) {
            disk.write("secrets/app", bytes);
            assert_password(&disk, &settings, "pässword");
        }
        disk.write("secrets/app", latin1(text));
        let output = disk.assert_refused("d", &refs(&settings), UNSUPPORTED);
        assert!(output.contains(&path) && !output.contains("ssword"), "{output}");
    }
}

#[test]
fn a_pem_file_is_decoded() {
    let disk = Disk::new();
    let certificate = Certificate::new(disk.path("").as_ref());
    let text = certificate.files.each_ref().map(|it| fs::read_to_string(it).unwrap()).concat();
    let path = disk.path("both.pem");
    for settings in [
        [format!("--tls-cert={path}"), format!("--tls-key={}", disk.path("key.pem"))],
        [format!("ssl.keystore.location={path}"), "listeners=SSL://127.0.0.1:0".into()],
    ] {
        for bytes in encodings(&text) {
            disk.write("both.pem", bytes);
            let broker = disk.start("d", &refs(&settings));
            assert_eq!(Client::over(certificate.connect(broker.addr)).metadata("t").error_code, 0);
            assert!(broker.stop());
        }
        let unformatted = Disk::new();
        disk.write("both.pem", utf16(&text, u16::to_le_bytes));
        let output = unformatted.assert_refused("d", &refs(&settings), "UTF-16");
        assert!(output.contains(&path), "{output}");
        disk.write("both.pem", "");
        unformatted.assert_refused("d", &refs(&settings), "both.pem: the file is empty");
    }
}
