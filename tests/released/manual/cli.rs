//! Generates the CLI reference from clap's description of the commands. Hidden options are omitted.
use super::{anchor, code_list, escape, table};
use clap::{Arg, ArgAction, Command};

/// The IDs of the options that are described only once for all commands that address a site.
const GLOBAL: [&str; 3] = ["selected", "endpoint_ca", "output"];

/// One section for each command.
pub fn commands() -> String {
    let mut root = isthmus_cli::command();
    root.build();
    let mut page = subcommand_table(&root, "isthmus");
    page += "\nThe commands that address a running site take these options, before or after the command.\n";
    let global = root.get_arguments().filter(|argument| GLOBAL.contains(&argument.get_id().as_str()));
    page += &table(["Option", "Description"], &Vec::from_iter(global.map(argument_row)));
    for command in subcommands(&root) {
        add_command(command, "isthmus", &mut page);
    }
    page
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| command.get_name() != "help")
}

fn subcommand_table(command: &Command, name: &str) -> String {
    let row = |below: &Command| {
        let link = format!("[`{}`](#{})", below.get_name(), anchor(&format!("{name} {}", below.get_name())));
        [link, below.get_about().map(ToString::to_string).unwrap_or_default()]
    };
    table(["Command", "Purpose"], &subcommands(command).map(row).collect::<Vec<_>>())
}

fn add_command(command: &Command, parent: &str, page: &mut String) {
    let name = format!("{parent} {}", command.get_name());
    let about = command.get_long_about().or(command.get_about()).unwrap_or_else(|| panic!("{name} has no help"));
    let level = "#".repeat(name.split(' ').count());
    *page += &format!("\n{level} {name}\n\n{}.\n", escape(about.to_string().trim_end().trim_end_matches('.')));
    let aliases = code_list(command.get_visible_aliases());
    if !aliases.is_empty() {
        *page += &format!("\nAliases: {aliases}.\n");
    }
    let mut usage = command.clone().render_usage().to_string();
    if let Some(more) = command.get_after_long_help().or(command.get_after_help()) {
        usage += &format!("\n\n{more}");
    }
    *page += &format!("\n```text\n{}\n```\n", usage.trim_end());
    let takes_site = command.get_arguments().any(|argument| argument.get_id() == GLOBAL[0]);
    let is_global = |argument: &Arg| takes_site && GLOBAL.contains(&argument.get_id().as_str());
    let is_listed = |argument: &&Arg| !argument.is_hide_set() && !is_global(argument) && argument.get_id() != "help";
    let rows: Vec<_> = command.get_arguments().filter(is_listed).map(argument_row).collect();
    *page += &table(["Argument", "Description"], &rows);
    *page += &subcommand_table(command, &name);
    for below in subcommands(command) {
        add_command(below, &name, page);
    }
}

fn argument_row(argument: &Arg) -> [String; 2] {
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let names = code_list(short.map(|short| format!("-{short}")).into_iter().chain([argument.to_string()]));
    let help = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut sentences = vec![help.trim_end().trim_end_matches('.').to_owned()];
    if matches!(argument.get_action(), ArgAction::Set | ArgAction::Append) {
        let values = argument.get_possible_values();
        let values = code_list(values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()));
        if !values.is_empty() {
            sentences.push(format!("Values: {values}"));
        }
        let default = code_list(argument.get_default_values().iter().map(|value| value.to_string_lossy()));
        if !default.is_empty() && !argument.is_hide_default_value_set() && !help.contains("Default: ") {
            sentences.push(format!("Default: {default}"));
        }
    }
    sentences.retain(|sentence| !sentence.is_empty());
    [names, sentences.iter().map(|sentence| format!("{sentence}. ")).collect()]
}
