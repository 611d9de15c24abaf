//! The calls that the build script of `raft-proto` makes, with a parser that is written in Rust.
#![forbid(unsafe_code)]

use std::path::PathBuf;
use std::{env, fs};

/// Generator of the module `eraftpb`.
#[derive(Default)]
pub struct Builder {
    directory: PathBuf,
}

impl Builder {
    /// Creates a generator.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the directory that has `eraftpb.proto`.
    pub fn search_dir_for_protos(self, directory: &str) -> Self {
        Self {
            directory: directory.into(),
        }
    }

    /// Does nothing, because the parser contains the one file that is imported.
    pub fn includes(self, _: &[String]) -> Self {
        self
    }

    /// Does nothing, because the parser contains the files of Google.
    pub fn include_google_protos(self) -> Self {
        self
    }

    /// Writes the module to `$OUT_DIR/protos`. Panics after an error.
    pub fn generate(self) {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("a build script")).join("protos");
        fs::create_dir_all(&out)
            .and_then(|()| fs::write(out.join("mod.rs"), "pub mod eraftpb;\n"))
            .and_then(|()| {
                protobuf_codegen_pure::Codegen::new()
                    .out_dir(&out)
                    .include(&self.directory)
                    .input(self.directory.join("eraftpb.proto"))
                    .run()
            })
            .expect("the types of Raft are generated");
    }
}
