// The programs of the worker's threads and processes, which src/build.mjs bundles from thread.ts, room.ts
// and supervisor.ts. They are text instead of files, so that they survive when an application is
// bundled into one file.

export declare const connection: string;
export declare const room: string;
export declare const supervisor: string;
