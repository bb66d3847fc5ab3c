import { type Browser, chromium } from "playwright-core";

/** browse starts Debian's Chromium, or the one that CHROMIUM names. */
export const browse = (args: string[] = []): Promise<Browser> =>
  chromium.launch({ args, executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium" });

/** median of figures; of an even number the upper one in the middle. */
export const median = (all: number[]): number => all.toSorted((a, b) => a - b)[all.length >> 1]!;
