import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Figure, Line } from "./figures.js";
import { Plot } from "./plot.js";
import type { Timeline } from "./series.js";

interface Props {
  figure: Figure;
  time: Timeline;
  /** cursor is the index of the step that all charts point at, or -1. */
  cursor: number;
  onCursor: (index: number) => void;
}

/** Chart is one figure with its legend, which shows the values at the cursor or the latest ones. */
export function Chart({ figure, time, cursor, onCursor }: Props): VNode {
  const element = useRef<HTMLDivElement>(null),
    plot = useRef<Plot | undefined>(undefined);
  const [hidden, setHidden] = useState<string[]>([]);
  useLayoutEffect(() => {
    plot.current = new Plot(element.current!, figure, time);
    return () => plot.current?.destroy();
  }, []);
  useLayoutEffect(() => plot.current?.update(figure, time, hidden), [figure, time, hidden]);
  useLayoutEffect(() => plot.current?.point(cursor), [cursor]);

  const follow = (event: PointerEvent): void => onCursor(plot.current?.indexAt(event.clientX) ?? -1);
  const toggle = (label: string): void =>
    setHidden(hidden.includes(label) ? hidden.filter((other) => other !== label) : [...hidden, label]);
  const shown = ({ values }: Line): string => {
    // The step in progress may have no attempts yet.
    const value = (cursor < 0 ? (values.at(-1) ?? values.at(-2)) : values[cursor]) ?? null;
    return value === null ? "–" : figure.format(value);
  };
  return (
    <figure class="history-chart" aria-label={figure.title}>
      <figcaption>
        <h3>{figure.title}</h3> <span class="dim small">{figure.unit}</span>
      </figcaption>
      <div class="history-plot">
        <div
          ref={element}
          role="img"
          aria-label={`${figure.title}. ${figure.summary}`}
          onPointerDown={follow}
          onPointerMove={follow}
          onPointerLeave={(event) => event.pointerType === "mouse" && onCursor(-1)}
        />
        {figure.lines.every((line) => line.values.every((value) => value === null)) && (
          <span class="history-empty dim small">{figure.empty}</span>
        )}
      </div>
      <div class="history-legend">
        {figure.lines.map((line) => (
          <button
            key={line.label}
            type="button"
            aria-pressed={!hidden.includes(line.label)}
            title="Show or hide this line"
            onClick={() => toggle(line.label)}
          >
            <svg viewBox="0 0 16 4" aria-hidden="true" style={{ color: `var(${line.color})` }}>
              <path d="M0 2h16" stroke-dasharray={line.dash.join(" ") || undefined} />
            </svg>
            <span>{line.label}</span> <b>{shown(line)}</b>
          </button>
        ))}
      </div>
    </figure>
  );
}
