//! Pages of the manual that list the options, generated from their definitions.

use std::fmt::Write as _;

use super::{Row, Support, Table, account_tables, stream_tables, tables, wrapped};
use crate::block::Change;
use crate::flag::with_dashes;

/// Text at the top of `options.md`.
const OPTIONS_HEAD: &str = "\
# Options

This page lists the keys and flags that work, and [full.conf](../../full.conf) shows most keys as a
[file](configuration.md). Those for [accounts](options-accounts.md), [streams](options-streams.md), [leaf nodes](options-leafnodes.md) and [gateways](options-gateways.md), and the [missing ones](options-missing.md) have pages of their own.

`tls.verify` stands for the key `verify` in the block `tls`. Further names in a row are aliases, or flags. A flag takes precedence over the
file, and can have one dash or two.
A [reload](configuration.md#reload) applies a new value at once, unless the column \"reload\" says that it applies only to new connections, or needs a restart.
";

/// Text at the top of `options-accounts.md`.
const ACCOUNTS_HEAD: &str = "\
# Options for accounts

This page lists the keys for [accounts](accounts.md), in the form of [options.md](options.md).
";

/// Text at the top of `options-streams.md`.
const STREAMS_HEAD: &str = "\
# Options for streams

This page has the form of [options.md](options.md). An unknown key in a `jetstream` block is an error. In quotes, a size such as `\"10G\"` means 10 GiB here.
";

/// Text at the top of `options-leafnodes.md`.
const LEAVES_HEAD: &str = "\
# Options for leaf nodes

This page lists the keys for [leaf nodes](leafnodes.md), in the form of [options.md](options.md).
";

/// Text at the top of `options-gateways.md`.
const GATEWAYS_HEAD: &str = "\
# Options for gateways

This page lists the keys for [gateways](gateways.md), in the form of [options.md](options.md).
";

/// Text at the top of `options-missing.md`, up to the rows of its table.
const MISSING_HEAD: &str = "\
# Missing options

The Go servers have these options, and gnatsd does not.

## Options that cause a warning

The server starts without them, and logs the consequence.

| option | consequence |
| --- | --- |
";

/// Text in front of the list of refused options.
const REFUSED_HEAD: &str = "
## Options that are refused

The server does not start with these options. Without them, it would admit other clients or use other certificates than the file intends.

";

/// Rows of the options that warn only for some values. They count as supported in their tables.
const PARTLY_MISSING: &str = "\
| `write_timeout: retry` | a client is disconnected after the write deadline |
";

/// Headings of the columns. A table leaves out the columns that are empty in all of its rows.
const COLUMNS: [&str; 4] = ["option", "default", "reload", "meaning"];

/// Generates the pages, as pairs of repository path and contents.
pub(super) fn files() -> Vec<(&'static str, String)> {
    let mut tables = tables();
    let missing = missing_page(&tables);
    let of_streams = tables.split_off(tables.len() - stream_tables().len());
    let of_accounts = tables.split_off(tables.len() - account_tables().len());
    let of_leaves = Vec::from_iter(tables.extract_if(.., |it| it.title == "Leaf nodes"));
    let of_gateways = Vec::from_iter(tables.extract_if(.., |it| it.title == "Gateways"));
    vec![
        (
            "configs/manual/reference/options-gateways.md",
            page(GATEWAYS_HEAD, &of_gateways),
        ),
        (
            "configs/manual/reference/options-leafnodes.md",
            page(LEAVES_HEAD, &of_leaves),
        ),
        (
            "configs/manual/reference/options.md",
            page(OPTIONS_HEAD, &tables),
        ),
        (
            "configs/manual/reference/options-accounts.md",
            page(ACCOUNTS_HEAD, &of_accounts),
        ),
        (
            "configs/manual/reference/options-streams.md",
            page(STREAMS_HEAD, &of_streams),
        ),
        ("configs/manual/reference/options-missing.md", missing),
    ]
}

/// Returns a page with the supported options. Adjacent tables with one title share a section.
fn page(head: &str, tables: &[Table]) -> String {
    let mut text = head.to_owned();
    for section in tables.chunk_by(|a, b| a.title == b.title) {
        let mut rows = Vec::new();
        for table in section {
            // On the page for streams, `jetstream` alone means the block of the server.
            let block = match table.path.strip_prefix("accounts.NAME") {
                Some(".jetstream") | None => table.path,
                Some(inner) => inner.trim_start_matches('.'),
            };
            let supported = table.rows.iter().filter(|r| r.support == Support::Works);
            rows.extend(supported.map(|row| cells(row, block)));
        }
        if rows.is_empty() {
            continue;
        }
        let is_used = |column: &usize| rows.iter().any(|row| !row[*column].is_empty());
        let used: Vec<usize> = (0..COLUMNS.len()).filter(is_used).collect();
        let _ = write!(text, "\n## {}\n\n", section[0].title);
        let head = [COLUMNS, ["---"; 4]].map(|row| row.map(str::to_owned));
        for row in head.iter().chain(&rows) {
            let cells: Vec<&str> = used.iter().map(|&column| row[column].as_str()).collect();
            let _ = writeln!(text, "| {} |", cells.join(" | "));
        }
    }
    text
}

/// Returns the cells of an option in `block`, in the order of [`COLUMNS`].
fn cells(row: &Row, block: &str) -> [String; 4] {
    let default = match row.default {
        "" => String::new(),
        default => format!("`{default}`"),
    };
    let reload = match row.change {
        _ if row.keys.is_empty() => "",
        Change::Live => "",
        Change::NewConnections => "new connections",
        Change::Restart => "restart",
    };
    let names = names(row, block).join(", ");
    [names, default, reload.to_owned(), row.about.to_owned()]
}

/// Returns the page with the options that cause a warning or are refused.
fn missing_page(tables: &[Table]) -> String {
    let mut warnings: Vec<(&str, Vec<String>)> = Vec::new();
    let mut refused = Vec::new();
    for table in tables {
        for row in &table.rows {
            let names = names(row, table.path);
            match row.support {
                Support::Works => {}
                Support::Warns(consequence) => {
                    match warnings.iter_mut().find(|(text, _)| *text == consequence) {
                        Some((_, options)) => options.extend(names),
                        None => warnings.push((consequence, names)),
                    }
                }
                Support::Refused => refused.extend(names),
            }
        }
    }
    let mut text = format!("{MISSING_HEAD}{PARTLY_MISSING}");
    for (consequence, names) in warnings {
        let _ = writeln!(text, "| {} | {consequence} |", names.join(", "));
    }
    text + REFUSED_HEAD + &wrapped(&refused.join(", "), 110).join("\n") + "\n"
}

/// Returns the keys of an option and its flags, as Markdown code spans. The first key is prefixed
/// with the path of its `block`.
fn names(row: &Row, block: &str) -> Vec<String> {
    let keys = row.keys.iter().enumerate().map(|(at, key)| match at {
        0 if !block.is_empty() => format!("`{block}.{key}`"),
        _ => format!("`{key}`"),
    });
    let flags = row.flag.map_or(&[][..], |flag| flag.names);
    let flags = flags.iter().map(|name| format!("`{}`", with_dashes(name)));
    keys.chain(flags).collect()
}
