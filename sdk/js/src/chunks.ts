import { isFinal, progressOf, stateOf, type Progress, type State } from "./types.js";
import { fromBase64, type Json } from "./wire.js";

/** A piece of a job's output, a progress report, or the news that the job is waiting. */
export interface Chunk {
  data: Uint8Array;
  /** `data` decoded as UTF-8. A character split across chunks is delivered with the next one, and an incomplete one becomes U+FFFD. */
  text: string;
  /** The previous attempt failed, was lost or was suspended, and a new one has started. Discard what you have read. */
  restarted: boolean;
  attempt: number;
  /** The position of `data` in this attempt's output, in bytes. */
  offset: number;
  /** The number of bytes before `offset` that were dropped because of max_output_bytes. */
  skipped: number;
  progress?: Progress;
  /** True in a chunk without data when the job is suspended. The wait is over when the next attempt starts. */
  waiting?: boolean;
  /** The signal that a waiting job waits for, if any. */
  signal?: string;
}

/** OutputReader is where we are in the output of a job. */
export class OutputReader {
  state: State = "pending";
  private attempt = 0;
  private offset = 0;
  private progress = "";
  /** waited is the latest attempt whose suspension was reported. A node repeats it after a reconnection. */
  private waited = 0;
  private given = false;
  private restart = false;
  private text = newDecoder();

  constructor(private readonly id: string) {}

  request(): Json {
    return { id: this.id, attempt: this.attempt, offset: String(this.offset), follow: true };
  }

  /** read checks a message against what we have, and hands on what is new in it. */
  read(m: Json): { out?: Chunk[]; then?: "end" | "again" } {
    const attempt = Number(m["attempt"] ?? 0),
      last = m["last"] === true;
    const state = stateOf(m["state"]),
      over = last && isFinal(state);
    if (attempt < this.attempt) {
      if (over)
        throw new Error(
          `the attempt of job ${this.id} that was being read no longer exists because the cluster was restored from a backup`,
        );
      return { then: "again" }; // the node does not know the newest attempt yet
    }
    if (attempt > this.attempt) {
      this.restart = this.given;
      this.attempt = attempt;
      this.offset = 0;
      this.progress = "";
      this.text = newDecoder();
    }
    let data = fromBase64((m["data"] as string | undefined) ?? ""),
      start = Number(m["offset"] ?? 0);
    if (start < this.offset) {
      data = data.subarray(this.offset - start);
      start = this.offset;
    }
    let skipped = start - this.offset;
    if (skipped > Number(m["skipped"] ?? 0)) {
      if (data.length || last) return { then: "again" }; // a gap
      start = this.offset; // only progress
      skipped = 0;
    }
    this.offset = start + data.length;
    const progress =
      m["progress"] && JSON.stringify(m["progress"]) !== this.progress
        ? progressOf(m["progress"])
        : undefined;
    if (progress) this.progress = JSON.stringify(m["progress"]);
    const out: Chunk[] = [];
    // A character that a gap or the end of the output cuts becomes U+FFFD.
    const text = (skipped ? this.text.decode() : "") + this.text.decode(data, { stream: !over });
    if (data.length || text || skipped || this.restart || progress) {
      out.push({
        data,
        text,
        restarted: this.restart,
        attempt,
        offset: start,
        skipped,
        progress,
      });
      this.given = true;
      this.restart = false;
    }
    if (m["waiting"] && attempt > this.waited) {
      const { signal } = m["waiting"] as { signal?: string },
        empty = { data: new Uint8Array(), text: "", restarted: false, skipped: 0 };
      out.push({ ...empty, attempt, offset: this.offset, waiting: true, signal });
      this.waited = attempt;
      this.given = true;
    }
    if (over) this.state = state;
    return { out, then: over ? "end" : last ? "again" : undefined };
  }
}

/** newDecoder keeps a leading byte order mark, which is part of what the handler wrote. */
const newDecoder = () => new TextDecoder("utf-8", { ignoreBOM: true });
