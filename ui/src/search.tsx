import { useEffect, useRef, useState } from "preact/hooks";
import { useLive } from "./live.js";
import { Panel } from "./parts.js";
import { go, prefixFilter, usePlace } from "./route.js";

// The prefix filter and the search fields. Their text is a parameter of the view's URL.

/** typingPauseMs is how long after the last keystroke the view is updated. */
const typingPauseMs = 250;

/** setParameter changes a parameter of the current view, and returns to its first page. */
function setParameter(name: string, value: string): void {
  const url = new URL(location.href),
    query = url.searchParams;
  if (value) query.set(name, value);
  else query.delete(name);
  query.delete("before");
  if (query.has("after")) query.set("after", ""); // an empty one keeps the order by name
  go(url.href, { replace: true });
}

function ParameterInput(p: { name: string; label: string; placeholder: string }) {
  const value = usePlace().query.get(p.name) ?? "",
    [draft, setDraft] = useState<string>(),
    timer = useRef<ReturnType<typeof setTimeout>>(undefined);
  useEffect(() => () => clearTimeout(timer.current), []);
  const type = (text: string): void => {
    setDraft(text);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => {
      setParameter(p.name, text);
      setDraft(undefined);
    }, typingPauseMs);
  };
  return (
    <input
      type="search"
      aria-label={p.label}
      placeholder={p.placeholder}
      value={draft ?? value}
      maxLength={64}
      autocomplete="off"
      spellcheck={false}
      onInput={(event) => type(event.currentTarget.value)}
    />
  );
}

/** useSearch returns the text of the view's search field. */
export const useSearch = (): string => (usePlace().query.get("q") ?? "").trim();

export const Search = ({ of }: { of: string }) => (
  <div class="filter" role="search">
    <ParameterInput name="q" label={`Search ${of}`} placeholder={`Search ${of} by name`} />
  </div>
);

/** PrefixFilter narrows the views to one team. A key with a prefix sees only its team anyway. */
export function PrefixFilter() {
  const { me, refused } = useLive();
  if (refused || (me?.key?.prefix && !prefixFilter())) return null;
  return (
    <label class={`prefix small ${prefixFilter() ? "on" : ""}`}>
      <span>Prefix</span>
      <ParameterInput name="prefix" label="Prefix" placeholder="all teams" />
    </label>
  );
}

/** NoMatches says that the prefix filter or the search hides everything. */
export function NoMatches({ of }: { of: string }) {
  const search = useSearch(),
    prefix = prefixFilter(),
    causes = [search && `the search "${search}"`, prefix && `the prefix ${prefix}`];
  return (
    <Panel label="No results">
      <div class="empty text">
        <b>
          No {of} match {causes.filter(Boolean).join(" and ")}.
        </b>
      </div>
    </Panel>
  );
}
