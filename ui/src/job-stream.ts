import { useEffect, useState } from "preact/hooks";
import { type Job, output } from "./api.js";
import { live } from "./live.js";

/** mostText of an output that stays in the page; the end is what somebody reads. */
const mostText = 200_000;

/** useHidden: another tab is in front of the page. */
function useHidden(): boolean {
  const [hidden, set] = useState(document.hidden);
  useEffect(() => {
    const look = (): void => set(document.hidden);
    document.addEventListener("visibilitychange", look);
    return () => document.removeEventListener("visibilitychange", look);
  }, []);
  return hidden;
}

/** useOutput follows a job's output and progress. `cut` is true if earlier output is missing. */
export function useOutput(job: Job) {
  const hidden = useHidden(),
    [text, setText] = useState(""),
    [progress, setProgress] = useState(job.progress),
    [attempt, setAttempt] = useState(job.attempt),
    [cut, setCut] = useState(false);
  useEffect(() => {
    // Without TLS a browser has six connections to a node, for all its tabs together.
    if (hidden) return;
    const ending = new AbortController();
    let all = "",
      last = job.attempt,
      said = job.progress,
      came = false;
    const show = (): void => {
      if (live.held || !came) return;
      setText(all);
      setAttempt(last);
      setProgress(said);
    };
    const stop = live.listen(show); // what came while the page was held
    const follow = async (): Promise<void> => {
      for await (const chunk of output(job.id, ending.signal)) {
        all = (chunk.restarted ? "" : all) + chunk.text;
        if (all.length > mostText || chunk.skipped) setCut(true);
        if (all.length > mostText) all = all.slice(-mostText);
        last = chunk.attempt;
        said = chunk.progress ?? said;
        came = true;
        show();
      }
    };
    follow().catch(() => undefined); // how the job ended stands above
    return () => {
      ending.abort();
      stop();
    };
  }, [job.id, hidden]);
  return { text, progress, attempt, cut };
}
