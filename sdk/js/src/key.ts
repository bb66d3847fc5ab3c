import { invalid, isKeyRefusal, reasonOf } from "./errors.js";
import { readText, variable, type Variables } from "./settings.js";

const form = /\bflk_[0-9A-Za-z]{43}\b/g;
const want =
  "expected exactly one key (flk_ followed by 43 letters and digits). An admin can create one with fairlane key create";
/** readMs is how old the content of a key file may be: a rotated key is in use soon after. */
const readMs = 60_000;

/**
 * parse finds the key in a text, which may be quoted or a line of settings. No error repeats the
 * text.
 */
function parse(text: string, field: string): string {
  const found = text.match(form);
  if (found?.length !== 1) throw invalid(field, "not a valid API key", want);
  return found[0];
}

/**
 * Key is the API key that calls show: given, in a variable, in an address, or in a file that is
 * read again.
 */
export class Key {
  readonly file: string | undefined;
  /** value that is shown now; undefined: none, or the file was not read yet. */
  value: string | undefined;
  private readAt = -Infinity;

  constructor(
    o: { key?: string; keyFile?: string },
    inAddress: string | undefined,
    env: Variables = variable,
  ) {
    const inEnvironment = env("FAIRLANE_API_KEY");
    if (o.key) this.value = parse(o.key, "key");
    else if (inAddress) this.value = inAddress;
    else if (o.keyFile) this.file = o.keyFile;
    else if (inEnvironment) this.value = parse(inEnvironment, "FAIRLANE_API_KEY");
    else this.file = env("FAIRLANE_API_KEY_FILE") || undefined;
    // The error for a missing file would show the key.
    if (this.file?.match(form)) {
      const [field, instead] = o.keyFile ? ["keyFile", "key"] : ["FAIRLANE_API_KEY_FILE", "FAIRLANE_API_KEY"];
      throw invalid(field, "an API key instead of a path", `set ${instead} instead`);
    }
  }

  current(): Promise<string | undefined> {
    return new Promise((resolve) => {
      if (this.file && performance.now() - this.readAt >= readMs) this.read(this.file);
      resolve(this.value);
    });
  }

  /** renewed reports whether there is another key than the one that was refused. */
  async renewed(error: unknown, refused: string | undefined): Promise<boolean> {
    if (!this.file || !isKeyRefusal(error)) return false;
    if (this.value === refused) this.readAt = -Infinity;
    return (await this.current()) !== refused;
  }

  private read(file: string): void {
    try {
      this.value = parse(readText(file), `the content of ${file}`);
    } catch (error) {
      // A former key is kept: the file may be written just now.
      if (this.value === undefined) {
        if (reasonOf(error)) throw error;
        throw invalid(
          "the API key file",
          JSON.stringify(file),
          `it cannot be read: ${(error as Error).message}`,
        );
      }
    }
    this.readAt = performance.now();
  }
}
