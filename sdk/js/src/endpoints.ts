import { invalid, withoutKeys } from "./errors.js";
import { variable, type Variables } from "./settings.js";

const usual = "127.0.0.1:7171";

/** keyInAddress matches an API key before the host: http://web:flk_...@10.0.0.11:7171. */
const keyInAddress = /[^/@"'<]*(flk_[0-9A-Za-z]{43}):?@/;
/** inBrackets matches a list in TOML, YAML or JSON. Without quotes, brackets are an IPv6 address. */
const inBrackets = /^\s*\[\s*(["'].*["'])[\s,]*\]\s*$/s;

/**
 * endpoints returns the URLs to ask: those given, else FAIRLANE_ENDPOINTS, else the node on this
 * machine. An API key in them is returned separately. The scheme is for addresses without one.
 */
export function endpoints(
  given: string[] | string | undefined,
  scheme: "http" | "https" = "http",
  env: Variables = variable,
  warn?: (message: string) => void,
): { urls: string[]; key?: string } {
  const texts = [given ?? (env("FAIRLANE_ENDPOINTS") || env("FAIRLANE_ENDPOINT"))].flat();
  const out = new Set<string>(),
    keys = new Set<string>();
  for (const one of texts.flatMap((text) => text.replace(inBrackets, "$1").split(/[\s,;]+/))) {
    const key = keyInAddress.exec(one)?.[1];
    if (key) keys.add(key);
    if (one) out.add(endpoint(one.replace(keyInAddress, ""), scheme, warn));
  }
  if (keys.size > 1) throw invalid("endpoints", "a list with different API keys", "remove all but one");
  if (out.size === 0) {
    if (given) throw invalid("endpoints", "empty", "specify at least one, for example http://127.0.0.1:7171");
    out.add(`${scheme}://${usual}`);
  }
  return { urls: [...out], key: [...keys][0] };
}

/** endpoint returns the URL of host:port, a host or a URL, and unix:PATH for a socket. */
export function endpoint(
  text: string,
  scheme: "http" | "https" = "http",
  warn?: (message: string) => void,
): string {
  const bad = (want: string) => invalid("endpoint", JSON.stringify(hidden(text)), want);
  const address = text.trim().replace(/^["'<]+|["'>]+$/g, "");
  if (/^(unix:|\.{0,2}\/)/.test(address)) {
    const path = address.replace(/^unix:(\/\/)?/, "");
    if (!path) throw bad("expected unix:PATH, the path of a socket");
    return "unix:" + path;
  }
  if (/^https?:(?!\/\/)/i.test(address)) throw bad("expected two slashes after the colon: http://host:port");
  const [, named, authority = "", path = ""] = /^(?:([^/]*):\/\/)?([^/]*)(.*)$/s.exec(address)!;
  if (named !== undefined && !/^https?$/i.test(named))
    throw bad("expected host:port, or a URL that starts with http:// or https://");
  if (authority.includes("@"))
    throw bad("expected host:port; set the API key with the key option or FAIRLANE_API_KEY");
  if (/[?#]/.test(address)) throw bad("expected host:port without a query or fragment");
  const [whole, host = "", port = ""] = /^(\[.*\]|[^:[\]]*)(?::([^:]*))?$/.exec(authority) ?? [];
  if (!whole) throw bad("expected host:port, with an IPv6 address in brackets: [::1]:7171");
  if (!port && /^\d+$/.test(host)) throw bad(`the host is missing, so use 127.0.0.1:${host}`);
  if (port && !(/^\d+$/.test(port) && +port > 0 && +port < 65536))
    throw bad("expected host:port with a port from 1 to 65535");
  const href = `${named ?? scheme}://${host || "localhost"}:${port || (named ? "" : 7171)}${path}`;
  let url: URL | undefined;
  try {
    url = new URL(href);
  } catch {
    // Explained below.
  }
  if (/^\d*\.[\d.]*$/.test(host) && url?.hostname !== host) {
    if (!url) throw bad(`${host} is not an IP address`);
    warn?.(
      `the endpoint's host ${host} is read as ${url.hostname}; write the four numbers of the IP address`,
    );
  }
  if (!url || /[*"'<>{}|\\^()=&$!]/.test(host)) throw bad("expected host:port with a valid host name");
  return url.href.replace(/\/+$/, "");
}

/** socketPath returns the path of a unix: endpoint, or undefined for any other. */
export function socketPath(url: string): string | undefined {
  return url.startsWith("unix:") ? url.slice("unix:".length) : undefined;
}

/** hidden is an address without its password. */
function hidden(text: string): string {
  return withoutKeys(text.replace(/\/\/.*@/, "//…@").replace(/^[^/]*@/, "…@"));
}

/** Nodes is the list of addresses, and which of them is asked next. */
export class Nodes {
  private current = 0;
  /**
   * reader is where streams that only read begin: any node serves them, so they are spread, while
   * calls move to the leader.
   */
  private reader: number;

  constructor(readonly urls: readonly string[]) {
    this.reader = Math.floor(Math.random() * urls.length);
  }

  get near(): string {
    return this.urls[this.reader]!;
  }

  /** after gives the node at which a stream goes on that has failed at this one. */
  after(failed: string): string {
    const next = (this.urls.indexOf(failed) + 1) % this.urls.length;
    if (this.near === failed) this.reader = next;
    return this.urls[next]!;
  }

  get count(): number {
    return this.urls.length;
  }

  pick(): string {
    return this.urls[this.current]!;
  }

  /**
   * leave moves on from a node that did not serve, to the leader if it named one. Calls that failed
   * at the same time move on once.
   */
  leave(failed: string, leader = ""): void {
    if (this.pick() !== failed) return;
    this.leads(leader);
    if (this.pick() === failed) this.current = (this.current + 1) % this.urls.length;
  }

  /** failOver sends calls to the leader if it is an endpoint, and everything else to the witness. */
  failOver(witness: string, leader: string): void {
    if (this.near !== leader) this.reader = this.urls.indexOf(witness);
    this.current = this.urls.indexOf(this.urls.includes(leader) ? leader : witness);
  }

  /**
   * leads hears where the leader is. Calls go there only if that address was given to us: another
   * one may lead nowhere behind a load balancer, and no key is sent to a place that the user has
   * not named.
   */
  leads(url: string): void {
    const i = this.urls.indexOf(url.replace(/\/+$/, ""));
    // Access through a socket comes from its permissions, which do not apply elsewhere.
    if (i >= 0 && !socketPath(this.pick())) this.current = i;
  }
}
