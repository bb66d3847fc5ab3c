import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { decode, encode } from "../src/json.js";

test("every integer beyond MAX_SAFE_INTEGER is a bigint, wherever it appears", () => {
  for (const id of [2n ** 53n, -(2n ** 53n), 1305412393043492864n, 10n ** 21n]) {
    assert.equal(decode(` ${id}\n`), id);
    const text = `{"${id}":"\\\\","b":[${id},"\\" ${id}",${id}],"__proto__":${id}}`;
    assert.deepEqual(decode(text), { [`${id}`]: "\\", b: [id, `" ${id}`, id], ["__proto__"]: id });
  }
  const numbers = "[9007199254740991,-9007199254740991,12345678901234567890.5,12345678901234567890e1]";
  assert.deepEqual(decode(numbers), JSON.parse(numbers));
});

test("long strings beside a large integer do not overflow the stack", () => {
  for (const piece of ['"', "\\", " 1234567890123456", "a\n"]) {
    const value = [piece.repeat(6e6 / piece.length), 2n ** 60n];
    assert.deepEqual(decode(encode(value, "args")), value);
  }
});

test("what JSON would drop or retype is rejected with its path and a remedy", () => {
  class Secret {
    readonly #value = 1;
    get value() {
      return this.#value;
    }
  }
  const cycle = { toJSON: (): unknown => ({ again: cycle }) };
  const cases: [unknown, RegExp][] = [
    [[1, undefined], /\[1\] is undefined.*null/],
    [new Array(1), /\[0\] is undefined/],
    [new TypeError("x"), /is an Error.*error\.message/],
    [Object.assign(new Error("x"), { code: 1 }), /is an Error/],
    [/x/, /is a RegExp/],
    [Promise.resolve(), /is a Promise; await it/],
    [new Response("x"), /is a Response.*text\(\)/],
    [new Blob(["x"]), /is a Blob/],
    [new WeakMap(), /is a WeakMap/],
    [new Set([1]), /is a Set/],
    [new Headers({ a: "b" }), /is a Headers/],
    [new URLSearchParams("a=b"), /is a URLSearchParams/],
    [(function* () {})(), /is a Generator.*\[\.\.\.x\]/],
    [[1].values(), /Iterator/],
    [Readable.from([]), /is a Readable; read it/],
    [Buffer.from("x"), /base64/],
    [new Secret(), /is a Secret.*toJSON/],
    [new Number(NaN), /is NaN/],
    [{ "\ud800": 1 }, /surrogate/],
    [{ toJSON: () => ({ n: NaN }) }, /\.n is NaN/],
    [{ toJSON: () => new Map() }, /is a Map/],
    [[{ toJSON: () => undefined }], /\[0\] is undefined/],
    [cycle, /circular/],
    [runInNewContext("new Map()"), /is a Map/],
    [runInNewContext("new Date(NaN)"), /invalid Date/],
  ];
  for (const [value, words] of cases) {
    assert.throws(() => encode({ a: value }, "args"), words);
    assert.throws(() => encode({ a: value }, "args"), /args\.a/);
  }
  for (const value of [new ArrayBuffer(1), new Float32Array(1), new DataView(new ArrayBuffer(1))])
    assert.throws(() => encode(value, "result"), /result is an? \w+;.*new Uint8Array\(x/);
});

test("ordinary values are written as JSON.stringify writes them", () => {
  class Point {
    x = 1;
    *[Symbol.iterator]() {
      yield this.x;
    }
  }
  class Empty {}
  const shared = { a: 1 };
  const value = [
    { at: new Date(0), url: new URL("http://a/"), gone: undefined, none: { toJSON: () => undefined } },
    { named: { toJSON: (key: string) => key }, twice: [shared, shared], text: new String("a") },
    [new Point(), new Empty(), Object.create(null), runInNewContext("({ a: [{}] })"), /a/.exec("a")],
  ];
  assert.equal(encode(value, "args"), JSON.stringify(value));
  assert.equal(encode({ n: 5n }, "args"), '{"n":5}');
});

test("random values survive a round trip", () => {
  const seed = Number(process.env["SEED"] ?? 1);
  let state = seed;
  const below = (n: number) => (state = (state * 48271) % 2147483647) % n;
  const pieces = [
    '"',
    "\\",
    ":",
    ",",
    "[",
    " ",
    "-",
    "12345678901234567890",
    "é",
    "😀",
    "\0",
    "\ufeff",
    "e5",
  ];
  const some = <T>(one: () => T) => Array.from({ length: below(5) }, one);
  const text = () => some(() => pieces[below(pieces.length)]).join("");
  const random = (depth: number): unknown => {
    const sign = below(2) ? 1 : -1;
    return [
      text,
      () => [null, true, false][below(3)],
      () => sign * (Number.MAX_SAFE_INTEGER - 2 + below(5)),
      () => sign * (1 + below(1e9)) * 2 ** (below(300) - 150),
      () => BigInt(sign) * ((2n ** 53n + BigInt(below(3))) << BigInt(below(80))),
      () => some(() => random(depth + 1)),
      () => Object.fromEntries(some(() => [text(), random(depth + 1)])),
    ][below(depth < 4 ? 7 : 5)]!();
  };
  for (let i = 0; i < 5000; i++) {
    const value = random(0),
      json = encode(value, "args");
    assert.deepEqual(decode(json), value, `SEED=${seed}: ${json}`);
  }
});
