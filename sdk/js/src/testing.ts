// What tests of your own code need: a run for a handler, a client without a cluster, and a cluster.

export { FakeCluster, type FakeJob, type FakeOptions } from "./testing/cluster.js";
export type { FakeChild, FakeProgress } from "./testing/history.js";
export { FakeRun, type FakeRunOptions } from "./testing/run.js";
export { startCluster } from "./testing/start.js";
