//! Check that the generated mail compresses, repeats and indexes like real mail.
//!
//! The references are 2,397 messages of mailing lists from 2023 to 2026, and 3,320 ham messages of
//! the SpamAssassin corpus. The `lz4` and `zstd` commands compress each message or part alone.

use std::collections::HashSet;
use std::f64::consts::LN_2;
use std::fs;
use std::io::{self, Write};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mailrook_tests::peer::install_packages;
use tempfile::TempDir;

use crate::mail_sets::MailSet;

/// Largest accepted deviation from real mail, as a share of its figure.
const TOLERANCE: f64 = 0.1;
/// Default of `store.shards`.
const SHARDS: usize = 8;
/// Shortest base64 text that was decoded for the reference figures.
const PART_LEN_MIN: usize = 4096;
const LZ4: &[&str] = &["lz4", "-mc", "--no-frame-crc"];
const ZSTD: &[&str] = &["zstd", "-3", "-c", "--no-check"];

/// Name, value for generated mail, and values for real mail by [`MailSet`].
type Figure = (&'static str, f64, Option<[f64; 2]>);

/// Prints a table for each set of mail. Fails if a figure is too far from that of real mail.
pub fn check_corpus(out: &mut dyn Write) -> io::Result<()> {
    install_packages(&["/usr/bin/lz4", "/usr/bin/zstd"], &["lz4", "zstd"])?;
    let mut misses = Vec::new();
    for (set, title) in
        [(MailSet::Attachments, "mail with attachments"), (MailSet::ShortText, "short text")]
    {
        writeln!(out, "\n| {title} | generated | real |\n|---|---|---|")?;
        for (name, value, real) in figures(set)? {
            let real = real.map(|real| real[set as usize]);
            let cell = real.map_or("–".to_owned(), |real| real.to_string());
            writeln!(out, "| {name} | {value:.3} | {cell} |")?;
            if real.is_some_and(|real| (value / real - 1.0).abs() > TOLERANCE) {
                misses.push(format!("{title}: {name}"));
            }
        }
    }
    if misses.is_empty() {
        return Ok(());
    }
    let (percent, misses) = (TOLERANCE * 100.0, misses.join("; "));
    Err(io::Error::other(format!("more than {percent} % from real mail: {misses}")))
}

fn figures(set: MailSet) -> io::Result<Vec<Figure>> {
    let mail = set.site();
    let (mut texts, mut parts, mut signatures) = (Vec::new(), Vec::new(), 0);
    for (serial, (account, message)) in mail.iter().enumerate() {
        let message = str::from_utf8(&message.bytes).map_err(io::Error::other)?;
        let (text, decoded) = cut_out_base64(message)?;
        signatures += signature_len(&text);
        texts.push(text);
        parts.extend(decoded.into_iter().map(|part| (serial, *account, part)));
    }
    let messages = || mail.iter().map(|(_, message)| &message.bytes);
    let total = messages().map(Vec::len).sum::<usize>() as f64;
    let (whole, texts) = (Files::new(messages())?, Files::new(texts.iter())?);
    let all_parts = Files::new(parts.iter().map(|(.., part)| part))?;
    let decoded =
        |codec| io::Result::Ok((texts.output_len(codec)? + all_parts.output_len(codec)?) / total);
    let shared = |shard_of: fn(usize, usize) -> usize| {
        let stored =
            parts.iter().map(|(serial, account, part)| (shard_of(*serial, *account), part));
        let stored: HashSet<_> = stored.collect();
        let stored = Files::new(stored.iter().map(|(_, part)| part))?;
        io::Result::Ok((texts.output_len(ZSTD)? + stored.output_len(ZSTD)?) / total)
    };
    let training = Files::new(messages().take(mail.len() / 10))?;
    training.output_len(&["zstd", "--train", "-o", "dictionary"])?;
    fs::copy(training.folder.path().join("dictionary"), whole.folder.path().join("dictionary"))?;
    let trained = whole.output_len(&[ZSTD, &["-D", "dictionary"]].concat())?;
    let mean_kb = |bytes: f64| bytes / mail.len() as f64 / 1e3;
    Ok(vec![
        ("message, KB", mean_kb(total), Some([74.7, 5.1])),
        ("search signature, KB", mean_kb(signatures as f64), Some([2.895, 0.974])),
        ("LZ4", whole.output_len(LZ4)? / total, Some([0.84, 0.56])),
        ("zstd 3", whole.output_len(ZSTD)? / total, Some([0.62, 0.40])),
        ("with a trained dictionary", trained / total, Some([0.60, 0.28])),
        ("base64 decoded, LZ4", decoded(LZ4)?, Some([0.64, 0.56])),
        ("base64 decoded, zstd 3", decoded(ZSTD)?, Some([0.60, 0.40])),
        ("and identical parts once", shared(|_, _| 0)?, Some([0.32, 0.40])),
        ("once per shard, as in the disk loads", shared(|_, account| account % SHARDS)?, None),
        (
            "the same if replies went to unrelated accounts",
            shared(|serial, _| serial % SHARDS)?,
            None,
        ),
    ])
}

/// Splits a generated message into its large base64 parts, decoded, and the remaining text.
fn cut_out_base64(message: &str) -> io::Result<(String, Vec<Vec<u8>>)> {
    let mut pieces = message.split_inclusive("Content-Transfer-Encoding: base64\r\n\r\n");
    let (mut text, mut parts) = (pieces.next().unwrap_or_default().to_owned(), Vec::new());
    for piece in pieces {
        // The hyphen of the next boundary is not in the base64 alphabet.
        let (encoded, rest) = piece.split_at(piece.find('-').unwrap_or(piece.len()));
        if encoded.len() < PART_LEN_MIN {
            text += encoded;
        } else {
            let encoded: String = encoded.lines().collect();
            parts.push(BASE64.decode(encoded).map_err(io::Error::other)?);
        }
        text += rest;
    }
    Ok((text, parts))
}

/// Estimates the size of a search signature as release 0.2.0 stores it, which measures the variety
/// of the text. HTML parts repeat the plain text, and are left out.
fn signature_len(message: &str) -> usize {
    let (mut headers, mut bodies) = (String::new(), String::new());
    for part in message.split("\r\n--") {
        let (header, body) = part.split_once("\r\n\r\n").unwrap_or((part, ""));
        headers += header;
        if header.contains("text/plain") {
            bodies += &body.replace("=\r\n", "");
        }
    }
    bitmap_len(&headers) + bitmap_len(&bodies)
}

/// Bytes of the smallest bitmap that the text's trigrams and tetragrams fill at most half.
fn bitmap_len(text: &str) -> usize {
    let words: Vec<_> = text.split_whitespace().collect();
    let text = words.join(" ").to_ascii_lowercase().into_bytes();
    let grams: HashSet<_> = text.windows(3).chain(text.windows(4)).collect();
    let bytes = grams.len() as f64 / LN_2 / 8.0;
    (bytes as usize).next_power_of_two().clamp(64, 4096)
}

/// Temporary input files of a compressor.
struct Files {
    folder: TempDir,
    names: Vec<String>,
}

impl Files {
    fn new(contents: impl Iterator<Item = impl AsRef<[u8]>>) -> io::Result<Self> {
        let (folder, mut names) = (tempfile::tempdir()?, Vec::new());
        for content in contents {
            let name = names.len().to_string();
            fs::write(folder.path().join(&name), content)?;
            names.push(name);
        }
        Ok(Self { folder, names })
    }

    /// Runs a command on all files, and returns the length of its output.
    fn output_len(&self, command: &[&str]) -> io::Result<f64> {
        if self.names.is_empty() {
            return Ok(0.0);
        }
        let output = Command::new(command[0])
            .args(&command[1..])
            .args(&self.names)
            .current_dir(&self.folder)
            .output()?;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!("{command:?}: {error}")));
        }
        Ok(output.stdout.len() as f64)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    #[ignore = "needs --long"]
    fn generated_mail_resembles_real_mail() {
        super::check_corpus(&mut std::io::stderr()).unwrap();
    }
}
