import type { Chunk } from "./chunks.js";
import { FairlaneError } from "./errors.js";

/** Gap is the first dropped output of an attempt. */
interface Gap {
  attempt: number;
  offset: number;
  skipped: number;
}

/**
 * guardGaps keeps a reader from taking incomplete output for the whole. A reader that has read `skipped` or
 * `offset` of any chunk knows about gaps. Any other gets OUTPUT_DROPPED if it uses the content after a gap:
 * when it asks for the next chunk, or immediately if it uses the content outside the loop's body.
 */
export async function* guardGaps(
  id: string,
  chunks: AsyncIterable<Chunk>,
): AsyncGenerator<Chunk, void, void> {
  let knows = false,
    inBody = false,
    gap: Gap | undefined,
    used: Gap | undefined;
  const learn = (): void => {
    knows = true;
  };
  const use = (before: Gap | undefined): void => {
    if (knows || !before || before !== gap) return; // the output of an earlier attempt is discarded anyway
    if (!inBody) throw dropped(id, before);
    used = before;
  };
  for await (const chunk of chunks) {
    const { attempt, offset, skipped } = chunk;
    if (gap?.attempt !== attempt) gap = skipped ? { attempt, offset, skipped } : undefined;
    inBody = true;
    try {
      yield knows ? chunk : watched(chunk, learn, use.bind(undefined, gap));
    } finally {
      inBody = false;
    }
    if (used && !knows) throw dropped(id, used);
  }
}

/** watched returns a chunk that calls `learn` when its position is read, and `use` when its content is. */
function watched(chunk: Chunk, learn: () => void, use: () => void): Chunk {
  const field = (name: keyof Chunk, onRead: () => void): PropertyDescriptor => ({
    enumerable: true,
    configurable: true,
    get: () => (onRead(), chunk[name]),
    set: (value: unknown) => Object.assign(chunk, { [name]: value }),
  });
  const { offset: _offset, skipped: _skipped, data: _data, text: _text, ...rest } = chunk;
  return Object.defineProperties(rest as Chunk, {
    // The position comes first, so that a copy of the whole chunk reads it before the content.
    offset: field("offset", learn),
    skipped: field("skipped", learn),
    data: field("data", use),
    text: field("text", use),
    // A deep comparison reads the fields in any order, but it starts with the type.
    [Symbol.toStringTag]: { get: learn },
    [Symbol.for("nodejs.util.inspect.custom")]: {
      value(this: Chunk): Chunk {
        return { ...this };
      },
    },
  });
}

function dropped(id: string, { offset, skipped }: Gap): FairlaneError {
  return new FairlaneError(
    "OUTPUT_DROPPED",
    `the cluster dropped ${skipped} bytes of job ${id}'s output before offset ${offset}, because it keeps only the ` +
      "last max_output_bytes of each job. Raise that limit for future jobs with fairlane cluster settings set " +
      "max_output_bytes=8MiB, or accept gaps by checking chunk.skipped first or with stream({ allowGaps: true })",
    { metadata: { job: id, offset: String(offset), skipped: String(skipped) } },
  );
}
