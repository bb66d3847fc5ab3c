import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** root of the package, as it stands in the repository. */
export const root = new URL("../../", import.meta.url).pathname;

/** Project is an empty project of a user, in a folder of its own. */
export class Project {
  readonly dir = mkdtempSync(join(tmpdir(), "fairlane-js-project-"));

  constructor(private readonly variables: NodeJS.ProcessEnv = {}) {
    this.write("package.json", "{}");
  }

  get env(): NodeJS.ProcessEnv {
    const npm = { npm_config_prefer_offline: "true", npm_config_update_notifier: "false" };
    return { ...process.env, ...npm, ...this.variables };
  }

  write(name: string, text: string): void {
    writeFileSync(join(this.dir, name), text);
  }

  /** run gives what a command prints. */
  run(command: string, ...args: string[]): string {
    try {
      return execFileSync(command, args, {
        cwd: this.dir,
        encoding: "utf8",
        env: this.env,
        stdio: ["ignore", "pipe", "pipe"],
        timeout: 300_000,
      });
    } catch (error) {
      // The message has only stderr, and test runners report on stdout.
      (error as Error).message += (error as { stdout?: string }).stdout ?? "";
      throw error;
    }
  }

  install(what: string): void {
    this.run("npm", "install", "--no-audit", "--no-fund", what);
  }

  remove(): void {
    rmSync(this.dir, { recursive: true, force: true });
  }
}
