//! JAAS configs.

use alluvium_auth::jaas::{parse_file, parse_module};

#[test]
fn values_are_read_as_java_reads_them() {
    let text = r#"a.Module REQUIRED /* first ** one */ bare=x-1.y*z // rest of the line
        quoted = "a; b=\"c\"\\\101\t/*" 'user_a@b'='é' "#;
    let module = parse_module(&format!("{text};")).unwrap();
    let options: Vec<_> = module.options.iter().map(|(key, value)| (&**key, &**value)).collect();
    assert_eq!(module.class, "a.Module");
    assert_eq!(options, [("bare", "x-1.y*z"), ("quoted", "a; b=\"c\"\\A\t/*"), ("user_a@b", "é")]);
}

#[test]
fn an_error_names_the_expectation_and_no_token() {
    for (text, expected) in [
        ("a.Module s3cret;", "`required`"),
        ("a.Module required password=\"s3cret\"", "`;`"),
        ("a.Module required password=\"s3cret;", "a closing quote"),
        ("a.Module required password=s3cret!;", "an option"),
        ("a.Module required s3cret;", "`=`"),
        ("a.Module required; s3cret required;", "only one"),
        ("", "class"),
    ] {
        let error = parse_module(text).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
    }
}

#[test]
fn a_file_has_sections_of_modules() {
    let text = "KafkaServer {\r\n a.A required x=\"1\";\r\n a.B optional;\r\n};\r\nClient {};";
    let sections = parse_file(text).unwrap();
    assert_eq!([sections["KafkaServer"].len(), sections["Client"].len()], [2, 0]);
    let error = parse_file("A {\n a.A required\n x=1\n};").unwrap_err().to_string();
    assert!(error.ends_with("in line 3"), "{error}");
    let error = parse_file("A {\n a.A required\n x=1\n # y=2\n;};").unwrap_err().to_string();
    assert!(error.ends_with("in line 4"), "{error}");
    assert!(parse_file("A {}; A {};").is_err() && parse_file("A { a.A required;").is_err());
}
