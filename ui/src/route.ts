import { useEffect, useState } from "preact/hooks";
import { base } from "./api.js";

// Views are addresses below the page's root, for example queues/image or jobs?f=state:failed.

export interface Place {
  /** path in its parts, decoded. */
  path: string[];
  query: URLSearchParams;
}

const changed = new Set<() => void>();

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function place(): Place {
  const path = location.pathname.slice(new URL(base).pathname.length);
  return { path: path.split("/").filter(Boolean).map(decode), query: new URLSearchParams(location.search) };
}

/** prefixFilter is the prefix of the team that the views are narrowed to, or "" for all. */
export const prefixFilter = (): string => new URLSearchParams(location.search).get("prefix") ?? "";

/** to is the address of a view, to be put into a link. It keeps the prefix filter. */
export function to(path: string | string[], query: Record<string, string> = {}): string {
  const parts = typeof path === "string" ? [path] : path;
  const pairs = Object.entries({ ...query, prefix: prefixFilter() });
  const text = new URLSearchParams(pairs.filter(([, value]) => value)).toString();
  return (parts.map(encodeURIComponent).join("/") || ".") + (text && "?" + text);
}

export function go(address: string, o: { replace?: boolean } = {}): void {
  const url = new URL(address, base),
    other = url.pathname !== location.pathname;
  if (o.replace) history.replaceState(null, "", url);
  else {
    history.replaceState({ y: scrollY }, "");
    history.pushState(null, "", url);
  }
  for (const one of [...changed]) one();
  if (!o.replace) scrollTo(0, 0);
  // The link that was followed is gone, and with it the place of the keyboard and of a screen reader.
  if (other) requestAnimationFrame(() => document.getElementById("main")?.focus({ preventScroll: true }));
}

export function usePlace(): Place {
  const [now, set] = useState(place);
  useEffect(() => {
    const draw = (): void => set(place());
    changed.add(draw);
    return () => void changed.delete(draw);
  }, []);
  return now;
}

export function begin(): void {
  // <base> is relative to the first address; ours changes without loading a page.
  document.querySelector("base")!.href = base;
  history.scrollRestoration = "manual";
  addEventListener("popstate", (event) => {
    for (const one of [...changed]) one();
    const y = (event.state as { y?: number } | null)?.y ?? 0;
    requestAnimationFrame(() => requestAnimationFrame(() => scrollTo(0, y)));
  });
  addEventListener("click", (event) => {
    const link = (event.target as Element).closest?.("a");
    if (!link || event.defaultPrevented || event.button || event.metaKey || event.ctrlKey || event.shiftKey)
      return;
    if (link.target || link.hasAttribute("download") || !link.href.startsWith(base) || link.hash) return;
    event.preventDefault();
    go(link.href);
  });
}
