import type { Json } from "./wire.js";

// The part of the protobuf wire format that the SDK uses: https://protobuf.dev/programming-guides/encoding
// Messages have the shape of the API's JSON, so that the same code can make unary RPCs.

/**
 * Type is the type of a field. A 64-bit integer is a decimal string, and an array lists the names of an
 * enum. Bytes are base64 when they are sent, and a view of the message's buffer when they are received,
 * unless their type is base64.
 */
export type Type = Scalar | readonly string[] | Message;
type Scalar = "string" | "bytes" | "base64" | "uint64" | "int64" | "int32" | "bool" | "double";

export type Fields = Record<string, [number: number, type: Type, many?: "list" | "map"]>;

interface Field {
  readonly name: string;
  readonly tag: number;
  readonly type: Type;
  /** A map's type is a message with the fields `key` and `value`. */
  readonly many: "list" | "map" | undefined;
}

const varint = 0,
  fixed64 = 1,
  delimited = 2,
  fixed32 = 5;

const maxCharacterBytes = 4;

const isText = (type: Type): boolean => type === "string" || type === "bytes" || type === "base64";

/** Message describes the fields that the SDK uses. Others are skipped when they are received. */
export class Message {
  readonly byNumber: (Field | undefined)[] = [];
  readonly byName = new Map<string, Field>();

  constructor(fields: Fields) {
    for (const [name, [number, type, many]] of Object.entries(fields)) {
      const sized = isText(type) || type instanceof Message;
      const tag = number * 8 + (sized ? delimited : type === "double" ? fixed64 : varint);
      this.byName.set(name, (this.byNumber[number] = { name, tag, type, many }));
    }
  }
}

export const entry = (value: Type): Message => new Message({ key: [1, "string"], value: [2, value] });
export const enumOf = (prefix: string, ...names: string[]): string[] =>
  ["UNSPECIFIED", ...names].map((name) => `${prefix}_${name}`);

const entriesOf = (map: unknown): Json[] =>
  Object.entries(map as Json).map(([key, value]) => ({ key, value }));

/**
 * measure estimates the encoded size of a value, counting one byte for each character. It returns Infinity if a
 * field is not described or has another type, so that the value can be sent as JSON for the cluster to judge.
 */
export function measure(type: Type, value: unknown): number {
  if (isText(type)) return typeof value === "string" ? value.length + 2 : Infinity;
  if (!(type instanceof Message)) return isScalar(type, value) ? 4 : Infinity;
  if (!isRecord(value)) return Infinity;
  let size = 2;
  for (const name in value) {
    const one = value[name],
      field = type.byName.get(name);
    if (one === undefined) continue;
    if (!field) return Infinity;
    const items = !field.many ? [one] : field.many === "list" ? one : isRecord(one) && entriesOf(one);
    if (!Array.isArray(items)) return Infinity;
    for (const item of items) size += measure(field.type, item);
  }
  return size;
}

const isRecord = (value: unknown): value is Json =>
  typeof value === "object" && value !== null && !Array.isArray(value);

function isScalar(type: Scalar | readonly string[], value: unknown): boolean {
  if (typeof type !== "string") return type.includes(value as string);
  if (type === "bool") return typeof value === "boolean";
  if (type === "int32") return typeof value === "number" && value === (value | 0);
  if (typeof value !== "string") return Number.isSafeInteger(value) && (value as number) >= 0;
  return /^\d+$/.test(value) && Number(value) < (type === "uint64" ? 2 ** 64 : 2 ** 63);
}

/** Decodes a message, or throws if it is malformed. */
export function decode(message: Message, bytes: Uint8Array): Json {
  return new Reader(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)).message(message, bytes.length);
}

const malformed = (): Error => new Error("the message is not valid protobuf");

class Reader {
  private at = 0;
  constructor(private readonly buffer: Buffer) {}

  message({ byNumber }: Message, end: number): Json {
    const out: Json = {};
    while (this.at < end) {
      const tag = this.varint(),
        field = byNumber[tag >>> 3];
      if (!field) this.skip(tag & 7);
      else if (tag !== field.tag) {
        if ((tag & 7) !== delimited || field.many !== "list") throw malformed();
        const packed = (out[field.name] ??= []) as unknown[];
        for (const last = this.end(); this.at < last;) packed.push(this.value(field.type));
      } else if (!field.many) out[field.name] = this.value(field.type);
      else if (field.many === "list") ((out[field.name] ??= []) as unknown[]).push(this.value(field.type));
      else {
        const { key = "", value = "" } = this.value(field.type) as { key?: string; value?: unknown };
        out[field.name] = { ...(out[field.name] as Json), [key]: value }; // unlike an assignment, it takes "__proto__"
      }
    }
    if (this.at !== end) throw malformed();
    return out;
  }

  private value(type: Type): unknown {
    if (type instanceof Message) return this.message(type, this.end());
    if (isText(type)) {
      const end = this.end(),
        start = this.at;
      this.at = end;
      if (type === "string") return this.buffer.toString("utf8", start, end);
      if (type === "base64") return this.buffer.toString("base64", start, end);
      return new Uint8Array(this.buffer.buffer, this.buffer.byteOffset + start, end - start);
    }
    const start = this.at;
    let value: number | bigint = this.varint();
    if (typeof type !== "string") return type[value];
    if (type === "bool") return value !== 0;
    if (value > Number.MAX_SAFE_INTEGER) {
      value = 0n;
      for (let at = this.at - 1; at >= start; at--) value = (value << 7n) | BigInt(this.buffer[at]! & 127);
      if (type !== "uint64") value = BigInt.asIntN(64, value);
    }
    return type === "int32" ? Number(value) : String(value);
  }

  /** varint is exact up to 2^53. */
  private varint(): number {
    for (let value = 0, scale = 1; ; scale *= 128) {
      const byte = this.buffer[this.at++];
      if (byte === undefined) throw malformed();
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  }

  /** end reads a length, and returns where the value ends. */
  private end(): number {
    const end = this.varint() + this.at;
    if (!(end <= this.buffer.length)) throw malformed();
    return end;
  }

  private skip(wire: number): void {
    if (wire === varint) this.varint();
    else if (wire === delimited) this.at = this.end();
    else if (wire === fixed64 || wire === fixed32) this.at += wire === fixed64 ? 8 : 4;
    else throw malformed();
  }
}

/** Writer encodes the fields of one message. */
export class Writer {
  private buffer: Buffer = Buffer.allocUnsafe(1024);

  /** `length` starts as the number of bytes that are left free for a header. */
  constructor(public length: number) {}

  get bytes(): Buffer {
    return this.buffer.subarray(0, this.length);
  }

  add(message: Message, fields: Json): void {
    for (const name in fields) {
      const value = fields[name];
      if (value === undefined) continue;
      const field = message.byName.get(name);
      if (!field) throw new Error(`the field ${name} is missing in the SDK's description of a message`);
      if (!field.many) this.field(field, value);
      else
        for (const one of field.many === "map" ? entriesOf(value) : (value as unknown[]))
          this.field(field, one);
    }
  }

  private field({ tag, type }: Field, value: unknown): void {
    this.reserve(32);
    this.varint(tag);
    if (type instanceof Message || isText(type)) {
      // Most values are shorter than 128 bytes, so that their length takes one byte.
      const start = ++this.length;
      if (type instanceof Message) this.add(type, value as Json);
      else this.text(value as string, type === "string" ? "utf8" : "base64");
      const size = this.length - start,
        extra = size < 128 ? 0 : Math.floor((31 - Math.clz32(size)) / 7);
      if (extra) {
        this.reserve(extra);
        this.buffer.copyWithin(start + extra, start, this.length);
      }
      this.length = start - 1;
      this.varint(size);
      this.length += size;
    } else if (typeof type !== "string") this.varint(type.indexOf(value as string));
    else if (type === "double") this.length = this.buffer.writeDoubleLE(value as number, this.length);
    else if (Number(value) >= 0 && Number(value) <= Number.MAX_SAFE_INTEGER) this.varint(Number(value));
    else {
      let rest = BigInt.asUintN(64, BigInt(value as string));
      for (; rest > 127n; rest >>= 7n) this.buffer[this.length++] = Number(rest & 127n) | 128;
      this.buffer[this.length++] = Number(rest);
    }
  }

  /** text guesses the size, because counting the bytes takes about as long as writing them. */
  private text(value: string, encoding: "utf8" | "base64", bytesPerUnit = 1.25): void {
    this.reserve(Math.ceil(bytesPerUnit * value.length) + maxCharacterBytes);
    const end = this.length + this.buffer.write(value, this.length, encoding);
    if (end + maxCharacterBytes <= this.buffer.length) this.length = end;
    else this.text(value, encoding, 3);
  }

  private varint(value: number): void {
    for (; value > 127; value = Math.floor(value / 128)) this.buffer[this.length++] = (value % 128) | 128;
    this.buffer[this.length++] = value;
  }

  private reserve(bytes: number): void {
    if (this.length + bytes <= this.buffer.length) return;
    const grown = Buffer.allocUnsafe(2 * this.length + bytes);
    this.buffer.copy(grown, 0, 0, this.length);
    this.buffer = grown;
  }
}
