// Type checks that also hold for values from another realm. Under Jest, for example, the errors and
// buffers that Node creates are not instances of the test's own Error and Uint8Array.

/** Returns the built-in type of a value, such as "Object", "Map" or "Uint8Array". */
export function tagOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice(8, -1);
}

export function isError(value: unknown): value is Error {
  return value instanceof Error || tagOf(value) === "Error" || tagOf(value) === "DOMException";
}

/** Reports whether a value is a Uint8Array, which includes a Buffer. */
export function isBytes(value: unknown): value is Uint8Array {
  return ArrayBuffer.isView(value) && tagOf(value) === "Uint8Array";
}
