//! Files with the results of a comparison: a JSON file and a plot, or a folder
//! `perf/runs/DATE-TOPIC/` with the command, the machine, all samples, the tables and the plot.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::plot;
use super::record::{Record, command_line, machine, today};
use crate::Result;
use crate::args::Plan;

/// Writes the result files that were requested on the command line. `text` is the printed
/// summary, which is also stored in `folder`.
///
/// # Errors
/// Returns an error if a file cannot be written, or if a plot is requested and there are no
/// ratios.
pub(super) fn write(record: &Record<'_>, folder: &Option<RunFolder>, text: &str) -> Result<()> {
    if let Some(path) = &record.plan.json {
        write_json(path, &record.to_json())?;
    }
    let picture = plot::draw(record);
    if let Some(path) = &record.plan.plot {
        let picture = picture.as_ref().ok_or("there are no ratios to draw")?;
        write_file(path, picture)?;
    }
    let Some(folder) = folder else { return Ok(()) };
    write_file(&folder.path.join("command.txt"), &(command_line() + "\n"))?;
    write_json(&folder.path.join("machine.json"), &machine())?;
    write_json(&folder.path.join("samples.json"), &record.to_json())?;
    write_file(&folder.path.join("summary.txt"), text)?;
    if let Some(picture) = &picture {
        write_file(&folder.path.join("plot.svg"), picture)?;
    }
    Ok(())
}

/// Output directory for the results of one server comparison.
#[derive(Debug)]
pub(crate) struct RunFolder {
    path: PathBuf,
}

impl RunFolder {
    /// Creates the folder for the results if `--record` is set. If the name is already in use, a
    /// number is appended.
    ///
    /// Call this before the measurements, which can take ten minutes, so that an error is reported
    /// early.
    ///
    /// # Errors
    /// Returns an error if the folder cannot be created.
    pub(crate) fn create(plan: &Plan) -> Result<Option<Self>> {
        let Some(topic) = &plan.record else {
            return Ok(None);
        };
        let failed = |e| format!("{}: {e}", plan.runs.display());
        fs::create_dir_all(&plan.runs).map_err(failed)?;
        let name = format!("{}-{topic}", today());
        for number in 1.. {
            let path = plan.runs.join(match number {
                1 => name.clone(),
                _ => format!("{name}-{number}"),
            });
            match fs::create_dir(&path) {
                Ok(()) => return Ok(Some(Self { path })),
                Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(e) => return Err(failed(e).into()),
            }
        }
        unreachable!("the numbers end after all folders of the world")
    }
}

impl fmt::Display for RunFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

impl Drop for RunFolder {
    fn drop(&mut self) {
        // This only removes an empty folder, which a failed comparison leaves behind.
        let _ = fs::remove_dir(&self.path);
    }
}

fn write_json(path: &Path, value: &Value) -> Result<()> {
    write_file(path, &(to_lines(value, "") + "\n"))
}

/// Encodes JSON with one line for each sample. The outermost object and everything that contains a
/// list of objects take several lines, which begin with `indent`. All other values take one line.
fn to_lines(value: &Value, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let is_divided = indent.is_empty() || has_list_of_objects(value);
    let (open, items, close): (_, Vec<String>, _) = match value {
        Value::Array(items) if is_divided => {
            let line = |item| to_lines(item, &inner);
            ('[', items.iter().map(line).collect(), ']')
        }
        Value::Object(fields) if is_divided => {
            let line = |(name, item): (&String, _)| {
                format!("{}: {}", Value::from(name.as_str()), to_lines(item, &inner))
            };
            ('{', fields.iter().map(line).collect(), '}')
        }
        _ => return value.to_string(),
    };
    let items = items.join(&format!(",\n{inner}"));
    format!("{open}\n{inner}{items}\n{indent}{close}")
}

fn has_list_of_objects(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(Value::is_object),
        Value::Object(fields) => fields.values().any(has_list_of_objects),
        _ => false,
    }
}

fn write_file(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).map_err(|e| format!("{}: {e}", path.display()).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::record::tests::{plan, record};

    #[test]
    fn each_sample_takes_one_line() {
        let text = r#"{
  "machine": {"cpus":2},
  "results": [
    {
      "discarded": [],
      "samples": [
        {"foreign":{"share":0.5},"round":0},
        {"foreign":{"share":0.0},"round":1}
      ]
    }
  ]
}"#;
        assert_eq!(to_lines(&serde_json::from_str(text).unwrap(), ""), text);
    }

    #[test]
    fn run_folder_is_new_and_removed_if_empty() {
        let runs = tempfile::tempdir().unwrap();
        let plan = plan(&format!(
            "compare --record x --runs {}",
            runs.path().display()
        ));
        let first = RunFolder::create(&plan).unwrap().unwrap();
        let second = RunFolder::create(&plan).unwrap().unwrap();
        assert!(first.path.ends_with(format!("{}-x", today())));
        assert!(second.path.ends_with(format!("{}-x-2", today())));
        let costs: [(&str, &[i64]); 2] = [("ours", &[20]), ("theirs", &[200])];
        write(&record(&plan, &costs), &Some(first), "tables").unwrap();
        drop(second);
        let mut files: Vec<PathBuf> = Vec::new();
        for folder in fs::read_dir(runs.path()).unwrap() {
            let entries = fs::read_dir(folder.unwrap().path()).unwrap();
            files.extend(entries.map(|entry| PathBuf::from(entry.unwrap().file_name())));
        }
        files.sort();
        let names = [
            "command.txt",
            "machine.json",
            "plot.svg",
            "samples.json",
            "summary.txt",
        ];
        assert_eq!(files, names.map(PathBuf::from));
    }
}
