//! Raw DEFLATE with a preset dictionary.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// Compressor for independent pieces of data.
pub(super) struct Deflater {
    state: Compress,
    output: Vec<u8>,
}

impl Deflater {
    pub(super) fn new() -> Self {
        Self {
            state: Compress::new(Compression::default(), false),
            output: Vec::new(),
        }
    }

    /// Returns the compressed form of `input`, or `None` if the library fails.
    pub(super) fn run(&mut self, dictionary: &[u8], input: &[u8]) -> Option<&[u8]> {
        self.state.reset();
        self.state.set_dictionary(dictionary).ok()?;
        // In the worst case, a byte takes nine bits.
        self.output.resize(input.len() + input.len() / 7 + 64, 0);
        let result = self
            .state
            .compress(input, &mut self.output, FlushCompress::Finish);
        (result.ok()? == Status::StreamEnd).then(|| &self.output[..self.state.total_out() as usize])
    }
}

/// Decompressor for the output of a [`Deflater`]. It takes no memory before its first use.
#[derive(Default)]
pub(super) struct Inflater(Option<Box<Decompress>>);

impl Inflater {
    /// Appends the plain form of `input`. Returns `None` if it is invalid, or if `out` would
    /// exceed `length_max`.
    pub(super) fn run(
        &mut self,
        dictionary: &[u8],
        input: &[u8],
        length_max: usize,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let state = self.0.get_or_insert_with(|| Decompress::new(false).into());
        state.reset(false);
        state.set_dictionary(dictionary).ok()?;
        let start = out.len();
        while out.len() <= length_max {
            let filled = out.len();
            let end = (2 * filled + input.len() + 1024).min(length_max + 1);
            out.resize(end, 0);
            let rest = &input[state.total_in() as usize..];
            let result = state.decompress(rest, &mut out[filled..], FlushDecompress::None);
            out.truncate(start + state.total_out() as usize);
            let status = result.ok()?;
            if out.len() < end {
                return (status == Status::StreamEnd).then_some(());
            }
        }
        None
    }
}
