import { useLayoutEffect, useRef } from "preact/hooks";
import { stripAnsi } from "./ansi.js";
import type { Job } from "./api.js";
import { useOutput } from "./job-stream.js";
import { Labeled, Panel, stateOf } from "./parts.js";

export const hasOutput = (job: Job): boolean => !!job.attempt && !job.redacted && !job.valuesDropped;

/** OutputExcerpt is for a row or a dialog. It polls, because a browser has few connections for streams. */
export function OutputExcerpt({ job }: { job: Job }) {
  const { text, cut } = useOutput(job, false);
  return <Labeled label={cut ? "End of the output" : "Output"} text={text} atEnd />;
}

/** Output is the panel that follows the output and progress of a job's latest attempt. */
export function Output({ job }: { job: Job }) {
  const { text, progress, attempt, cut } = useOutput(job);
  const box = useRef<HTMLPreElement>(null),
    atEnd = useRef(true);
  useLayoutEffect(() => {
    const pre = box.current;
    if (pre && atEnd.current) pre.scrollTop = pre.scrollHeight;
  }, [text]);
  const runs = stateOf(job) === "running",
    part = progress?.fraction ?? 0;
  if (!runs && !text) return null;
  return (
    <Panel
      title="Output"
      note={
        <>
          <span class="dim small">
            attempt {attempt}
            {runs && ", live"}
          </span>
          <span class="grow" />
          <span class="text">{stripAnsi(progress?.message ?? "")}</span>
        </>
      }
    >
      {progress && runs && (
        <div
          class="bar run"
          role="progressbar"
          aria-label="Progress"
          aria-valuemin={0}
          aria-valuemax={100}
          aria-valuenow={Math.round(part * 100)}
        >
          <i style={{ "--w": `${part * 100}%` }} />
        </div>
      )}
      <pre
        class="out"
        ref={box}
        tabIndex={0}
        role="log"
        aria-live="off"
        aria-label="Output"
        onScroll={(event) => {
          const { scrollHeight, scrollTop, clientHeight } = event.currentTarget;
          atEnd.current = scrollHeight - scrollTop - clientHeight < 30;
        }}
      >
        {cut && (
          <span class="dim">
            Earlier output is not shown. For all retained output, run: fairlane job logs {job.id}
            {"\n"}
          </span>
        )}
        {stripAnsi(text) || <span class="dim">No output yet.</span>}
      </pre>
    </Panel>
  );
}
