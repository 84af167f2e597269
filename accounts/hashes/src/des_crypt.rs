//! Traditional DES-crypt: 25 encryptions of a zero block, with an expansion that the salt perturbs.
//! No maintained crate implements it, and DES libraries do not expose the expansion.
//!
//! The tables are those of FIPS 46-3, which numbers bits from 1 at the most significant.

const ENCRYPTIONS: usize = 25;

/// Permuted choice 1.
const PC1: [u8; 56] = [
    57, 49, 41, 33, 25, 17, 9, 1, 58, 50, 42, 34, 26, 18, 10, 2, 59, 51, 43, 35, 27, 19, 11, 3, 60,
    52, 44, 36, 63, 55, 47, 39, 31, 23, 15, 7, 62, 54, 46, 38, 30, 22, 14, 6, 61, 53, 45, 37, 29,
    21, 13, 5, 28, 20, 12, 4,
];
/// Permuted choice 2.
const PC2: [u8; 48] = [
    14, 17, 11, 24, 1, 5, 3, 28, 15, 6, 21, 10, 23, 19, 12, 4, 26, 8, 16, 7, 27, 20, 13, 2, 41, 52,
    31, 37, 47, 55, 30, 40, 51, 45, 33, 48, 44, 49, 39, 56, 34, 53, 46, 42, 50, 36, 29, 32,
];
/// Left shifts of the key schedule.
const SHIFTS: [u8; 16] = [1, 1, 2, 2, 2, 2, 2, 2, 1, 2, 2, 2, 2, 2, 2, 1];
/// DES expansion table, which maps 32 bits to 48.
const E: [u8; 48] = [
    32, 1, 2, 3, 4, 5, 4, 5, 6, 7, 8, 9, 8, 9, 10, 11, 12, 13, 12, 13, 14, 15, 16, 17, 16, 17, 18,
    19, 20, 21, 20, 21, 22, 23, 24, 25, 24, 25, 26, 27, 28, 29, 28, 29, 30, 31, 32, 1,
];
/// Permutation after the S-boxes.
const P: [u8; 32] = [
    16, 7, 20, 21, 29, 12, 28, 17, 1, 15, 23, 26, 5, 18, 31, 10, 2, 8, 24, 14, 32, 27, 3, 9, 19,
    13, 30, 6, 22, 11, 4, 25,
];
/// Inverse of the initial permutation.
const FINAL: [u8; 64] = [
    40, 8, 48, 16, 56, 24, 64, 32, 39, 7, 47, 15, 55, 23, 63, 31, 38, 6, 46, 14, 54, 22, 62, 30,
    37, 5, 45, 13, 53, 21, 61, 29, 36, 4, 44, 12, 52, 20, 60, 28, 35, 3, 43, 11, 51, 19, 59, 27,
    34, 2, 42, 10, 50, 18, 58, 26, 33, 1, 41, 9, 49, 17, 57, 25,
];
/// S-boxes: four rows each, with one hexadecimal digit per column.
#[rustfmt::skip]
const S: [[u64; 4]; 8] = [
    [0xe4d12fb83a6c5907, 0x0f74e2d1a6cb9538, 0x41e8d62bfc973a50, 0xfc8249175b3ea06d],
    [0xf18e6b34972dc05a, 0x3d47f28ec01a69b5, 0x0e7ba4d158c6932f, 0xd8a13f42b67c05e9],
    [0xa09e63f51dc7b428, 0xd709346a285ecbf1, 0xd6498f30b12c5ae7, 0x1ad069874fe3b52c],
    [0x7de3069a1285bc4f, 0xd8b56f03472c1ae9, 0xa690cb7df13e5284, 0x3f06a1d8945bc72e],
    [0x2c417ab6853fd0e9, 0xeb2c47d150fa3986, 0x421bad78f9c5630e, 0xb8c71e2d6f09a453],
    [0xc1af92680d34e75b, 0xaf427c9561de0b38, 0x9ef528c3704a1db6, 0x432c95fabe17608d],
    [0x4b2ef08d3c975a61, 0xd0b7491ae35c2f86, 0x14bdc37eaf680592, 0x6bd814a7950fe23c],
    [0xd2846fb1a93e50c7, 0x1fd8a374c56b0e92, 0x7b419ce206adf358, 0x21e74a8dfc90356b],
];

/// Hashes the low seven bits of the first eight bytes of a password with a 12-bit salt.
pub(crate) fn des_crypt(password: &[u8], salt: u32) -> u64 {
    let mut key = [0; 8];
    for (key, byte) in key.iter_mut().zip(password) {
        *key = byte << 1;
    }
    let subkeys = key_schedule(u64::from_be_bytes(key));
    // Bit i of the salt swaps bits i + 1 and i + 25 of the expansion.
    let swapped = u64::from(salt.reverse_bits() >> 8);
    // The initial permutation leaves zero unchanged, and cancels the final one between encryptions.
    let (mut left, mut right) = (0, 0);
    for _ in 0..ENCRYPTIONS {
        for subkey in subkeys {
            (left, right) = (right, left ^ cipher_function(right, subkey, swapped));
        }
        (left, right) = (right, left);
    }
    permute((left << 32) | right, 64, &FINAL)
}

fn key_schedule(key: u64) -> [u64; 16] {
    const HALF: u64 = (1 << 28) - 1;
    let chosen = permute(key, 64, &PC1);
    let mut halves = [chosen >> 28, chosen & HALF];
    SHIFTS.map(|shift| {
        halves = halves.map(|half| ((half << shift) | (half >> (28 - shift))) & HALF);
        permute((halves[0] << 28) | halves[1], 56, &PC2)
    })
}

fn cipher_function(right: u64, subkey: u64, swapped: u64) -> u64 {
    let expanded = permute(right, 32, &E);
    let difference = ((expanded >> 24) ^ expanded) & swapped;
    let input = expanded ^ difference ^ (difference << 24) ^ subkey;
    let mut output = 0;
    for (index, rows) in S.iter().enumerate() {
        let bits = (input >> (42 - 6 * index)) & 0x3f;
        let (row, column) = (((bits >> 4) & 2) | (bits & 1), (bits >> 1) & 0xf);
        output = (output << 4) | ((rows[row as usize] >> (60 - 4 * column)) & 0xf);
    }
    permute(output, 32, &P)
}

/// Selects bits of an input that is `width` bits wide.
fn permute(input: u64, width: u8, table: &[u8]) -> u64 {
    let bit = |position: &u8| (input >> (width - position)) & 1;
    table.iter().fold(0, |output, position| (output << 1) | bit(position))
}
