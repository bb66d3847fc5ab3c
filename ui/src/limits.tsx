import type { ComponentChildren } from "preact";
import {
  type GetLimitResponse,
  type Limit,
  type LimitNumbers,
  type LimitState,
  type LimitTarget,
  read,
  reasonOf,
  set,
} from "./api.js";
import { limitCommand, numbersText, observed, perOf, rateText, type Sample, withSample } from "./flow.js";
import { Page } from "./frame.js";
import { live, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { Act, At, Command, may, Meter, Name, Panel, User, userName } from "./parts.js";
import { to } from "./route.js";
import { count, num, some, span } from "./words.js";

// The named limits: how much of each is in use, and who waits for it.

/** Buckets refill without an event, so the views also read on a timer. */
const refreshMs = 2000;

/** samples of each limit's totals while a view of it is open. The server keeps no history of rates. */
const samples = new Map<string, Sample[]>();

function sample({ name, totalStarts, totalCost }: Limit, clockMs: string | undefined): void {
  const next = { atMs: num(clockMs), starts: num(totalStarts), cost: num(totalCost) };
  samples.set(name, withSample(samples.get(name) ?? [], next));
}

const isLimitAlert = (one: { kind: string }): boolean => one.kind.startsWith("limit_");

const Table = ({ children }: { children: ComponentChildren }) => (
  <div class="scroll" tabIndex={0} role="group" aria-label="Table">
    <table class="limits">{children}</table>
  </div>
);

const UseHeadings = () => (
  <>
    <th>Status</th>
    <th class="num">Pending</th>
    <th>Running</th>
    <th>Starts</th>
    <th>Cost</th>
  </>
);

export function Limits() {
  const reading = useReading(
    "limits",
    async (signal) => {
      const { limits = [], clockMs } = await read("LimitService/ListLimits", { users: 3 }, signal);
      for (const limit of limits) sample(limit, clockMs);
      return limits;
    },
    undefined,
    refreshMs,
  );
  const { data } = reading;
  return (
    <Page title="Limits" of={reading} command="fairlane limit list">
      <Needs about={isLimitAlert} />
      {data?.length === 0 && (
        <Panel label="No limits">
          <div class="empty">
            <b>No limits to show.</b>
            <span class="sub">
              A limit caps how many jobs run concurrently, how often they start, or what they cost. An
              operator defines it, and jobs name it:
            </span>
            <Command text="fairlane limit set llm --max-running 50 --rate 500/1m" />
            <Command text="fairlane enqueue ask --limit llm" />
          </div>
        </Panel>
      )}
      {!!data?.length && (
        <Panel label="Limits">
          <Table>
            <thead>
              <tr>
                <th>Limit</th>
                <UseHeadings />
                <th>Who is waiting</th>
              </tr>
            </thead>
            <tbody>
              {data.map((limit) => (
                <tr key={limit.name} data-row>
                  <td>
                    <a class="plain" href={to(["limits", limit.name])}>
                      <b>
                        <Name of={limit.name} />
                      </b>
                    </a>
                    <div class="small sub nw">per {perOf(limit)}</div>
                  </td>
                  <Use limit={limit} state={limit.state} />
                  <td data-label="Who is waiting">
                    {limit.users
                      ?.filter((user) => num(user.pending))
                      .map((user, i) => (
                        <div key={i} class="nw">
                          <User of={user} /> <span class="sub">{count(user.pending)}</span>
                        </div>
                      ))}
                    {num(limit.userCount) > (limit.users?.length ?? 0) && (
                      <div class="small sub nw">{some(num(limit.userCount), "user")} in total</div>
                    )}
                  </td>
                </tr>
              ))}
            </tbody>
          </Table>
          <Legend />
        </Panel>
      )}
    </Page>
  );
}

const Legend = () => (
  <p class="pad small sub">
    The bars for starts and cost show how much of the burst is used. It refills at the given rate. The recent
    rate is measured over the last minute while this view is open.
  </p>
);

/** Status says whether a job can start, and if not, why and until when. isSum: its users or keys can still be closed. */
function Status({ of, isSum }: { of: LimitState; isSum: boolean }) {
  const most = num(of.numbers?.maxRunning),
    opens = num(of.opensMs);
  if (of.open) return <span class="sub">{isSum ? "not paused" : "open"}</span>;
  const isFull = most > 0 && num(of.running) >= most;
  return (
    <>
      <span class={of.paused || num(of.cost) < 0 ? "tag bad" : "tag"}>
        {of.paused ? "paused" : num(of.cost) < 0 ? "in debt" : isFull ? "full" : "at its rate"}
      </span>
      <div class="small sub nw">
        {opens ? (
          opens - live.now() < 60_000 ? (
            `opens in ${span(Math.max(1000, opens - live.now()))}`
          ) : (
            <>
              opens at <At ms={opens} />
            </>
          )
        ) : (
          of.paused && "until resumed"
        )}
      </div>
    </>
  );
}

/** Use is the cells below UseHeadings, for a whole limit or for one of its users or keys. */
function Use({ limit, state = {} }: { limit: Limit; state?: LimitState }) {
  // The whole of a limit per user or key has no balances, only the numbers of each one.
  const each = !state.target && perOf(limit) !== "cluster" ? `for each ${perOf(limit)}` : "",
    numbers = (each ? limit.settings?.numbers : state.numbers) ?? {},
    most = num(numbers.maxRunning),
    label = labelOf(limit.name, state.target);
  const bucket = (of: "starts" | "cost", rate: LimitNumbers["rate"], burst: number) => {
    if (!num(rate?.amount)) return <span class="dim">no limit</span>;
    if (each)
      return (
        <>
          {rateText(rate)}
          <div class="small sub">{each}</div>
        </>
      );
    const balance = num(state[of]),
      recent = state.target ? undefined : observed(samples.get(limit.name) ?? [], of, num(rate?.periodMs));
    return (
      <>
        {recent !== undefined && `recently ${count(recent)} of `}
        {rateText(rate)}
        <Meter label={`${of} of ${label}`} value={burst - balance} most={burst} />
        <div class="small sub">
          {balance < 0 ? `debt of ${count(-balance)}` : `${count(burst - balance)} of ${count(burst)} used`}
        </div>
      </>
    );
  };
  return (
    <>
      <td class="nw" data-label="Status">
        <Status of={state} isSum={!!each} />
      </td>
      <td class="num" data-label="Pending">
        {count(state.pending)}
      </td>
      <td class="nw" data-label="Running">
        {count(state.running)}
        {most > 0 &&
          (each ? (
            <div class="small sub">
              at most {count(most)} {each}
            </div>
          ) : (
            <>
              {" "}
              of {count(most)}
              <Meter label={`running jobs of ${label}`} value={num(state.running)} most={most} />
            </>
          ))}
      </td>
      <td class="nw" data-label="Starts">
        {bucket("starts", numbers.rate, num(numbers.burst))}
      </td>
      <td class="nw" data-label="Cost">
        {bucket("cost", numbers.costRate, num(numbers.costBurst))}
      </td>
    </>
  );
}

const labelOf = (name: string, target?: LimitTarget): string =>
  target ? `${name} for ${userName(target)}${target.key ? `, key ${target.key}` : ""}` : name;

/** LimitActs pause or resume a whole limit, or one of its users or keys. */
function LimitActs({ name, state = {}, done }: { name: string; state?: LimitState; done: () => void }) {
  const { target, paused } = state,
    inDebt = num(state.cost) < 0,
    why = may("operate");
  const call = (method: "Pause" | "Resume", more: object = {}) =>
    set(`LimitService/${method}Limit`, { name, target, ...more }).then(done);
  const verb = paused ? "Resume" : "Pause",
    forgive = paused ? "Resume and forgive debt" : "Forgive debt";
  return (
    <>
      <Act
        why={why}
        act={() => call(verb)}
        label={`${verb} ${labelOf(name, target)}`}
        command={limitCommand(verb.toLowerCase(), name, target)}
      >
        {verb}
      </Act>
      {inDebt && (
        <Act
          why={why}
          act={() => call("Resume", { forgiveDebt: true })}
          label={`${forgive} of ${labelOf(name, target)}`}
          command={limitCommand("resume", name, target, "--forgive-debt")}
        >
          {forgive}
        </Act>
      )}
    </>
  );
}

const maxRows = 50;

export function LimitView({ name }: { name: string }) {
  const reading = useReading(
    "limit " + name,
    async (signal) => {
      const detail = await read("LimitService/GetLimit", { name, limit: maxRows }, signal);
      sample(detail.limit, detail.clockMs);
      return detail;
    },
    undefined,
    refreshMs,
  );
  const { data, error, again } = reading;
  if (reasonOf(error) === "UNKNOWN_LIMIT")
    return (
      <Page title={name} parent={["Limits", "limits"]}>
        <Panel label="Not found">
          <div class="empty">
            <b>Limit {name} does not exist.</b>
            <span class="sub">An operator can create it:</span>
            <Command text={limitCommand("set", name, undefined, "--max-running 10")} />
          </div>
        </Panel>
      </Page>
    );
  return (
    <Page
      title={name}
      parent={["Limits", "limits"]}
      of={reading}
      command={data && limitCommand("get", name)}
      acts={data && <LimitActs name={name} state={data.limit.state} done={again} />}
    >
      {data && (
        <>
          <Panel title="Use">
            <Table>
              <thead>
                <tr>
                  <UseHeadings />
                </tr>
              </thead>
              <tbody>
                <tr>
                  <Use limit={data.limit} state={data.limit.state} />
                </tr>
              </tbody>
            </Table>
            {perOf(data.limit) === "cluster" && <Legend />}
          </Panel>
          <Targets detail={data} done={again} />
          <div class="cols">
            <Users limit={data.limit} />
            <Settings detail={data} />
          </div>
        </>
      )}
    </Page>
  );
}

/** Targets lists the users or keys that are counted separately. */
function Targets({ detail: { limit, states = [] }, done }: { detail: GetLimitResponse; done: () => void }) {
  const byKey = perOf(limit) === "key",
    rows = states.filter((state) => state.target);
  if (!rows.length) return null;
  return (
    <Panel
      title={byKey ? "Keys" : "Users"}
      note={`${rows.length} of ${count(limit.keys)}, closed ones first`}
    >
      <Table>
        <thead>
          <tr>
            <th>User</th>
            {byKey && <th>Key</th>}
            <UseHeadings />
            {!may("operate") && <th>Actions</th>}
          </tr>
        </thead>
        <tbody>
          {rows.map((state) => (
            <tr key={JSON.stringify(state.target)}>
              <td class="wrap">
                <User of={state.target!} />
              </td>
              {byKey && (
                <td class="wrap">
                  <Name of={state.target!.key ?? ""} />
                </td>
              )}
              <Use limit={limit} state={state} />
              {!may("operate") && (
                <td>
                  <span class="row">
                    <LimitActs name={limit.name} state={state} done={done} />
                  </span>
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </Table>
    </Panel>
  );
}

function Users({ limit: { users = [], userCount } }: { limit: Limit }) {
  return (
    <Panel
      title="Who is waiting"
      note={num(userCount) > users.length ? `${users.length} of ${count(userCount)} users` : ""}
    >
      {users.length ? (
        <table>
          <thead>
            <tr>
              <th>User</th>
              <th class="num">Pending</th>
              <th class="num">Running</th>
            </tr>
          </thead>
          <tbody>
            {users.map((user, i) => (
              <tr key={i}>
                <td class="wrap">
                  <User of={user} />
                </td>
                <td class="num">{count(user.pending)}</td>
                <td class="num">{count(user.running)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      ) : (
        <p class="pad sub">No pending or running job names this limit.</p>
      )}
    </Panel>
  );
}

function Settings({ detail: { limit, overrides = [] } }: { detail: GetLimitResponse }) {
  const { maxPauseMs, maxCost, maxKeys, queues, steps } = limit.settings ?? {};
  return (
    <Panel title="Settings">
      <dl class="pad">
        <dt>Counts per</dt>
        <dd>{perOf(limit)}</dd>
        <dt>Applies to</dt>
        <dd>{steps ? "starts and steps" : "starts"}</dd>
        <dt>Worker pauses</dt>
        <dd>{num(maxPauseMs) ? `at most ${span(num(maxPauseMs))}` : "off"}</dd>
        <dt>Cost per {steps ? "step" : "job"}</dt>
        <dd>{num(maxCost) ? `at most ${count(maxCost)}` : "no limit"}</dd>
        {perOf(limit) === "key" && (
          <>
            <dt>Keys per user</dt>
            <dd>at most {count(maxKeys)}</dd>
          </>
        )}
        <dt>Queues</dt>
        <dd>{queues?.names?.join(", ") || "any"}</dd>
        <dt>Since creation</dt>
        <dd>
          {some(num(limit.totalStarts), "start")}, cost {count(limit.totalCost)}
        </dd>
        {overrides.length > 0 && (
          <>
            <dt>Overrides</dt>
            <dd>
              {overrides.map(({ target = {}, numbers }) => (
                <div key={JSON.stringify(target)}>
                  {userName(target)}
                  {target.key && `, key ${target.key}`}: <span class="sub">{numbersText(numbers)}</span>
                </div>
              ))}
            </dd>
          </>
        )}
      </dl>
    </Panel>
  );
}
