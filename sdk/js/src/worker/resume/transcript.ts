// Text is kept as strings with one character for each byte, which are cheap to append to and to search.

export const textOf = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
export const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "latin1"));

/** Shown is the output of one step. */
export interface Shown {
  name: string;
  text: string;
  /** echoed is true if the handler is known to write this text itself even when the step runs. */
  echoed: boolean;
}

/** Match is how far the handler's writes have spelled out the steps from `first` on. */
interface Match {
  first: number;
  index: number;
  offset: number;
  /** rest is set once a write has ended with a step, and is the whitespace that followed. */
  rest?: string;
}

const isBlank = (text: string): boolean => /^[ \t\r\n]*$/.test(text);

/**
 * Transcript compares what a handler writes outside steps with the output of its steps. A handler that writes a
 * skipped step's text itself then does not show it twice. See "Output" in docs/replay-protocol.md.
 */
export class Transcript {
  hasCalledStep = false;
  hasRunStep = false;
  /** onEcho gets the steps whose text the handler has written although nothing was skipped. */
  onEcho: ((names: string[]) => void) | undefined;
  /** prelude is what the handler wrote before its first step, from the end of the latest match. */
  private prelude = "";
  private readonly unmatched: Shown[] = [];
  private matches: Match[] = [];
  private held = "";

  constructor(
    private readonly send: (bytes: Uint8Array) => void,
    private readonly maxPreludeBytes: number,
  ) {}

  /** write takes a write outside steps. */
  write(bytes: Uint8Array): void {
    if (!this.hasCalledStep && this.prelude.length < this.maxPreludeBytes)
      this.prelude += textOf(bytes.subarray(0, this.maxPreludeBytes));
    if (!this.unmatched.length) return this.send(bytes);
    const text = textOf(bytes);
    this.matches = this.matches.filter((match) => this.advance(match, text));
    if (!this.matches.length) {
      this.release();
      this.matches = [0, this.unmatched.length - 1]
        .map((first) => ({ first, index: first, offset: 0 }))
        .filter((match) => this.advance(match, text));
    }
    if (this.hasRunStep || !this.matches.length) this.send(bytes);
    else this.held += text;
    const complete = this.matches.find(({ rest }) => rest !== undefined);
    if (!complete) return;
    const steps = this.unmatched.splice(complete.first, complete.index - complete.first);
    if (this.hasRunStep) this.onEcho?.(steps.filter(({ echoed }) => !echoed).map(({ name }) => name));
    else this.held = steps.map((step) => (step.echoed ? step.text : "")).join("") + complete.rest;
    this.release();
  }

  /** release sends the writes that were held because they began to match. */
  release(): void {
    if (this.held) this.send(bytesOf(this.held));
    this.held = "";
    this.matches = [];
  }

  /** close ends the comparison, so that nothing is held when middleware writes after the handler. */
  close(): void {
    this.release();
    this.unmatched.length = 0;
  }

  /** replayed writes a recorded step's output. Later writes are compared only with an outermost step that has a value. */
  replayed(step: Shown, compares: boolean): void {
    this.release();
    const isWritten = this.isInPrelude(step.text, true);
    if (step.echoed || !isWritten) this.send(bytesOf(step.text));
    if (compares && !isWritten) this.unmatched.push(step);
  }

  /** ran takes the output of a step that has just been saved. */
  ran(step: Shown, isOutermost: boolean): void {
    if (this.isInPrelude(step.text, isOutermost)) this.onEcho?.([step.name]);
    else if (isOutermost) this.unmatched.push(step);
  }

  private isInPrelude(text: string, consumes: boolean): boolean {
    const at = this.prelude.indexOf(text);
    if (at >= 0 && consumes) this.prelude = this.prelude.slice(at + text.length);
    return at >= 0;
  }

  /** advance reports whether a write continues a match. */
  private advance(match: Match, text: string): boolean {
    for (let step; (step = this.unmatched[match.index]);) {
      const expected = step.text.slice(match.offset, match.offset + text.length);
      if (!text.startsWith(expected)) return false;
      match.offset += expected.length;
      if (match.offset < step.text.length) return true;
      text = text.slice(expected.length);
      match.index++;
      match.offset = 0;
      if (isBlank(text)) {
        match.rest = text;
        return true;
      }
    }
    return false;
  }
}
