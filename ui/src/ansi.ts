// The server truncates long errors and output arrives in chunks, so the last sequence may be incomplete.
const controlSequence = /(?:\x1b\[|\x9b)[0-?]*[ -/]*(?:[@-~]|$)/;
const systemCommand = /\x1b\][^\x07\x1b\n]*(?:\x07|\x1b\\)?/;
const otherEscape = /\x1b[ -/]*[0-~]?/;
const escapes = new RegExp([controlSequence, systemCommand, otherEscape].map((r) => r.source).join("|"), "g");

/** stripAnsi removes terminal escape sequences, such as colors, cursor movements and hyperlinks. */
export const stripAnsi = (text: string): string => text.replace(escapes, "");
