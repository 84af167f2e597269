#!/usr/bin/env bash
# build.sh FOLDER: compiles RocksDB into FOLDER/librocksdb.a, from the sources that the crate librocksdb-sys brings, with the
# definitions that it compiles them with for Linux.
#
# Most of the time goes into headers that each of some 340 files reads again. So a dozen files are compiled as one, which RocksDB's own
# makefile can do as well (`make unity.a`): about half of the time.
set -euo pipefail
out=$(realpath "$1")
cd "$(dirname "$0")"

# The folder of a crate's sources, wherever cargo keeps them.
metadata=$(cargo metadata --locked --format-version 1)
source_of() {
    local manifest
    manifest=$(grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"]*/Cargo.toml\"" <<<"$metadata" | head -n 1 | cut -d'"' -f4)
    [ -n "$manifest" ] || { echo "cargo has no sources of $1" >&2; exit 1; }
    dirname "$manifest"
}
rocksdb=$(source_of librocksdb-sys)
lz4=$(source_of lz4-sys)
zstd=$(source_of zstd-sys)

# Some files a unit: as many units as keep each core busy to the end, and small enough for 2 GiB of memory a core.
units=24
work=$out/units
rm -rf "$work"
mkdir -p "$work"
# Without the programs that look into databases.
files=$(grep -vE '^(tools/|util/build_version.cc)' "$rocksdb/rocksdb_lib_sources.txt")
awk -v units=$units -v files="$(wc -l <<<"$files")" -v dir="$work" \
    '{ printf "#include \"%s\"\n", $1 > sprintf("%s/%02d.cc", dir, (NR - 1) * units / files) }' <<<"$files"
cp "$rocksdb/build_version.cc" "$work/version.cc"

flags=(-std=c++20 -O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint
    -I"$rocksdb/rocksdb/include" -I"$rocksdb/rocksdb" -I"$rocksdb" -I"$lz4/liblz4/lib" -I"$zstd/zstd/lib"
    -DNDEBUG=1 -DLZ4=1 -DZSTD=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX
    -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT
    -DROCKSDB_RANGESYNC_PRESENT)
# CRC32C in hardware: every x86-64 server since 2011 has it.
[ "$(uname -m)" = x86_64 ] && flags+=(-msse4.2 -mpclmul)
# The flag of RocksDB's makefile. On arm64 it checks at run time that the CPU has these instructions.
[ "$(uname -m)" = aarch64 ] && flags+=(-march=armv8-a+crc+crypto)

# Cargo also accepts "default" and negative numbers.
[[ ${CARGO_BUILD_JOBS:-} =~ ^[1-9][0-9]*$ ]] && jobs=$CARGO_BUILD_JOBS || jobs=$(nproc)
find "$work" -name '*.cc' -print0 | sort -z |
    xargs -0 -P "$jobs" -I{} sh -c 'file=$1; shift; clang++ "$@" -c "$file" -o "${file%.cc}.o"' sh {} "${flags[@]}"
ar crs "$out/librocksdb.a.new" "$work"/*.o
# Renamed into place, so that a build that was interrupted is never taken for a finished one.
mv "$out/librocksdb.a.new" "$out/librocksdb.a"
rm -rf "$work"
