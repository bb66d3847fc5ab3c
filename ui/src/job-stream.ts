import { useEffect, useMemo, useState } from "preact/hooks";
import { type Job, output, OutputReader } from "./api.js";
import { useLive } from "./live.js";

/** maxText is how many characters of the end of an output stay in the page. */
const maxText = 200_000;

/** useOutput follows a job's output and progress. `cut` is true if earlier output is missing. */
export function useOutput(job: Job, mayStream = true) {
  const { mode, held } = useLive();
  const [shown, show] = useState({ text: "", progress: job.progress, attempt: job.attempt, cut: false });
  // The reader keeps its position while the window is hidden or paused, and between modes.
  const reader = useMemo(() => new OutputReader(job.id), [job.id]);
  useEffect(() => {
    if (mode === "idle" || held) return;
    const ending = new AbortController();
    const follow = async (): Promise<void> => {
      for await (const chunk of output(reader, mayStream && mode === "stream", ending.signal))
        show((old) => {
          const kept = chunk.restarted ? undefined : old,
            text = (kept?.text ?? "") + chunk.text;
          return {
            text: text.slice(-maxText),
            progress: chunk.progress ?? kept?.progress,
            attempt: chunk.attempt,
            cut: !!kept?.cut || chunk.skipped > 0 || text.length > maxText,
          };
        });
    };
    follow().catch(() => undefined); // the view reports a deleted job or a rejected key
    return () => ending.abort();
  }, [reader, mode, held]);
  return shown;
}
