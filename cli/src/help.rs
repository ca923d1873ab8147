//! Lists the commands by task in `--help`.

use std::fmt::Write;

use clap::Command;

use crate::readable::wrap;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Check", &["doctor", "verify", "diff"]),
    ("Read records", &["dump", "dump-log", "lookup"]),
    ("Inspect a node", &["topics", "groups", "transactions", "map"]),
    ("Inspect partitions", &["stat", "producers", "epochs", "checkpoints", "residency"]),
    ("Back up and restore", &["backup", "runs", "restore", "import"]),
    ("Repair and clean up", &["recover", "reindex", "salvage", "truncate", "retain", "compact"]),
    ("Shell and help", &["completions", "man", "help"]),
];

/// Replaces the flat list of subcommands.
pub(crate) fn grouped(app: Command) -> Command {
    let (header, literal) = (*app.get_styles().get_header(), *app.get_styles().get_literal());
    let mut list = String::new();
    for (title, names) in GROUPS {
        // Writing to a `String` cannot fail.
        let _ = writeln!(list, "\n{header}{title}:{header:#}");
        for name in names {
            let about = app.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or("Print the help of a command".into(), ToString::to_string);
            let lines = wrap(&about, 84).join(&format!("\n{:16}", ""));
            let _ = writeln!(list, "  {literal}{name:14}{literal:#}{lines}");
        }
    }
    app.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_command_is_in_one_group() {
        let mut app = crate::app::command();
        app.build();
        let mut names: Vec<_> = app.get_subcommands().map(clap::Command::get_name).collect();
        let mut listed = super::GROUPS.map(|it| it.1).concat();
        names.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, names);
    }
}
