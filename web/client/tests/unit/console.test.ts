import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { type TestContext, test } from "node:test";
import type { ClusterStatus } from "../../src/console/api-types.ts";
import { call, endSession, session, UnknownOutcome } from "../../src/console/kit/api.ts";
import { commandLine, option } from "../../src/console/kit/command-line.ts";
import { formatDuration, formatSize, parseDuration, parseSize, parseTime } from "../../src/console/kit/format.ts";
import { allRows, nextRows } from "../../src/console/kit/paging.ts";
import { visibleText } from "../../src/console/kit/visible-text.ts";
import { nodeState, outcomeOf, resilienceOf, scenariosOf, shardState } from "../../src/console/pages/cluster-model.ts";
import { axisMax, pathsOf } from "../../src/console/pages/graph-geometry.ts";
import { csvFile } from "../../src/csv.ts";

/** Answers requests with these statuses in turn; 0 is a lost connection. Returns the unused ones. */
function respondWith(t: TestContext, ...statuses: number[]): number[] {
  t.mock.method(globalThis, "fetch", async () => {
    const status = statuses.shift();
    if (!status) throw new TypeError("connection reset");
    return new Response(JSON.stringify(status === 200 ? { domains: [] } : { error: "refused" }), { status });
  });
  return statuses;
}

test("console: a read is retried through a failover", async (t) => {
  respondWith(t, 0, 503, 200);
  assert.deepEqual(await call("domain-list", {}), { domains: [] });
});

test("console: a change with an unknown outcome is reported, not repeated", async (t) => {
  const unused = respondWith(t, 0, 503, 409, 200);
  const add = () => call("domain-add", { domain: "example.org" });
  await assert.rejects(add, UnknownOutcome);
  await assert.rejects(add, UnknownOutcome);
  await assert.rejects(add, { message: "refused", status: 409 });
  assert.deepEqual(unused, [200]);
});

test("console: status 401 signs out, and 403 does not", async (t) => {
  session.value = { name: "ci", grant: { role: "site", domains: null }, operations: [], node: "node1" };
  // A refusal makes the console read its role again, and that request is lost here.
  respondWith(t, 403, 0, 401);
  await assert.rejects(call("domain-list", {}));
  assert.ok(session.peek());
  await assert.rejects(call("domain-list", {}));
  assert.equal(session.peek(), null);
});

test("console: a read is not retried for the next administrator", async (t) => {
  session.value = { name: "first", grant: { role: "site", domains: null }, operations: [], node: "node1" };
  const unused = respondWith(t, 503, 200);
  const read = call("domain-list", {});
  session.value = { ...session.value, name: "next" };
  await assert.rejects(read, { status: 401 });
  assert.deepEqual(unused, [200]);
  assert.equal(session.peek()?.name, "next");
});

test("console: a slow sign-out does not end the next administrator's session", async (t) => {
  const unused = respondWith(t, 200, 503, 200);
  // The response is late, or a retry is due.
  for (let round = 0; round < 2; round++) {
    session.value = { name: "first", grant: { role: "site", domains: null }, operations: [], node: "node1" };
    const ended = endSession();
    session.value = { ...session.value, name: "next" };
    await ended;
    assert.equal(session.peek()?.name, "next");
  }
  assert.deepEqual(unused, [200]);
  await endSession();
  assert.equal(session.peek(), null);
});

test("console: a shell reads a command line back as the same arguments", () => {
  const words = ["o'brien@example.org", "", "$(echo x) `echo y` $HOME", "*", "~", "a\n'b'\\n\u001b1", "\u202eü"];
  const line = commandLine([words, false, option("--empty", ""), option("--zero", 0), option("--text", "-x")]);
  assert.doesNotMatch(line, /\p{C}/u);
  const read = execFileSync("bash", ["-c", `mailrook() { printf '%s|' "$@"; }; ${line}`], { encoding: "utf8" });
  assert.deepEqual(read.split("|").slice(0, -1), [...words, "--zero", "0", "--text=-x"]);
});

test("console: sizes, durations and times follow the command line's syntax", () => {
  assert.deepEqual(["1.5GiB", "5g", "1.1 MB", "7B"].map(parseSize), [1.5 * 2 ** 30, 5 * 2 ** 30, 1_100_000, 7]);
  assert.equal(parseSize("512Mi"), 512 * 2 ** 20);
  assert.deepEqual([0, 1536, 2 ** 30].map(formatSize), ["0 B", "1.5 KB", "1.1 GB"]);
  assert.deepEqual(["1h30m", "2w"].map(parseDuration), [5400, 1_209_600]);
  assert.deepEqual([0.25, 5400, 86_401].map(formatDuration), ["250ms", "1h 30m", "1d"]);
  assert.equal(parseTime("2026-03-09T14:05+01:00"), "2026-03-09T13:05:00Z");
  for (const bad of ["", "5", "-1G", "1.500MB", "99999999T", "2026-02-30", "2026-13-01", "3 months"]) {
    for (const parse of [parseSize, parseDuration, parseTime]) assert.throws(() => parse(bad), /such as/, bad);
  }
});

test("console: foreign text cannot reorder a page or run in a spreadsheet", () => {
  assert.equal(visibleText("a\u202eb\u0000\nשלום"), "a<U+202E>b<U+0000>\nשלום");
  assert.equal(csvFile([["=1+1", "a;@b", -1, null]]), "\ufeff'=1+1,a;'@b,-1,\r\n");
});

test("console: an export has all pages or fails", async () => {
  const pages = [{ rows: ["a"], next: 1 }, { rows: [], next: 2 }, { rows: ["b"] }];
  const fetchPage = async (after = 0) => pages[after] ?? { rows: [], incomplete: "shard 2 is unreachable" };
  assert.deepEqual(await allRows(fetchPage, () => {}), ["a", "b"]);
  assert.deepEqual((await nextRows(fetchPage, 1)).rows, ["b"]);
  pages.pop();
  await assert.rejects(
    allRows(fetchPage, () => {}),
    /shard 2/,
  );
});

test("console: losing the zone with two of three voters stops the shard", () => {
  const group = {
    shard: 1,
    leader: "a",
    voters: ["a", "b", "c"],
    learners: [],
    term: 1,
    changing: false,
    last_index: 1,
  };
  const cluster = {
    nodes: group.voters.map((name) => ({ name, zone: name === "c" ? "west" : "east", reachable: true })),
    groups: [group],
    losing: [],
    losing_zones: [
      { zone: "east", without_quorum: [0, 1], without_copy: [] },
      { zone: "west", without_quorum: [], without_copy: [] },
    ],
  } as unknown as ClusterStatus;
  const [east, west] = scenariosOf(cluster);
  assert.deepEqual(
    [undefined, east, west].map((scenario) => shardState(cluster, group, scenario).text),
    ["healthy", "no quorum", "under-replicated"],
  );
  assert.match((east && outcomeOf(east).text) ?? "", /the meta group and shard 1 would lose quorum/);
  assert.equal(resilienceOf(cluster).text, "Mail would be interrupted if zone east failed.");
  const stopped = { ...cluster, groups: [{ ...group, leader: null }] };
  assert.equal(resilienceOf(stopped).text, "There is no leader for shard 1.");
  const slow = cluster.nodes.map((node) => nodeState({ ...node, degraded: "slow fsync" }));
  assert.deepEqual(slow[0], { tone: "warn", text: "slow fsync" });
});

test("console: a graph breaks at gaps, and shows lone values as dots", () => {
  assert.deepEqual(pathsOf([0, 10, null, 5, null], 10), { line: "M0,100L25,0", dots: "M75,50h0.01" });
  assert.deepEqual([0, 3, 95, 4100].map(axisMax), [2, 4, 100, 6000]);
});
